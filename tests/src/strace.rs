//! strace, attached to a running node: what the system answers to its calls is decided here.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

const ATTACH_MAX: Duration = Duration::from_secs(10);
const DETACH_MAX: Duration = Duration::from_secs(5);

/// strace at work. Dropped, it lets go.
pub struct Strace(Child);

impl Strace {
    /// Whether strace is there; else, why not.
    pub fn is_there() -> Result<(), String> {
        let status = Command::new("strace").arg("-V").stdout(Stdio::null()).stderr(Stdio::null()).status();
        if status.is_ok_and(|status| status.success()) { Ok(()) } else { Err("strace is not there: install it".to_owned()) }
    }

    /// [`Strace::calls`] of the syncs.
    pub fn syncs(pid: u32, injection: &str) -> Strace {
        Strace::calls(pid, "fdatasync,fsync", injection)
    }

    /// Does to these calls of `pid` what `injection` says, in strace's words: `signal=KILL:when=3`, say. Counts for each thread by itself.
    /// Returns once every thread is attached, or the process has ended.
    pub fn calls(pid: u32, calls: &str, injection: &str) -> Strace {
        let child = Command::new("strace")
            .args(["-f", "-qq", "-o", "/dev/null", "-e", &format!("trace={calls}")])
            .args(["-e", &format!("inject={calls}:{injection}"), "-p", &pid.to_string()])
            .stdin(Stdio::null())
            .spawn()
            .expect("strace starts");
        let strace = Strace(child);
        let deadline = Instant::now() + ATTACH_MAX;
        let own = format!("TracerPid:\t{}", strace.0.id());
        // Every thread, or one could sync unseen.
        let is_attached = || {
            let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
            tasks.map(|task| std::fs::read_to_string(task.path().join("status")).unwrap_or_default()).all(|status| status.contains(&own))
        };
        // A call in the background may have ended the process already.
        let has_ended = || std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| status.contains("State:\tZ"));
        while !is_attached() && !has_ended() {
            assert!(Instant::now() < deadline, "strace does not attach to {pid} (that takes root)");
            std::thread::sleep(Duration::from_millis(5));
        }
        strace
    }
}

impl Drop for Strace {
    fn drop(&mut self) {
        // Asked to end, it leaves the threads as it found them.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let deadline = Instant::now() + DETACH_MAX;
        while matches!(self.0.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        // It may wait for ever for a thread that began when its process was killed.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
