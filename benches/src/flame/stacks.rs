//! Stacks: from `perf script`'s text to a tree, with the plumbing left out.

use std::collections::BTreeMap;

/// Functions whose names begin so call others and do little: the runtime's, the standard library's, wrappers of futures and of services.
/// What they do themselves counts for who called them.
const PLUMBING: [&str; 23] = [
    "tokio::runtime::",
    "tokio::task::",
    "tokio::util::",
    "tokio_util::",
    "std::",
    "core::",
    "alloc::boxed",
    "F::",
    "&mut F::",
    "Box::",
    "futures_util::",
    "tower::",
    "tower_service::",
    "hyper_util::service",
    "axum::",
    "tracing::instrument",
    "__rust_begin_short_backtrace",
    "_start",
    "start_thread",
    "__clone",
    "clone3",
    "do_syscall_64",
    "[unknown]",
];
/// What is told of the kernel: its entry, and no more than so many frames below it.
const KERNEL_FRAMES_MAX: usize = 8;
/// Lines of the list of functions that are told.
const TOLD: usize = 12;
const SYSTEM_CALL: &str = "entry_SYSCALL_64_after_hwframe";

/// Samples of each stack, outermost function first.
pub(crate) type Stacks = BTreeMap<Vec<String>, u64>;

/// One function as called by another.
#[derive(Default)]
pub(super) struct Frame {
    /// Samples in it and in what it calls.
    pub(super) count: u64,
    pub(super) calls: BTreeMap<String, Frame>,
}

/// Reads what `perf script --fields comm,ip,sym` writes: a thread's name, its frames from the innermost on, an empty line.
pub(super) fn folded(script: &str) -> Stacks {
    let mut stacks = Stacks::new();
    for sample in script.split("\n\n") {
        let mut lines = sample.lines().filter(|line| !line.is_empty());
        let Some(thread) = lines.next() else { continue };
        let frames: Vec<&str> = lines.filter_map(|line| line.trim_start().split_once(' ').map(|(_, symbol)| symbol.trim())).collect();
        let mut stack = vec![thread_kind(thread.trim())];
        let (mut kernel, mut is_kernel) = (0, false);
        for symbol in frames.iter().rev() {
            let name = shortened(symbol);
            if PLUMBING.iter().any(|start| name.starts_with(start)) {
                continue;
            }
            is_kernel |= *symbol == SYSTEM_CALL || symbol.starts_with("asm_");
            kernel += usize::from(is_kernel);
            if kernel > KERNEL_FRAMES_MAX {
                break;
            }
            if stack.last() != Some(&name) {
                stack.push(if is_kernel { format!("{name}_[k]") } else { name });
            }
        }
        *stacks.entry(stack).or_default() += 1;
    }
    stacks
}

/// Threads of a pool count as one.
fn thread_kind(name: &str) -> String {
    name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '-').to_owned()
}

/// Without the hash at a Rust name's end, without type parameters, and of an implementation only whose it is.
fn shortened(symbol: &str) -> String {
    let symbol = match symbol.rfind("::h") {
        Some(at) if symbol.len() - at == 19 && symbol[at + 3..].bytes().all(|byte| byte.is_ascii_hexdigit()) => &symbol[..at],
        _ => symbol,
    };
    let symbol = symbol.replace("::{{closure}}", "").replace("::{closure#0}", "").replace(';', ":");
    // `<A as B>::f` is `A::f`, and `<A>::f` as well.
    let plain = match symbol.strip_prefix('<').and_then(|rest| Some((rest, closing(rest)?))) {
        Some((rest, end)) => {
            let (of, method) = (&rest[..end], &rest[end + 1..]);
            format!("{}{method}", of.split(" as ").next().unwrap_or(of))
        }
        None => symbol,
    };
    let mut depth = 0_u32;
    let keep = |letter: &char| {
        match letter {
            '<' => depth += 1,
            '>' => {
                depth = depth.saturating_sub(1);
                return false;
            }
            _ => {}
        }
        depth == 0
    };
    plain.chars().filter(keep).collect::<String>().replace("::::", "::")
}

/// Where the bracket closes that was opened before `text`.
fn closing(text: &str) -> Option<usize> {
    let mut depth = 1_i32;
    text.char_indices().find_map(|(at, letter)| {
        depth += i32::from(letter == '<') - i32::from(letter == '>');
        (depth == 0).then_some(at)
    })
}

impl Frame {
    /// The tree of all stacks.
    pub(super) fn tree(stacks: &Stacks) -> Frame {
        let mut root = Frame::default();
        for (stack, count) in stacks {
            let mut frame = &mut root;
            frame.count += count;
            for name in stack {
                frame = frame.calls.entry(name.clone()).or_default();
                frame.count += count;
            }
        }
        root
    }
}

/// The functions of the house and of its libraries in which, or below which, most time goes.
pub(super) fn told(stacks: &Stacks) -> String {
    let all: u64 = stacks.values().sum();
    let (mut within, mut own) = (BTreeMap::<&str, u64>::new(), BTreeMap::<&str, u64>::new());
    for (stack, count) in stacks {
        let mut names: Vec<&str> = stack.iter().skip(1).map(String::as_str).collect();
        if let Some(last) = names.last() {
            *own.entry(last).or_default() += count;
        }
        names.sort_unstable();
        names.dedup();
        names.into_iter().for_each(|name| *within.entry(name).or_default() += count);
    }
    let list = |counts: BTreeMap<&str, u64>| {
        let mut counts: Vec<(&str, u64)> = counts.into_iter().collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        counts
            .into_iter()
            .take(TOLD)
            .map(|(name, count)| format!("  {:>5.1} %  {name}\n", count as f64 / all as f64 * 100.0))
            .collect::<String>()
    };
    format!("{all} samples\nin it and below it:\n{}in it alone:\n{}", list(within), list(own))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRIPT: &str = "tokio-rt-worker-1 \n\t    55d aes::encrypt::h0123456789abcdef\n\t    55c barrier::view::seal::{{closure}}\n\t    55b tokio::runtime::task::poll\n\t    55a clone3\n\n\
                          tokio-rt-worker-2 \n\t    55d aes::encrypt::h0123456789abcdef\n\t    55c barrier::view::seal::{{closure}}\n\n\
                          log \n\tffff1 ext4_sync\n\tffff0 entry_SYSCALL_64_after_hwframe\n\t    55e storage::log::flusher::step\n\n";

    #[test]
    fn names_are_short() {
        for (long, short) in [
            ("service::pipeline::Service::handle::{{closure}}::h0123456789abcdef", "service::pipeline::Service::handle"),
            ("<aes::Aes256 as cipher::block::BlockEncrypt>::encrypt::inner", "aes::Aes256::encrypt::inner"),
            ("<storage::Log<A,B>>::append", "storage::Log::append"),
            ("alloc::vec::Vec<T,A>::push", "alloc::vec::Vec::push"),
            ("core::ptr::drop_in_place<core::option::Option<u8>>", "core::ptr::drop_in_place"),
            ("malloc", "malloc"),
        ] {
            assert_eq!(shortened(long), short);
        }
    }

    #[test]
    fn stacks_are_folded_without_plumbing() {
        let stacks = folded(SCRIPT);
        let stack = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(stacks[&stack(&["tokio-rt-worker", "barrier::view::seal", "aes::encrypt"])], 2);
        assert_eq!(stacks[&stack(&["log", "storage::log::flusher::step", "entry_SYSCALL_64_after_hwframe_[k]", "ext4_sync_[k]"])], 1);
        let root = Frame::tree(&stacks);
        assert_eq!((root.count, root.calls["tokio-rt-worker"].calls["barrier::view::seal"].count), (3, 2));
        assert!(told(&stacks).contains(" 66.7 %  aes::encrypt"), "{}", told(&stacks));
    }
}
