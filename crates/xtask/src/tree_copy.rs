//! [`TreeCopy`]: a copy of the tree, in which bugs can be put in on purpose. The tree itself is not touched.
#![expect(clippy::disallowed_methods, reason = "a copy that can be made again needs no durability")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use anyhow::{Context, Result};

use crate::{command, tidy};

/// The copy, with a target folder of its own, so that each bug costs no more than what stands on it.
pub(crate) struct TreeCopy {
    root: PathBuf,
    pub tree: PathBuf,
    target: PathBuf,
}

impl TreeCopy {
    /// Makes the copy, or makes it new.
    pub(crate) fn of(root: &Path) -> Result<TreeCopy> {
        let copy = TreeCopy { root: root.to_owned(), tree: root.join("target/planted/tree"), target: root.join("target/planted/target") };
        copy.refresh()?;
        Ok(copy)
    }

    /// Makes the copy what git tracks, or would if all were added. What is the same is not written, and so not built again.
    pub(crate) fn refresh(&self) -> Result<()> {
        let root = self.root.to_string_lossy();
        let listed = tidy::output("git", &["-C", &root, "ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
        // Deleted in the work tree, but not in the index yet.
        let exists = |path: &PathBuf| self.root.join(path).symlink_metadata().is_ok_and(|found| !found.is_dir());
        let wanted: BTreeSet<PathBuf> = listed.split_terminator('\0').map(PathBuf::from).filter(exists).collect();
        for path in files_below(&self.tree, Path::new(""))?.difference(&wanted) {
            fs::remove_file(self.tree.join(path)).with_context(|| format!("remove {} from the copy", path.display()))?;
        }
        for path in wanted {
            let to = self.tree.join(&path);
            copy_if_changed(&self.root.join(&path), &to).with_context(|| format!("copy {} to {}", path.display(), to.display()))?;
        }
        Ok(())
    }

    /// Cargo, in the copy.
    pub(crate) fn cargo(&self, arguments: &[&str]) -> Command {
        let mut cargo = command("cargo");
        cargo.arg("--locked").args(arguments).current_dir(&self.tree).env("CARGO_TARGET_DIR", &self.target);
        cargo
    }
}

/// Copies a file, or a symbolic link as a link.
fn copy_if_changed(from: &Path, to: &Path) -> io::Result<()> {
    let link = fs::read_link(from).ok();
    if link == fs::read_link(to).ok() && (link.is_some() || fs::read(to).ok() == Some(fs::read(from)?)) {
        return Ok(());
    }
    fs::create_dir_all(to.parent().expect("a file lies in a folder"))?;
    if to.symlink_metadata().is_ok() {
        fs::remove_file(to)?;
    }
    match link {
        Some(target) => std::os::unix::fs::symlink(target, to),
        None => fs::write(to, fs::read(from)?),
    }
}

fn files_below(tree: &Path, folder: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let Ok(entries) = fs::read_dir(tree.join(folder)) else { return Ok(files) };
    for entry in entries {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            files.extend(files_below(tree, &path)?);
        } else {
            files.insert(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `crates/proto/proto` is such a link: without it nothing above `storage` builds.
    #[test]
    fn a_link_to_a_folder_leads_into_the_copy() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        tidy::output("git", &["init", "--quiet", &root.to_string_lossy()]).unwrap();
        fs::write(root.join(".gitignore"), "target\n").unwrap();
        fs::create_dir(root.join("folder")).unwrap();
        fs::write(root.join("folder/file"), "as it is").unwrap();
        std::os::unix::fs::symlink("folder", root.join("link")).unwrap();
        let copy = TreeCopy::of(root).unwrap();
        let read = |tree: &Path| fs::read_to_string(tree.join("link/file")).unwrap();
        fs::write(copy.tree.join("folder/file"), "with a bug").unwrap();
        assert_eq!([read(root), read(&copy.tree)], ["as it is", "with a bug"]);
        copy.refresh().unwrap();
        assert_eq!(read(&copy.tree), "as it is");
    }
}
