//! House chores: `cargo xtask tidy` checks the house rules, `cargo xtask check` all that CI checks without services.
//!
//! A tool for developers and CI; no crate of the house depends on it.

mod api;
mod coverage;
mod instructions;
mod ledger;
mod mutants;
mod package;
mod pgo;
mod planted;
mod prove;
mod tidy;
mod toolchain;
mod tree_copy;

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};

/// Of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const HELP: &str = "usage: cargo xtask COMMAND

  tidy              the house rules: floors, lints, file heads, left-overs, links, decision records
  check             before a push: fmt, clippy, tidy, cargo-deny (if installed), tests
  sim [ARG]...      the simulated cluster: `sim --seed N` replays one seed, `sim --histories N` runs many, `sim --help` tells more
  fuzz TARGET [ARG]...
                    mutated inputs to the parsers of foreign bytes: `fuzz all --seconds 10`; `fuzz --help` tells more
  planted [NAME]...
                    bugs planted in a copy of the tree, one at a time: the tests must catch each (tests/planted)
  mutants PACKAGE K/N [ARG]...
                    small changes to a crate, of which its tests must catch as many as can be (takes cargo-mutants): each N-th, from the K-th
  package [--binary FILE] [--out FOLDER]
                    a static binary as .tar.gz and .deb, the same bytes from the same commit (docs/operate/install.md)
  pgo               a faster binary, optimised by a profile of the benchmark: target/pgo/conclave (docs/operate/install.md)
  prove FAULT ROUNDS [SEED]
                    breaks clusters so often, and writes down what came of it (docs/reliability-ledger.md); FAULT: a test of tests/faults, or
                    `histories` for the simulated cluster
  instructions [--constant-time | --write]
                    instructions of the hot paths, by valgrind, compared with the committed figures; `--write` updates them;
                    `--constant-time` only checks that operations on secrets take the same number whatever the secret is
  api [--write]     compares the public items of the SDK (conclave-client) with the committed list; `--write` updates the list
  coverage [--write] [PACKAGE]...
                    lines of each crate that the crates' own tests run (needs cargo-llvm-cov); `--write` puts the table into CONTRIBUTING.md
";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match words.as_slice() {
        ["tidy"] => tidy::run(),
        ["check"] => check(),
        ["sim", rest @ ..] => sim(rest),
        ["fuzz", rest @ ..] => fuzz(rest),
        ["planted", names @ ..] => planted::run(names),
        ["mutants", rest @ ..] => mutants::run(rest),
        ["package", rest @ ..] => package::run(rest),
        ["pgo"] => pgo::run(),
        ["prove", rest @ ..] => prove::run(rest),
        ["instructions", rest @ ..] => instructions::run(rest),
        ["api", rest @ ..] => api::run(rest),
        ["coverage", rest @ ..] => coverage::measure(rest),
        ["help" | "--help" | "-h"] => {
            print!("{HELP}");
            Ok(())
        }
        _ => {
            eprint!("{HELP}");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn check() -> Result<()> {
    run("cargo", &["fmt", "--check"])?;
    run("cargo", &["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"])?;
    tidy::run()?;
    if Command::new("cargo").args(["deny", "--version"]).output().is_ok_and(|output| output.status.success()) {
        run("cargo", &["deny", "check", "bans", "licenses", "sources"])?;
    } else {
        eprintln!("xtask: cargo-deny is not installed, so licences and sources are left to CI");
    }
    run("cargo", &["test", "--workspace", "--locked"])
}

/// So many histories pay for the optimiser.
const HISTORIES_MANY: u64 = 300;
/// So do runs of at least so many seconds of a fuzz target.
const FUZZ_LONG_SECONDS: u64 = 60;

/// The simulator knows its own arguments, and says what is wrong with them.
fn sim(arguments: &[&str]) -> Result<()> {
    run_built("sim", profile(arguments, "--histories", HISTORIES_MANY), arguments)
}

fn fuzz(arguments: &[&str]) -> Result<()> {
    run_built("fuzz", profile(arguments, "--seconds", FUZZ_LONG_SECONDS), arguments)
}

/// The optimised one if `option` asks for `many` or more.
fn profile(arguments: &[&str], option: &str, many: u64) -> &'static str {
    let asked = arguments.windows(2).find(|pair| pair[0] == option).and_then(|pair| pair[1].parse().ok());
    if asked.is_some_and(|asked: u64| asked >= many) { "sim" } else { "dev" }
}

/// Builds a program of the workspace and runs it.
fn run_built(name: &str, profile: &str, arguments: &[&str]) -> Result<()> {
    let program = built(name, profile)?;
    run(&program.to_string_lossy(), arguments)
}

/// Builds a program of the workspace; where it is then. With `--workspace`, cargo builds what is shared once for all programs and tests: by itself,
/// a package gets what it depends on with the features that it alone asks for.
fn built(name: &str, profile: &str) -> Result<PathBuf> {
    run("cargo", &["build", "--quiet", "--locked", "--workspace", "--bin", name, "--profile", profile])?;
    Ok(target().join(if profile == "dev" { "debug" } else { profile }).join(name))
}

/// Where cargo builds.
fn target() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| Path::new(ROOT).join("target"), PathBuf::from)
}

fn run(program: &str, arguments: &[&str]) -> Result<()> {
    run_with(program, arguments, &[])
}

fn run_with(program: &str, arguments: &[&str], environment: &[(&str, &str)]) -> Result<()> {
    let shown = format!("{program} {}", arguments.join(" "));
    eprintln!("xtask: {shown}");
    let status = command(program)
        .args(arguments)
        .envs(environment.iter().copied())
        .status()
        .with_context(|| format!("{program} does not start (is it installed?)"))?;
    if !status.success() {
        bail!("{shown}: {status}");
    }
    Ok(())
}

/// What a program prints, without the line end.
fn output(program: &str, arguments: &[&str]) -> Result<String> {
    let output = command(program).args(arguments).output().with_context(|| format!("{program} does not start (is it installed?)"))?;
    if !output.status.success() {
        bail!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

/// Fails if `program` is not installed, and names the Debian package that has it.
fn require(program: &str, package: &str) -> Result<()> {
    output(program, &["--version"]).map(drop).with_context(|| format!("{program} is missing (apt-get install {package})"))
}

/// A command that does not know of us. `cargo run` tells its program of the package it runs, and build scripts (ring's) ask to be run again
/// when that changes: all that stands on them would be built anew, back and forth.
fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    let is_ours = |name: &str| ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_"].iter().any(|start| name.starts_with(start));
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_ours)) {
        command.env_remove(name);
    }
    command
}
