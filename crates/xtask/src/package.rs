//! `cargo xtask package`: a release for others: one static binary, as a tar and as a Debian package. Byte for byte the same from the same commit and
//! compiler, wherever the repository lies (<https://reproducible-builds.org/docs/source-date-epoch/>).

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::toolchain::Toolchain;
use crate::{ROOT, output, require, run_with, target};

const USAGE: &str = "usage: cargo xtask package [--binary FILE] [--out FOLDER]";
/// Programs that are called, and the Debian packages that have them.
const NEEDS: [(&str, &str); 4] = [("dpkg-deb", "dpkg"), ("tar", "tar"), ("strip", "binutils"), ("sha256sum", "coreutils")];

/// Files of the package: where they come from, where they go, and their mode.
const FILES: [(&str, &str, u32); 5] = [
    ("docs/operate/systemd/conclave.service", "usr/lib/systemd/system/conclave.service", 0o644),
    ("LICENSE", "usr/share/doc/conclave/copyright", 0o644),
    ("README.md", "usr/share/doc/conclave/README.md", 0o644),
    ("CHANGELOG.md", "usr/share/doc/conclave/CHANGELOG.md", 0o644),
    ("SECURITY.md", "usr/share/doc/conclave/SECURITY.md", 0o644),
];

/// The user and the folders that docs/operate/systemd.md makes by hand. Nothing is started: there is no configuration yet.
const AFTER_INSTALL: &str = r#"#!/bin/sh
set -e
if [ "$1" = configure ]; then
  getent passwd conclave >/dev/null || useradd --system --user-group --home-dir /var/lib/conclave --shell /usr/sbin/nologin conclave
  install -d -m 750 -o root -g conclave /etc/conclave
  install -d -m 700 -o conclave -g conclave /var/lib/conclave /var/log/conclave
  if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
fi
"#;

/// A program that is gone must not run on.
const BEFORE_REMOVAL: &str = r#"#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then systemctl --no-reload disable --now conclave || true; fi
"#;

/// Data, logs and configuration stay, also on purge: they may be the last copy.
const AFTER_REMOVAL: &str = r#"#!/bin/sh
set -e
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
if [ "$1" = purge ]; then echo "conclave: /var/lib/conclave, /var/log/conclave and /etc/conclave stay: delete them yourself"; fi
"#;

/// Builds what is missing, and packs it.
pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    let (mut binary, mut out) = (None, Path::new(ROOT).join("target/package"));
    let mut rest = arguments;
    while let [option, value, more @ ..] = rest {
        match *option {
            "--binary" => binary = Some(PathBuf::from(value)),
            "--out" => out = PathBuf::from(value),
            _ => bail!("{USAGE}"),
        }
        rest = more;
    }
    if !rest.is_empty() {
        bail!("{USAGE}");
    }
    for (program, package) in NEEDS {
        require(program, package)?;
    }
    let epoch = output("git", &["-C", ROOT, "log", "-1", "--format=%ct"])?;
    let binary = binary.map_or_else(|| build(&epoch), Ok)?;
    fs::create_dir_all(&out).with_context(|| format!("make {}", out.display()))?;
    let version = env!("CARGO_PKG_VERSION");
    let architecture = output("dpkg", &["--print-architecture"])?;
    let name = format!("conclave_{version}_{architecture}");
    let tree = out.join(&name);
    if tree.exists() {
        fs::remove_dir_all(&tree)?;
    }
    let program = tree.join("usr/bin/conclave");
    make_folder_of(&program)?;
    call("strip", &[&format!("--output-file={}", program.display()), &text(&binary)], &epoch)?;
    set_mode(&program, 0o755)?;
    let completion = output(&text(&program), &["completion", "bash"])? + "\n";
    put(&tree, "usr/share/bash-completion/completions/conclave", completion.as_bytes(), 0o644)?;
    for (from, to, mode) in FILES {
        let content = fs::read(Path::new(ROOT).join(from)).with_context(|| format!("read {from}"))?;
        put(&tree, to, &content, mode)?;
    }
    let archive = out.join(format!("{name}.tar.gz"));
    let same = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--use-compress-program=gzip --no-name"];
    let (mtime, file, folder) =
        (format!("--mtime=@{epoch}"), format!("--file={}", archive.display()), format!("--directory={}", text(&tree)));
    call("tar", &[&["--create"], &same[..], &[&mtime, &file, &folder, "usr"]].concat(), &epoch)?;
    put(&tree, "DEBIAN/control", control(version, &architecture).as_bytes(), 0o644)?;
    put(&tree, "DEBIAN/postinst", AFTER_INSTALL.as_bytes(), 0o755)?;
    put(&tree, "DEBIAN/prerm", BEFORE_REMOVAL.as_bytes(), 0o755)?;
    put(&tree, "DEBIAN/postrm", AFTER_REMOVAL.as_bytes(), 0o755)?;
    let package = out.join(format!("{name}.deb"));
    call("dpkg-deb", &["--root-owner-group", "-Zgzip", "--build", &text(&tree), &text(&package)], &epoch)?;
    fs::remove_dir_all(&tree)?;
    println!("{}", output("sha256sum", &[&text(&archive), &text(&package)])?);
    Ok(())
}

/// A static release binary, whose bytes name no folder of this machine.
fn build(epoch: &str) -> Result<PathBuf> {
    let root = fs::canonicalize(ROOT)?;
    let cargo = std::env::var("CARGO_HOME").map_or_else(|_| std::env::home_dir().unwrap_or_default().join(".cargo"), PathBuf::from);
    let target = std::path::absolute(target())?.join("package");
    // The longest that fits counts, and the last one goes first.
    let places = [(text(&root), "/conclave"), (text(&cargo), "/cargo"), (text(&target), "/target")];
    let flags = |option: &str| places.iter().map(|(from, to)| format!("{option}={from}={to}")).collect::<Vec<_>>();
    let rust = [flags("--remap-path-prefix"), vec!["-Ctarget-feature=+crt-static".to_owned()]].concat().join("\x1f");
    let c = flags("-ffile-prefix-map").join(" ");
    let host = Toolchain::find()?.host;
    // With a target, build scripts and macros are built without these flags, and stay dynamic.
    let arguments =
        ["build", "--locked", "--release", "--package", "cli", "--bin", "conclave", "--target", &host, "--target-dir", &text(&target)];
    run_with(
        "cargo",
        &arguments,
        &[("SOURCE_DATE_EPOCH", epoch), ("CARGO_ENCODED_RUSTFLAGS", &rust), ("CFLAGS", &c), ("CARGO_PROFILE_RELEASE_DEBUG", "0")],
    )?;
    Ok(target.join(host).join("release/conclave"))
}

fn control(version: &str, architecture: &str) -> String {
    format!(
        "Package: conclave\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: The Conclave authors <conclave@localhost>\nSection: admin\n\
         Priority: optional\nDepends: passwd\nDescription: self-hosted secrets service whose key is shared among people\n \
         A cluster that keeps passwords, keys and tokens encrypted, and opens only when\n a quorum of key holders agrees. Speaks Vault's HTTP API.\n"
    )
}

#[expect(clippy::disallowed_methods, reason = "files to be packed need no durability")]
fn put(tree: &Path, name: &str, content: &[u8], mode: u32) -> Result<()> {
    let file = tree.join(name);
    make_folder_of(&file)?;
    fs::write(&file, content).with_context(|| format!("write {}", file.display()))?;
    set_mode(&file, mode)
}

/// With the modes of a package, whatever the umask.
fn make_folder_of(file: &Path) -> Result<()> {
    let folder = file.parent().context("a file lies in a folder")?;
    if !folder.exists() {
        make_folder_of(folder)?;
        fs::create_dir(folder).with_context(|| format!("make {}", folder.display()))?;
        set_mode(folder, 0o755)?;
    }
    Ok(())
}

fn set_mode(file: &Path, mode: u32) -> Result<()> {
    fs::set_permissions(file, fs::Permissions::from_mode(mode)).with_context(|| format!("set the mode of {}", file.display()))
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn call(program: &str, arguments: &[&str], epoch: &str) -> Result<()> {
    run_with(program, arguments, &[("SOURCE_DATE_EPOCH", epoch)])
}
