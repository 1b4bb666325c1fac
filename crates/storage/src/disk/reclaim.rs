//! [`Reclaimer`]: frees the space of large removed files in small steps, on a thread of its own.
//!
//! A file system frees a removed file when its last handle is closed, all at once. Meanwhile the disk may finish no sync, so no write can be
//! acknowledged. Reasons and figures: ADR 54.
//!
//! Always: a file is shortened only when it has no name, not even after a crash, and no handle from [`Reclaimer::open`] is left.
//! Knows nothing of the handles of other processes.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use super::parent;
use super::write_back::rest_after;

/// Bytes that are freed at once.
pub(super) const STEP_BYTES: u64 = 1 << 20;
/// With less free space than this, space matters more than latency, and a file is freed at once.
pub(super) const FREE_BYTES_MIN: u64 = 1 << 30;
/// Files that wait, at most. Each takes a file descriptor.
const WAITING_MAX: usize = 128;
/// The pause while all waiting files are still open.
const OPEN_PAUSE: Duration = Duration::from_millis(50);

/// What a file in use is known by.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// While it is being opened: the last part of its path.
    Name(OsString),
    /// Once it is open: its device and inode.
    Inode(u64, u64),
}

impl Key {
    fn name(path: &Path) -> Key {
        Key::Name(path.file_name().unwrap_or_default().to_owned())
    }

    fn inode(file: &File) -> io::Result<Key> {
        file.metadata().map(|metadata| Key::Inode(metadata.dev(), metadata.ino()))
    }
}

/// Keeps a file whole for as long as it lives, even if the file is removed.
pub(super) struct InUse(#[expect(dead_code, reason = "held for its Drop")] Arc<()>);

/// A file whose name was removed.
pub(super) struct Removed {
    keys: [Key; 2],
    file: File,
    folder: PathBuf,
}

/// Knows which files are open, and which wait to be freed.
pub(super) struct Reclaimer {
    in_use: Mutex<BTreeMap<Key, Weak<()>>>,
    queue: Mutex<Queue>,
    /// By folder. The system reports a failed sync only once, and the folder's owner must learn of it.
    failed_syncs: Mutex<BTreeMap<PathBuf, io::Error>>,
}

struct Queue {
    waiting: VecDeque<Removed>,
    has_thread: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Reclaimer {
    pub(super) const fn new() -> Reclaimer {
        Reclaimer {
            in_use: Mutex::new(BTreeMap::new()),
            failed_syncs: Mutex::new(BTreeMap::new()),
            queue: Mutex::new(Queue { waiting: VecDeque::new(), has_thread: false }),
        }
    }

    /// Calls `open`, which opens `path`, and notes that the file is in use. Holds no lock meanwhile: the disk may hang.
    pub(super) fn open(&self, path: &Path, open: impl FnOnce() -> io::Result<File>) -> io::Result<(File, InUse)> {
        let _opening = self.note(Key::name(path));
        let file = open()?;
        let in_use = self.note(Key::inode(&file)?);
        Ok((file, in_use))
    }

    fn note(&self, key: Key) -> InUse {
        let mut in_use = lock(&self.in_use);
        in_use.retain(|_, users| users.strong_count() > 0);
        let users = in_use.entry(key).or_default();
        let user = users.upgrade().unwrap_or_default();
        *users = Arc::downgrade(&user);
        InUse(user)
    }

    fn is_in_use(&self, removed: &Removed) -> bool {
        let in_use = lock(&self.in_use);
        removed.keys.iter().filter_map(|key| in_use.get(key)).any(|users| users.strong_count() > 0)
    }

    /// Frees a file in the background. If too many wait, or the system has no thread left, it is only closed.
    pub(super) fn free(&'static self, removed: Removed) {
        let mut queue = lock(&self.queue);
        if !queue.has_thread {
            queue.has_thread = std::thread::Builder::new().name("reclaimer".into()).spawn(|| self.run()).is_ok();
        }
        if queue.has_thread && queue.waiting.len() < WAITING_MAX {
            queue.waiting.push_back(removed);
        }
    }

    /// Returns the error of a sync of `folder` that has failed in the background, once.
    pub(super) fn take_failed_sync(&self, folder: &Path) -> io::Result<()> {
        lock(&self.failed_syncs).remove(folder).map_or(Ok(()), Err)
    }

    /// Ends when no file waits.
    fn run(&self) {
        loop {
            let count = {
                let mut queue = lock(&self.queue);
                queue.has_thread = !queue.waiting.is_empty();
                queue.waiting.len()
            };
            if count == 0 {
                return;
            }
            if !(0..count).any(|_| self.free_next()) {
                std::thread::sleep(OPEN_PAUSE);
            }
        }
    }

    /// Frees the file that has waited longest, and returns whether it did. One that is in use goes to the end of the queue.
    fn free_next(&self) -> bool {
        let Some(removed) = lock(&self.queue).waiting.pop_front() else { return false };
        if self.is_in_use(&removed) {
            lock(&self.queue).waiting.push_back(removed);
            return false;
        }
        // Without the sync, a crash could bring the name back, for a file that is cut short.
        if let Err(error) = self.sync_folder(&removed.folder).and_then(|()| removed.shorten()) {
            tracing::warn!(%error, folder = %removed.folder.display(), "cannot free a removed file in steps: it is freed at once");
        }
        true
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        File::open(folder)?.sync_all().inspect_err(|error| {
            lock(&self.failed_syncs).insert(folder.to_owned(), io::Error::new(error.kind(), error.to_string()));
        })
    }
}

impl Removed {
    /// `file` is open for writing, and was at `path`.
    pub(super) fn new(file: File, path: &Path) -> io::Result<Removed> {
        Ok(Removed { keys: [Key::name(path), Key::inode(&file)?], file, folder: parent(path).to_owned() })
    }

    /// Shortens the file step by step. What is left goes when it is closed.
    fn shorten(&self) -> io::Result<()> {
        let metadata = self.file.metadata()?;
        // It has another name, in a backup made of hard links for example.
        if metadata.nlink() > 0 {
            return Ok(());
        }
        let mut length = metadata.len();
        while length > STEP_BYTES && self.free_bytes()? >= FREE_BYTES_MIN {
            let began = Instant::now();
            length -= STEP_BYTES;
            self.file.set_len(length)?;
            // Otherwise a journalling file system would collect the steps and send them to the disk together.
            self.file.sync_data()?;
            std::thread::sleep(rest_after(began.elapsed()));
        }
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let found = rustix::fs::fstatvfs(&self.file)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const FILE_BYTES: u64 = 3 * STEP_BYTES + 1;

    /// Makes the file `large` in `folder`, lets `before` do something with it, removes it and queues it.
    /// Returns a handle that the reclaimer does not know of.
    #[expect(clippy::disallowed_methods, reason = "this is a part of the Disk that the ban points to")]
    fn queue_removed<T>(reclaimer: &Reclaimer, folder: &Path, before: impl FnOnce(&Path) -> T) -> (Removed, T) {
        let path = folder.join("large");
        let file = File::create(&path).unwrap();
        file.set_len(FILE_BYTES).unwrap();
        let result = before(&path);
        std::fs::remove_file(&path).unwrap();
        lock(&reclaimer.queue).waiting.push_back(Removed::new(file.try_clone().unwrap(), &path).unwrap());
        (Removed::new(file, &path).unwrap(), result)
    }

    /// Waits until the background thread has made `is_done` true.
    pub(in crate::disk) fn await_reclaimer(is_done: impl Fn() -> bool) {
        let began = Instant::now();
        while !is_done() {
            assert!(began.elapsed() < Duration::from_secs(60), "the reclaimer has not done it");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn length(removed: &Removed) -> u64 {
        removed.file.metadata().unwrap().len()
    }

    #[test]
    fn a_removed_file_is_shortened_only_after_its_last_handle_is_closed() {
        let (reclaimer, folder) = (Reclaimer::new(), tempfile::tempdir().unwrap());
        let open_twice = |path: &Path| [(); 2].map(|()| reclaimer.open(path, || File::open(path)).unwrap());
        let (removed, handles) = queue_removed(&reclaimer, folder.path(), open_twice);
        for handle in handles {
            assert!(!reclaimer.free_next());
            assert_eq!(length(&removed), FILE_BYTES);
            drop(handle);
        }
        assert!(reclaimer.free_next());
        assert!(length(&removed) <= STEP_BYTES || removed.free_bytes().unwrap() < 2 * FREE_BYTES_MIN);
        assert!(lock(&reclaimer.queue).waiting.is_empty());
    }

    #[test]
    fn a_file_that_is_removed_while_it_is_being_opened_stays_whole() {
        let (reclaimer, folder) = (Reclaimer::new(), tempfile::tempdir().unwrap());
        let open = || {
            let (_, file) = queue_removed(&reclaimer, folder.path(), |path| File::open(path));
            assert!(!reclaimer.free_next());
            file
        };
        let (file, _in_use) = reclaimer.open(&folder.path().join("large"), open).unwrap();
        assert!(!reclaimer.free_next());
        assert_eq!(file.metadata().unwrap().len(), FILE_BYTES);
    }

    #[test]
    fn a_file_with_another_name_stays_whole() {
        let (reclaimer, folder) = (Reclaimer::new(), tempfile::tempdir().unwrap());
        let (removed, ()) = queue_removed(&reclaimer, folder.path(), |path| std::fs::hard_link(path, path.with_file_name("link")).unwrap());
        assert!(reclaimer.free_next());
        assert_eq!(length(&removed), FILE_BYTES);
    }

    #[test]
    fn a_file_stays_whole_if_its_removal_cannot_be_made_durable() {
        let (reclaimer, folder) = (Reclaimer::new(), tempfile::tempdir().unwrap());
        let (removed, ()) = queue_removed(&reclaimer, folder.path(), |_| ());
        folder.close().unwrap();
        assert!(reclaimer.free_next());
        assert_eq!(length(&removed), FILE_BYTES);
    }

    #[test]
    fn a_failed_sync_is_kept_for_the_owner_of_the_folder() {
        let reclaimer = Reclaimer::new();
        // A device that cannot be synced.
        let folder = Path::new("/dev/null");
        assert!(reclaimer.sync_folder(folder).is_err());
        assert!(reclaimer.take_failed_sync(Path::new("/other")).is_ok());
        assert!(reclaimer.take_failed_sync(folder).is_err());
    }

    #[test]
    fn the_thread_ends_with_the_last_file_and_another_one_starts_with_the_next() {
        static RECLAIMER: Reclaimer = Reclaimer::new();
        let folder = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            let file = tempfile::tempfile_in(folder.path()).unwrap();
            RECLAIMER.free(Removed::new(file, &folder.path().join("gone")).unwrap());
            await_reclaimer(|| !lock(&RECLAIMER.queue).has_thread);
            assert!(lock(&RECLAIMER.queue).waiting.is_empty());
        }
    }
}
