//! `cargo xtask instructions`: how many instructions each hot path takes, compared with the committed figures; and whether operations on
//! secrets take the same number whatever the secret is.
//!
//! Always: a path is walked N and 2 N times in one thread from one seed, and the difference by N is its figure, so that start-up and
//! preparation drop out. Instructions of user space only, as valgrind's callgrind counts them: they differ little from run to run and from
//! machine to machine, where times differ much; what waits, or is done by the kernel, does not show.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

/// The committed figures.
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../benches/hotpaths/instructions.json");
/// Instructions by which two classes of inputs may differ: what the heap does now and then does not fall on both alike.
const HEAP_INSTRUCTIONS: u64 = 1;
/// How it is built: as a release, where that counts.
const PROFILE: &str = "hotpaths";
/// Walks of the shorter run of a hot path.
const WALKS: u64 = 150;
/// The same of a check of benches/leaks, whose figures must agree to the instruction.
const WALKS_OF_LEAKS: u64 = 400;

/// The file.
#[derive(Serialize, Deserialize)]
struct Figures {
    /// By how many per cent a path may differ: hash tables are seeded at random, and other processors take other ways in cryptography.
    tolerance_percent: f64,
    /// The compiler that made them; another one makes other figures.
    rustc: String,
    /// Instructions of one walk.
    instructions: BTreeMap<String, u64>,
}

/// How a path compares.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Same,
    Better,
    Worse,
    New,
}

/// Counts, prints, and compares, or writes the file anew.
#[expect(clippy::disallowed_methods, reason = "the file is the developer's, in git: it needs no durability")]
pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    let (write, only_leaks) = match arguments {
        [] => (false, false),
        ["--write"] => (true, false),
        ["--constant-time"] => (false, true),
        _ => bail!("usage: cargo xtask instructions [--constant-time | --write]"),
    };
    let folder = super::target().join(PROFILE);
    build("leaks")?;
    leaks(&folder.join("leaks"))?;
    if only_leaks {
        return Ok(());
    }
    build("hotpaths")?;
    let program = folder.join("hotpaths");
    let names: Vec<String> =
        output(Command::new(&program).arg("list"))?.lines().filter_map(|line| line.split('\t').next()).map(str::to_owned).collect();
    let counted = all(&program, &names, WALKS)?;
    let rustc = output(Command::new("rustc").arg("--version"))?.trim().to_owned();
    let text = std::fs::read_to_string(FILE);
    let known: Option<Figures> = match &text {
        Ok(text) => Some(serde_json::from_str(text).with_context(|| format!("{FILE} is not as this program writes it"))?),
        Err(_) => None,
    };
    if write {
        let tolerance_percent = known.map_or(3.0, |known| known.tolerance_percent);
        let text = serde_json::to_string_pretty(&Figures { tolerance_percent, rustc, instructions: counted })?;
        return std::fs::write(FILE, text + "\n").with_context(|| format!("write {FILE}"));
    }
    let known = known.with_context(|| format!("there is no {FILE} (try: cargo xtask instructions --write)"))?;
    if known.rustc != rustc {
        println!("note: {FILE} was made with {}, this is {rustc}", known.rustc);
    }
    let mut worse = Vec::new();
    for (name, now) in &counted {
        let before = known.instructions.get(name).copied();
        let verdict = judge(before, *now, known.tolerance_percent);
        let change = before.map_or("new".to_owned(), |before| format!("{:+.1} %", change_percent(before, *now)));
        let said = match verdict {
            Verdict::Same => "",
            Verdict::Better => "better: keep it by cargo xtask instructions --write",
            Verdict::Worse => "WORSE",
            Verdict::New => "not in the file",
        };
        println!("{name:<16} {now:>10} instructions  {change:>8}  {said}");
        if matches!(verdict, Verdict::Worse | Verdict::New) {
            worse.push(name.as_str());
        }
    }
    let gone: Vec<&str> = known.instructions.keys().filter(|name| !counted.contains_key(*name)).map(String::as_str).collect();
    if !worse.is_empty() || !gone.is_empty() {
        bail!(
            "instructions of {} are not as {FILE} says (within {} %): find out why; if it must be so, cargo xtask instructions --write",
            [worse, gone].concat().join(", "),
            known.tolerance_percent
        );
    }
    Ok(())
}

fn build(package: &str) -> Result<()> {
    super::run("cargo", &["build", "--quiet", "--profile", PROFILE, "--locked", "--package", package])
}

/// Fails when the two classes of inputs of a check take different numbers of instructions, or when those of a control take the same.
pub(crate) fn leaks(program: &Path) -> Result<()> {
    let listed = output(Command::new(program).arg("list"))?;
    let checks: Vec<(&str, bool)> =
        listed.lines().filter_map(|line| line.split_once('\t')).map(|(name, kind)| (name, !kind.is_empty())).collect();
    let walks: Vec<String> = checks.iter().flat_map(|(name, _)| [0, 1].map(|class| format!("{name}\t{class}"))).collect();
    let counted = all(program, &walks, WALKS_OF_LEAKS)?;
    let mut wrong = Vec::new();
    for (name, is_control) in checks {
        let [one, other] = [0, 1].map(|class| counted[&format!("{name}\t{class}")]);
        let is_right = (one.abs_diff(other) > HEAP_INSTRUCTIONS) == is_control;
        let said = match (is_right, is_control) {
            (true, false) => "the same",
            (true, true) => "told apart, as it must be",
            (false, false) => "TELLS THE SECRET",
            (false, true) => "NOT told apart: this check sees nothing",
        };
        println!("{name:<36} {one:>8} {other:>8} instructions  {said}");
        if !is_right {
            wrong.push(name);
        }
    }
    if !wrong.is_empty() {
        bail!("the instructions of {} depend on the class of the input (benches/leaks), or a control's do not", wrong.join("; "));
    }
    Ok(())
}

fn change_percent(before: u64, now: u64) -> f64 {
    (now as f64 / before.max(1) as f64 - 1.0) * 100.0
}

fn judge(before: Option<u64>, now: u64, tolerance_percent: f64) -> Verdict {
    match before.map(|before| change_percent(before, now)) {
        None => Verdict::New,
        Some(change) if change > tolerance_percent => Verdict::Worse,
        Some(change) if change < -tolerance_percent => Verdict::Better,
        Some(_) => Verdict::Same,
    }
}

/// The figure of each walk: the program's arguments, with tabs in between. As many are counted at once as there are processors.
fn all(program: &Path, names: &[String], walks: u64) -> Result<BTreeMap<String, u64>> {
    let (waiting, counted) = (Mutex::new(names.iter()), Mutex::new(BTreeMap::new()));
    let work = || -> Result<()> {
        loop {
            let name = waiting.lock().expect("nothing panics while it holds the lock").next();
            let Some(name) = name else { return Ok(()) };
            let (once, twice) = (instructions(program, name, walks)?, instructions(program, name, 2 * walks)?);
            counted
                .lock()
                .expect("nothing panics while it holds the lock")
                .insert(name.clone(), (twice.saturating_sub(once) + walks / 2) / walks);
        }
    };
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })?;
    Ok(counted.into_inner().expect("nothing panics while it holds the lock"))
}

/// What one run takes.
fn instructions(program: &Path, name: &str, walks: u64) -> Result<u64> {
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]).arg(program).args(name.split('\t')).arg(walks.to_string());
    let output = command.output().context("valgrind does not start (is it installed?)")?;
    let told = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        bail!("{name} under valgrind: {}\n{told}", output.status);
    }
    collected(&told).with_context(|| format!("valgrind does not say what it has counted:\n{told}"))
}

/// The number in `==7== Collected : 12345`.
fn collected(told: &str) -> Option<u64> {
    told.lines().find_map(|line| line.split_once("Collected : ")?.1.trim().parse().ok())
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?}: {}", output.status);
    }
    String::from_utf8(output.stdout).context("text")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_are_told_beyond_the_tolerance() {
        for (before, now, want) in [
            (Some(1000), 1029, Verdict::Same),
            (Some(1000), 971, Verdict::Same),
            (Some(1000), 1031, Verdict::Worse),
            (Some(1000), 900, Verdict::Better),
            (None, 1000, Verdict::New),
        ] {
            assert_eq!(judge(before, now, 3.0), want, "{before:?} {now}");
        }
    }

    #[test]
    fn callgrinds_count_is_found() {
        assert_eq!(collected("==7== \n==7== Events    : Ir\n==7== Collected : 2345678\n"), Some(2_345_678));
        assert_eq!(collected("==7== nothing"), None);
    }
}
