//! [`Toolchain`]: what `rustc -vV` reports.

use anyhow::{Context, Result};

use crate::output;

/// The compiler in use.
pub(crate) struct Toolchain {
    /// The target that it runs on, such as `x86_64-unknown-linux-gnu`.
    pub(crate) host: String,
    /// The major version of its LLVM.
    pub(crate) llvm_major: u32,
}

impl Toolchain {
    /// Asks `rustc`.
    pub(crate) fn find() -> Result<Toolchain> {
        let text = output("rustc", &["-vV"])?;
        let host = text.lines().find_map(|line| line.strip_prefix("host: ")).context("rustc names no host")?;
        Ok(Toolchain { host: host.to_owned(), llvm_major: llvm_major(&text).context("rustc names no version of LLVM")? })
    }
}

/// The major version of LLVM in the version text of `rustc` or of one of LLVM's tools.
pub(crate) fn llvm_major(text: &str) -> Option<u32> {
    let (_, rest) = text.split_once("LLVM version")?;
    rest.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_major_version_of_llvm_is_found_in_each_tools_text() {
        for (text, want) in [
            ("rustc 1.95.0\nhost: x86_64-unknown-linux-gnu\nLLVM version: 22.1.2", Some(22)),
            ("LLVM (http://llvm.org/):\n  LLVM version 22.1.2-rust-1.95.0-stable\n  Optimized build.", Some(22)),
            ("Debian LLVM version 14.0.6", Some(14)),
            ("llvm-profdata: Unknown command!", None),
        ] {
            assert_eq!(llvm_major(text), want, "{text}");
        }
    }
}
