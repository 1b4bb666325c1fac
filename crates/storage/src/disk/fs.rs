//! [`FsDisk`]: the operating system's files, for the owner only.
//!
//! Always: new files have mode 0600 and new folders 0700, whatever the umask; symbolic links are not followed.

use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::fs::Advice;

use super::read_around::ReadAround;
use super::reclaim::{InUse, Reclaimer, Removed, STEP_BYTES};
use super::{Disk, DiskFile, DiskLock, OpenMode, parent, remove_if_present};

const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;
const NO_FOLLOW: i32 = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();

/// One for the process, because a file must stay whole while any part of it has the file open.
static RECLAIMER: Reclaimer = Reclaimer::new();

/// The operating system's files.
#[derive(Debug, Clone, Copy, Default)]
pub struct FsDisk;

impl Disk for FsDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        match std::fs::symlink_metadata(dir) {
            Ok(found) if found.is_symlink() => return Err(io::Error::new(io::ErrorKind::InvalidInput, "is a symbolic link")),
            Ok(found) if !found.is_dir() => return Err(io::Error::new(io::ErrorKind::NotADirectory, "is not a folder")),
            Ok(found) if found.permissions().mode() & 0o077 == 0 => return Ok(()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let above = parent(dir);
                if !above.try_exists()? {
                    self.create_dir_all(above)?;
                }
                match DirBuilder::new().mode(DIR_MODE).create(dir) {
                    Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
                self.sync_dir(above)?;
            }
            Err(error) => return Err(error),
        }
        std::fs::set_permissions(dir, Permissions::from_mode(DIR_MODE))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE).custom_flags(NO_FOLLOW);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => _ = options.write(true),
            OpenMode::Create => _ = options.write(true).create_new(true),
        }
        let (file, _in_use) = RECLAIMER.open(path, || options.open(path))?;
        if mode == OpenMode::Create {
            file.set_permissions(Permissions::from_mode(FILE_MODE))?;
        }
        Ok(Arc::new(FsFile { file, reports_misses: AtomicBool::new(true), around: Mutex::default(), _in_use }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        match std::fs::symlink_metadata(path) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            let name = entry?.file_name();
            names.push(
                name.into_string()
                    .map_err(|name| io::Error::new(io::ErrorKind::InvalidData, format!("file name {name:?} is not UTF-8")))?,
            );
        }
        names.sort_unstable();
        Ok(names)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the Disk that the ban points to")]
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the Disk that the ban points to")]
    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn discard(&self, path: &Path) -> io::Result<()> {
        // While this handle is open, removing the name frees nothing.
        let file = OpenOptions::new().write(true).custom_flags(NO_FOLLOW).open(path);
        remove_if_present(self, path)?;
        if let Ok(file) = file
            && file.metadata().is_ok_and(|metadata| metadata.len() > STEP_BYTES)
            && let Ok(removed) = Removed::new(file, path)
        {
            RECLAIMER.free(removed);
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()?;
        RECLAIMER.take_failed_sync(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let found = rustix::fs::statvfs(dir)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<DiskLock>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE).custom_flags(NO_FOLLOW);
        let file = options.open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(DiskLock::new(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

struct FsFile {
    file: File,
    /// Whether a read can ask for cached bytes only (`RWF_NOWAIT`, preadv2(2)). Not every file system supports that.
    reports_misses: AtomicBool,
    around: Mutex<ReadAround>,
    _in_use: InUse,
}

impl FsFile {
    fn advise(&self, range: Range<u64>, advice: Advice) {
        // To the system, a length of zero means the rest of the file.
        if let Some(length) = NonZeroU64::new(range.end.saturating_sub(range.start))
            && let Err(error) = rustix::fs::fadvise(&self.file, range.start, Some(length), advice)
        {
            tracing::debug!(%error, ?advice, "cannot advise the page cache");
        }
    }
}

impl DiskFile for FsFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            match self.file.read_at(out, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => return other,
            }
        }
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(data, offset)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        // Blocks of 512 bytes, whatever the file system's own are (stat(2)).
        Ok(self.file.metadata()?.blocks().saturating_mul(512))
    }

    fn forget_cached(&self, range: Range<u64>) {
        self.advise(range, Advice::DontNeed);
    }

    #[cfg(target_os = "linux")]
    fn read_around(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        use rustix::io::{Errno, ReadWriteFlags, preadv2};
        if self.reports_misses.load(Relaxed) {
            match preadv2(&self.file, &mut [io::IoSliceMut::new(out)], offset, ReadWriteFlags::NOWAIT) {
                Ok(count) if count == out.len() => return Ok(()),
                Ok(_) | Err(Errno::AGAIN | Errno::INTR) => {
                    let file_bytes = self.len()?;
                    let range = self.around.lock().expect("counting does not panic").after_miss(offset, file_bytes, Instant::now());
                    if let Some(range) = range {
                        self.advise(range, Advice::WillNeed);
                    }
                }
                // If the disk has failed, the ordinary read reports it.
                Err(_) => self.reports_misses.store(false, Relaxed),
            }
        }
        self.read_exact_at(out, offset)
    }

    fn rest(&self, duration: Duration) -> bool {
        std::thread::sleep(duration);
        true
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::read_around::READ_AROUND_BYTES;
    use crate::disk::reclaim::FREE_BYTES_MIN;
    use crate::disk::reclaim::tests::await_reclaimer;

    #[test]
    fn read_around_returns_the_same_bytes_from_cache_and_disk() {
        const FILE_BYTES: u64 = 4 * READ_AROUND_BYTES;
        let content: Vec<u8> = (0..FILE_BYTES).map(|at| (at % 251) as u8).collect();
        // The second is a tmpfs, which may not support RWF_NOWAIT.
        for folder in std::iter::once(tempfile::tempdir().unwrap()).chain(tempfile::tempdir_in("/dev/shm")) {
            let (file, mut out) = (FsDisk.open(&folder.path().join("run"), OpenMode::Create).unwrap(), [0; 2000]);
            file.write_at(&content, 0).and_then(|()| file.sync_data()).unwrap();
            for dropped in [0..0, crate::disk::WHOLE_FILE, READ_AROUND_BYTES..FILE_BYTES] {
                for offset in [0, READ_AROUND_BYTES - 1000, FILE_BYTES - 2000] {
                    file.forget_cached(dropped.clone());
                    file.read_around(&mut out, offset).unwrap();
                    assert!(content[offset as usize..].starts_with(&out), "{dropped:?}, {offset}");
                }
                assert_eq!(file.read_around(&mut out, FILE_BYTES - 1).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            }
        }
    }

    #[test]
    fn files_and_folders_are_for_the_owner_only() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a/b");
        FsDisk.create_dir_all(&dir).unwrap();
        FsDisk.open(&dir.join("f"), OpenMode::Create).unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&root.path().join("a")), mode(&dir), mode(&dir.join("f"))), (0o700, 0o700, 0o600));

        std::fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
        FsDisk.create_dir_all(&dir).unwrap();
        assert_eq!(mode(&dir), 0o700, "an open folder is closed");
    }

    #[test]
    fn symbolic_links_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let (target, link) = (root.path().join("target"), root.path().join("link"));
        FsDisk.open(&target, OpenMode::Create).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        for mode in [OpenMode::Read, OpenMode::Write, OpenMode::Create] {
            assert!(FsDisk.open(&link, mode).is_err(), "{mode:?}");
        }
        std::os::unix::fs::symlink(root.path(), root.path().join("dirlink")).unwrap();
        assert!(FsDisk.create_dir_all(&root.path().join("dirlink")).is_err());
        assert!(FsDisk.try_lock(&link).is_err());
    }

    #[test]
    fn a_discarded_file_has_no_name_and_stays_readable() {
        let root = tempfile::tempdir().unwrap();
        let (read, unread) = (root.path().join("read"), root.path().join("unread"));
        for path in [&read, &unread] {
            FsDisk.open(path, OpenMode::Create).unwrap().write_at(b"end", 3 * STEP_BYTES).unwrap();
        }
        let (reader, unknown) = (FsDisk.open(&read, OpenMode::Read).unwrap(), File::open(&unread).unwrap());
        [&read, &unread].into_iter().for_each(|path| FsDisk.discard(path).unwrap());
        assert!(FsDisk.list(root.path()).unwrap().is_empty());
        // Once the second file is shortened, the first one has had its turn. On a full disk neither is shortened.
        await_reclaimer(|| unknown.metadata().unwrap().len() <= STEP_BYTES || FsDisk.free_bytes(root.path()).unwrap() < 2 * FREE_BYTES_MIN);
        let mut end = [0; 3];
        reader.read_exact_at(&mut end, 3 * STEP_BYTES).unwrap();
        assert_eq!(&end, b"end");
        FsDisk.discard(&read).expect("a file that is already gone is not an error");
    }

    #[test]
    fn a_lock_has_one_holder() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("lock");
        let held = FsDisk.try_lock(&path).unwrap();
        assert!(held.is_some());
        assert!(FsDisk.try_lock(&path).unwrap().is_none());
        drop(held);
        assert!(FsDisk.try_lock(&path).unwrap().is_some());
    }

    #[test]
    fn behaves_like_the_memory_disk() {
        let root = tempfile::tempdir().unwrap();
        crate::disk::memory::tests::disk_contract(&FsDisk, root.path());
    }
}
