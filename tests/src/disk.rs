//! A small disk of its own: ext4 in a file, on a loop device. It can be filled up, turn read-only, and lose its power.
//!
//! Always: unmounted on drop. Not beside a [`crate::Network`] that is being made: its processes get copies of all mounts, in which a disk
//! without power lives on.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::block_log::{BlockLog, Listener};

/// Room for a node's files, and the reserve that it keeps free.
const DISK_BYTES: u64 = 160 << 20;
/// What a node keeps free (64 MiB).
const RESERVE_BYTES: u64 = 64 << 20;
/// The image of a watched disk before it was mounted.
const BLANK: &str = "blank";
/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`: from now on nothing reaches the disk, not even what lies in the journal's memory.
const CUT: &str = "import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";

/// A mounted file system. Needs root.
pub struct Disk {
    image: PathBuf,
    folder: PathBuf,
    /// While everything is told to a log.
    listener: Option<Listener>,
}

impl Disk {
    /// Makes one below `folder`.
    ///
    /// # Errors
    /// What the system said: it has no loop devices, or this process may not mount.
    pub fn make(folder: &Path) -> Result<Disk, String> {
        let disk = Disk::make_unmounted(folder)?;
        disk.mount()?;
        Ok(disk)
    }

    /// Makes one that tells `log` whatever is done to it, until [`Disk::replay`].
    ///
    /// # Errors
    /// As [`Disk::make`]; or there is no FUSE.
    pub fn make_watched(folder: &Path, log: &BlockLog) -> Result<Disk, String> {
        let mut disk = Disk::make_unmounted(folder)?;
        let passage = folder.join("watched");
        fs::create_dir_all(&passage).map_err(|error| error.to_string())?;
        copy(&disk.image, &folder.join(BLANK))?;
        let listener =
            Listener::mount(&passage, &disk.image, log).map_err(|error| format!("mount a file system of this process: {error}"))?;
        disk.listener = Some(listener);
        disk.mount()?;
        Ok(disk)
    }

    fn make_unmounted(folder: &Path) -> Result<Disk, String> {
        if !rustix::process::geteuid().is_root() {
            return Err("mounting a disk needs root (run the tests as root, or in .ci/run)".to_owned());
        }
        let disk = Disk { image: folder.join("image"), folder: folder.join("disk"), listener: None };
        fs::create_dir_all(&disk.folder).map_err(|error| error.to_string())?;
        File::create(&disk.image).and_then(|image| image.set_len(DISK_BYTES)).map_err(|error| error.to_string())?;
        run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&disk.image))?;
        Ok(disk)
    }

    /// Where it is mounted.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn mount(&self) -> Result<(), String> {
        // Lazy tables would write for minutes.
        let image = self.listener.as_ref().map_or_else(|| self.image.clone(), Listener::image);
        run(Command::new("mount").args(["-o", "loop,errors=remount-ro,noinit_itable"]).arg(image).arg(&self.folder))
    }

    /// Takes its power: what was written and not synced is gone, as the system may have written it or not. Whoever uses it gets errors.
    pub fn cut(&self) {
        run(Command::new("python3").args(["-c", CUT]).arg(&self.folder)).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Gives it power again, or lets it be written to. Nobody may use it.
    pub fn mend(&self) {
        self.unmount().and_then(|()| self.check_and_mount()).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Makes a watched disk anew, empty, and has `play_back` write to its image what is to be there. Nobody may use it, and it is not watched any more.
    pub fn replay(&mut self, play_back: impl FnOnce(&Path)) {
        let made = self.unmount().and_then(|()| {
            self.listener = None;
            copy(&self.image.with_file_name(BLANK), &self.image)?;
            play_back(&self.image);
            self.check_and_mount()
        });
        made.unwrap_or_else(|error| panic!("{error}"));
    }

    fn unmount(&self) -> Result<(), String> {
        run(Command::new("umount").arg(&self.folder))
    }

    fn check_and_mount(&self) -> Result<(), String> {
        // Its journal is played back, and errors are cleared; exit status 1 says that there was something to do.
        let checked = Command::new("e2fsck").arg("-p").arg(&self.image).output().map_err(|error| format!("run e2fsck: {error}"))?;
        if checked.status.code().is_none_or(|code| code > 1) {
            return Err(format!("e2fsck: {}", String::from_utf8_lossy(&checked.stdout)));
        }
        self.mount()
    }

    /// The system finds an error in the file system: it turns read-only.
    pub fn break_down(&self) {
        let found = Command::new("findmnt").args(["--noheadings", "--output", "SOURCE"]).arg(&self.folder).output().expect("findmnt runs");
        let device = String::from_utf8_lossy(&found.stdout).trim().replace("/dev/", "");
        let trigger = format!("/sys/fs/ext4/{device}/trigger_fs_error");
        fs::write(&trigger, "1").unwrap_or_else(|error| panic!("write {trigger}: {error}"));
    }

    /// Writes zeroes until there is room for nothing more.
    pub fn fill(&self) {
        self.fill_but(0);
    }

    /// Writes zeroes until half of a node's reserve is left.
    pub fn fill_into_the_reserve(&self) {
        self.fill_but(RESERVE_BYTES / 2);
    }

    /// Leaves too little for a flush of the table to begin, and enough for one that has begun. A node ends if that does not fit.
    pub fn fill_until_no_flush_begins(&self) {
        self.fill_but(RESERVE_BYTES / 8);
    }

    /// Leaves at most `left` bytes free.
    pub fn fill_but(&self, left: u64) {
        let mut file = OpenOptions::new().create(true).append(true).open(self.ballast()).expect("a file can be made");
        for size in [1 << 20, 1 << 12, 1] {
            let zeroes = vec![0; size];
            while self.free_bytes() > left && file.write_all(&zeroes).is_ok() {}
        }
    }

    /// There is room again.
    pub fn free(&self) {
        fs::remove_file(self.ballast()).expect("it was filled");
    }

    fn free_bytes(&self) -> u64 {
        rustix::fs::statvfs(&self.folder).map(|room| room.f_bavail * room.f_frsize).expect("a mounted disk tells its room")
    }

    fn ballast(&self) -> PathBuf {
        self.folder.join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.folder).status();
    }
}

/// Without its holes.
fn copy(from: &Path, to: &Path) -> Result<(), String> {
    run(Command::new("cp").arg("--sparse=always").args([from, to]))
}

fn run(command: &mut Command) -> Result<(), String> {
    let shown = format!("{command:?}");
    let output = command.output().map_err(|error| format!("{shown}: {error}"))?;
    if output.status.success() { Ok(()) } else { Err(format!("{shown}: {}", String::from_utf8_lossy(&output.stderr).trim())) }
}
