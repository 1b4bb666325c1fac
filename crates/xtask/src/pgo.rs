//! `cargo xtask pgo`: a release binary with profile-guided optimisation (<https://doc.rust-lang.org/rustc/profile-guided-optimization.html>).
//!
//! Always: the profile is recorded from the sources that are being built, so none is committed and none is out of date. The binary is put in place
//! only after the constant-time checks have passed on code that was compiled with the same profile.
//! Knows nothing of packages. Reasons: ADR 56.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::toolchain::{Toolchain, llvm_major};
use crate::{instructions, output, require, run_with, target};

/// Arguments of `benches compare` whose work the compiler optimises for. No leader is killed, since a killed process writes no profile.
const TRAINING: [&str; 3] = [
    "--scenario snapshot --seconds 1",
    "--operation write,read,mix --clients 64 --via leader --seconds 10",
    "--operation write,read --clients 1,64 --via all --tls --secrets 10000",
];

/// Without this, LLVM counts the outcomes of each conditional move, and replaces a predictable one with a branch. Constant-time code relies on such moves.
const NO_SELECT_COUNTS: &str = "-Cllvm-args=-pgo-instr-select=false";

/// Builds, trains, builds again, and checks.
pub(crate) fn run() -> Result<()> {
    let toolchain = Toolchain::find()?;
    let profdata = find_profdata(&toolchain)?;
    require("valgrind", "valgrind")?;
    let folder = std::path::absolute(target())?.join("pgo");
    let (profiles, binary) = (folder.join("profiles"), folder.join("conclave"));
    remove_earlier_results(&profiles, &binary)?;

    let instrumented = build(&toolchain, &folder, "-Cprofile-generate")?;
    train(&instrumented.join("conclave"), &profiles)?;
    let profile = merge(&profdata, &profiles)?;
    let optimised = build(&toolchain, &folder, &format!("-Cprofile-use={}", profile.display()))?;
    instructions::leaks(&optimised.join("leaks"))?;
    fs::copy(optimised.join("conclave"), &binary).with_context(|| format!("write {}", binary.display()))?;
    println!("{}", binary.display());
    Ok(())
}

/// Finds the `llvm-profdata` of rustup's `llvm-tools`, or else the one on `PATH`. The format of raw profiles changes with LLVM's major version.
fn find_profdata(toolchain: &Toolchain) -> Result<String> {
    let of_rustup = format!("{}/lib/rustlib/{}/bin/llvm-profdata", output("rustc", &["--print", "sysroot"])?, toolchain.host);
    let wanted = toolchain.llvm_major;
    let fits = |program: &String| output(program, &["--version"]).is_ok_and(|text| llvm_major(&text) == Some(wanted));
    match [of_rustup, format!("llvm-profdata-{wanted}"), "llvm-profdata".to_owned()].into_iter().find(fits) {
        Some(program) => Ok(program),
        None => bail!("llvm-profdata of LLVM {wanted} is missing: rustup component add llvm-tools, or put it on PATH"),
    }
}

/// A run that fails must not leave the binary of older sources behind.
#[expect(clippy::disallowed_methods, reason = "build results need no durability")]
fn remove_earlier_results(profiles: &Path, binary: &Path) -> Result<()> {
    if profiles.exists() {
        fs::remove_dir_all(profiles).with_context(|| format!("remove {}", profiles.display()))?;
    }
    if binary.exists() {
        fs::remove_file(binary).with_context(|| format!("remove {}", binary.display()))?;
    }
    Ok(())
}

/// Builds `conclave` and `leaks`, and returns their folder. Both builds may differ in `flag` only: any other setting changes the names of functions.
fn build(toolchain: &Toolchain, folder: &Path, flag: &str) -> Result<PathBuf> {
    let packages = ["build", "--locked", "--release", "--package", "cli", "--package", "leaks", "--bins"];
    // With a target, build scripts and macros are built without the flags.
    let place = ["--target", &toolchain.host, "--target-dir", &folder.to_string_lossy()];
    let flags = [NO_SELECT_COUNTS, flag].join("\x1f");
    run_with("cargo", &[&packages[..], &place].concat(), &[("CARGO_ENCODED_RUSTFLAGS", &flags), ("CARGO_PROFILE_RELEASE_DEBUG", "0")])?;
    Ok(folder.join(&toolchain.host).join("release"))
}

/// Runs clusters of the instrumented binary. Each process adds its counts to one file in `profiles` when it ends.
fn train(binary: &Path, profiles: &Path) -> Result<()> {
    let (binary, file) = (binary.to_string_lossy(), profiles.join("%m.profraw"));
    let compare = ["run", "--quiet", "--locked", "--release", "--package", "benches", "--", "compare", "--target", "conclave"];
    for work in TRAINING {
        let arguments: Vec<&str> = compare.into_iter().chain(["--conclave", &binary]).chain(work.split(' ')).collect();
        run_with("cargo", &arguments, &[("LLVM_PROFILE_FILE", &file.to_string_lossy())])?;
    }
    Ok(())
}

/// Converts the raw profile, and returns the file for the compiler.
fn merge(profdata: &str, profiles: &Path) -> Result<PathBuf> {
    let has_counts = fs::read_dir(profiles)
        .is_ok_and(|mut files| files.any(|file| file.is_ok_and(|file| file.path().extension() == Some(OsStr::new("profraw")))));
    ensure!(has_counts, "the instrumented binary has written no profile to {}", profiles.display());
    let merged = profiles.with_file_name("conclave.profdata");
    // `--sparse` leaves out functions that never ran. With a count of zero they would be optimised for size, such as the making of an RSA key.
    run_with(profdata, &["merge", "--sparse", "--output", &merged.to_string_lossy(), &profiles.to_string_lossy()], &[])?;
    Ok(merged)
}
