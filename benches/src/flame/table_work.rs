//! The table's share of the samples, by kind of work. Shows why a write costs more in a large cluster.
//!
//! Always: a sample counts once, for the first kind that fits. A function that the compiler has inlined counts for its caller.

use super::stacks::Stacks;

/// Each kind's name, and parts of function names that must all be on the stack.
const KINDS: [(&str, &[&str]); 6] = [
    ("snapshots", &["storage::snapshot::"]),
    ("flushes", &["LsmTable::flush"]),
    ("merges", &["LsmTable::compact"]),
    ("lookups: the kernel, reading blocks", &["lsm::view::View::get", "entry_SYSCALL"]),
    ("lookups: memtables, filters, indexes, checksums", &["lsm::view::View::get"]),
    ("all else", &[]),
];

/// Each kind of work with its share of the samples. The shares add up to 1.
pub(crate) fn shares(stacks: &Stacks) -> [(&'static str, f64); KINDS.len()] {
    let (all, mut shares) = (stacks.values().sum::<u64>(), KINDS.map(|(name, _)| (name, 0.0)));
    for (stack, count) in stacks {
        let is_on_stack = |part: &&str| stack.iter().any(|function| function.contains(part));
        let kind = KINDS.iter().position(|(_, parts)| parts.iter().all(is_on_stack)).expect("the last kind fits every stack");
        shares[kind].1 += *count as f64 / all as f64;
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_system_calls_of_a_lookup_count_as_reading_blocks() {
        let (lookup, kernel) = ("storage::table::lsm::view::View::get".to_owned(), "entry_SYSCALL_64_after_hwframe_[k]".to_owned());
        let stacks = Stacks::from([(vec![lookup.clone(), kernel.clone()], 1), (vec![lookup], 2), (vec![kernel], 5)]);
        assert_eq!(shares(&stacks).map(|(_, share)| (share * 8.0) as u32), [0, 0, 0, 1, 2, 5]);
    }
}
