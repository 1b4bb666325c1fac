//! [`ObservedDisk`]: a [`MemoryDisk`] that tells a test what it is about to do.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::{Disk, DiskFile, DiskLock, MemoryDisk, OpenMode};

/// A call of the disk, or of any of its files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DiskCall {
    Create,
    Read(Range<u64>),
    ForgetCached(Range<u64>),
    Sync,
    Rest,
}

/// Holds an action until it runs.
pub(crate) type ActionSlot = Arc<Mutex<Option<Box<dyn FnOnce() + Send>>>>;

type Observer = Arc<dyn Fn(DiskCall) + Send + Sync>;

pub(crate) struct ObservedDisk(MemoryDisk, Observer);

struct ObservedFile(Arc<dyn DiskFile>, Observer);

impl ObservedDisk {
    /// Calls `observe` before each call, on the caller's thread.
    pub(crate) fn new(disk: &MemoryDisk, observe: impl Fn(DiskCall) + Send + Sync + 'static) -> Arc<ObservedDisk> {
        Arc::new(ObservedDisk(disk.clone(), Arc::new(observe)))
    }

    /// An empty disk, and the list of its calls.
    pub(crate) fn recording() -> (Arc<ObservedDisk>, Arc<Mutex<Vec<DiskCall>>>) {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&calls);
        (ObservedDisk::new(&MemoryDisk::new(), move |call| shared.lock().unwrap().push(call)), calls)
    }

    /// A disk that runs the slot's action, if it has one, before each call like `at`.
    pub(crate) fn interrupting(disk: &MemoryDisk, at: DiskCall) -> (Arc<ObservedDisk>, ActionSlot) {
        let slot = ActionSlot::default();
        let shared = Arc::clone(&slot);
        let interrupt = move |call| {
            let action = shared.lock().unwrap().take_if(|_| call == at);
            action.into_iter().for_each(|action| action());
        };
        (ObservedDisk::new(disk, interrupt), slot)
    }
}

impl Disk for ObservedDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.0.create_dir_all(dir)
    }
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode == OpenMode::Create {
            self.1(DiskCall::Create);
        }
        Ok(Arc::new(ObservedFile(self.0.open(path, mode)?, Arc::clone(&self.1))))
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.0.free_bytes(dir)
    }
    fn try_lock(&self, path: &Path) -> io::Result<Option<DiskLock>> {
        self.0.try_lock(path)
    }
}

impl DiskFile for ObservedFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        self.1(DiskCall::Read(offset..offset + out.len() as u64));
        self.0.read_at(out, offset)
    }
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(data, offset)
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn forget_cached(&self, range: Range<u64>) {
        self.1(DiskCall::ForgetCached(range));
    }
    fn rest(&self, _: Duration) -> bool {
        self.1(DiskCall::Rest);
        false
    }
    fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.1(DiskCall::Sync);
        self.0.sync_data()
    }
}
