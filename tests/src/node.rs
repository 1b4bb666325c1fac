//! One node: a `conclave server` process, its folder, its ports and its trace.

use std::ffi::OsString;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};

use crate::conclave;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a shell may take to come to the first line of its script.
const START_MAX: Duration = Duration::from_secs(10);
/// A node that stops in order writes its table first, which takes a while on a busy disk.
const STOP_MAX: Duration = Duration::from_secs(120);
/// Lines of a trace that are printed when a test fails.
const TAIL_LINES: usize = 60;
/// How long a line of the trace is waited for.
const TRACE_MAX: Duration = Duration::from_secs(120);

/// One node of a [`crate::Cluster`], running or not. Dropped, it is killed.
pub struct Node {
    /// `n1`, `n2`, …
    pub id: String,
    /// Holds its configuration, data and trace.
    pub folder: PathBuf,
    /// Its clients' port, on 127.0.0.1 unless it has a network of its own.
    pub api_port: u16,
    /// Its peers' port, likewise.
    pub cluster_port: u16,
    /// Where it keeps its log and table.
    pub data_dir: PathBuf,
    /// A program in place of the one under test: an older release.
    pub program: Option<PathBuf>,
    /// Variables of its environment.
    pub environment: Vec<(&'static str, &'static str)>,
    /// More arguments of `conclave server`.
    pub arguments: Vec<OsString>,
    pub(crate) tls: bool,
    /// How many files its process may have open; `None`: as many as the test's.
    pub(crate) files_max: Option<u32>,
    pub(crate) hosts: Hosts,
    child: Option<Child>,
}

/// Where a node is.
pub(crate) struct Hosts {
    pub(crate) api: Ipv4Addr,
    pub(crate) cluster: Ipv4Addr,
    /// The network namespace that it runs in; `None`: the test's own.
    pub(crate) namespace: Option<String>,
}

impl Default for Hosts {
    fn default() -> Hosts {
        Hosts { api: Ipv4Addr::LOCALHOST, cluster: Ipv4Addr::LOCALHOST, namespace: None }
    }
}

impl Node {
    pub(crate) fn new(id: String, folder: PathBuf, ports: [u16; 2], tls: bool, hosts: Hosts) -> Node {
        let data_dir = folder.join("data");
        let (program, environment, arguments) = (None, Vec::new(), Vec::new());
        Node {
            id,
            folder,
            api_port: ports[0],
            cluster_port: ports[1],
            data_dir,
            program,
            environment,
            arguments,
            tls,
            files_max: None,
            hosts,
            child: None,
        }
    }

    /// The URL for clients.
    pub fn api_address(&self) -> String {
        format!("{}://{}:{}", if self.tls { "https" } else { "http" }, self.hosts.api, self.api_port)
    }

    /// The URL for peers.
    pub fn cluster_address(&self) -> String {
        format!("https://{}:{}", self.hosts.cluster, self.cluster_port)
    }

    /// Its configuration file.
    pub fn config_file(&self) -> PathBuf {
        self.folder.join("node.hcl")
    }

    /// Where it finds its join token, in a cluster whose nodes make their certificates themselves.
    pub fn join_token_file(&self) -> PathBuf {
        self.folder.join("join-token")
    }

    /// Puts a join token there, for its owner only.
    ///
    /// # Panics
    /// When the file cannot be written.
    pub fn give_join_token(&self, token: &str) {
        let file = self.join_token_file();
        std::fs::write(&file, format!("{token}\n")).expect("the node's folder is there");
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("it was just written");
    }

    /// Its stderr, of all its runs.
    pub fn trace_file(&self) -> PathBuf {
        self.folder.join("trace.log")
    }

    /// All of its trace.
    pub fn trace(&self) -> String {
        self.trace_after(0)
    }

    /// Its trace without the first `bytes`: what is new, to who looks often.
    pub fn trace_after(&self, bytes: u64) -> String {
        let mut new = Vec::new();
        if let Ok(mut file) = File::open(self.trace_file()) {
            file.seek(SeekFrom::Start(bytes))
                .and_then(|_| file.read_to_end(&mut new))
                .unwrap_or_else(|error| panic!("{}: {error}", self.id));
        }
        String::from_utf8_lossy(&new).into_owned()
    }

    /// Starts the process; panics when it runs already. Does not wait until it answers.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.id);
        let path = self.trace_file();
        let trace =
            OpenOptions::new().create(true).append(true).open(&path).unwrap_or_else(|error| panic!("open {}: {error}", path.display()));
        let mut runs: Vec<OsString> = Vec::new();
        if let Some(namespace) = &self.hosts.namespace {
            runs.extend(["ip", "netns", "exec", namespace].map(OsString::from));
        }
        if let Some(files) = self.files_max {
            runs.extend(["sh".into(), "-c".into(), format!("ulimit -n {files} && exec \"$0\" \"$@\"").into()]);
        }
        runs.push(self.program.as_deref().unwrap_or_else(|| conclave()).into());
        let mut command = std::process::Command::new(&runs[0]);
        command.args(&runs[1..]).envs(self.environment.iter().copied());
        command.arg("server").arg("-config").arg(self.config_file()).args(&self.arguments);
        // Should this test die without a word, the pipe closes and the node ends.
        command.arg("--stop-on-stdin-close").stdin(Stdio::piped());
        command.stdout(trace.try_clone().expect("a file can be shared")).stderr(trace);
        self.child = Some(command.spawn().unwrap_or_else(|error| panic!("start {}: {error}", self.id)));
    }

    /// Starts a process that stands still until [`Node::resume`], and only then becomes the node: strace, attached before, sees all that it does.
    pub fn start_stopped(&mut self) {
        let program = self.program.clone();
        let script = self.folder.join("stopped");
        let text = format!("#!/bin/sh\nkill -STOP $$\nexec '{}' \"$@\"\n", program.as_deref().unwrap_or_else(|| conclave()).display());
        std::fs::write(&script, text)
            .and_then(|()| std::fs::set_permissions(&script, Permissions::from_mode(0o700)))
            .expect("a script can be made");
        self.program = Some(script);
        self.start();
        self.program = program;
        let status = format!("/proc/{}/status", self.pid());
        let deadline = Instant::now() + START_MAX;
        while !std::fs::read_to_string(&status).unwrap_or_default().contains("(stopped)") {
            assert!(Instant::now() < deadline, "{} does not come to its first line", self.id);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Its process id; panics when it was not started.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap_or_else(|| panic!("{} does not run", self.id)).id()
    }

    /// Whether its process is there.
    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// `kill -9`, and waits for the process to be gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Stops it in order: all that it has applied is in its table on disk. Panics when it does not end with code 0. Blocks the thread.
    pub fn stop(&mut self) {
        self.terminate();
        let status = self.wait(STOP_MAX);
        assert_eq!(status.code(), Some(0), "{}: {}", self.id, self.tail());
    }

    /// SIGTERM. Does not wait.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// SIGSTOP: the process stands still, as under a hypervisor that gives it no time.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// SIGCONT: it goes on, and has noticed nothing.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// From now on the process may have so much of `resource` (its soft limit); `None`: as much as this process may.
    pub fn limit(&self, resource: Resource, most: Option<u64>) {
        let maximum = getrlimit(resource).maximum;
        let limit = Rlimit { current: most.or(maximum), maximum };
        prlimit(Some(self.process()), resource, limit).unwrap_or_else(|error| panic!("limit {resource:?} of {}: {error}", self.id));
    }

    fn process(&self) -> Pid {
        i32::try_from(self.pid()).ok().and_then(Pid::from_raw).expect("the system's process ids are above 0")
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.process(), signal).unwrap_or_else(|error| panic!("{signal:?} to {}: {error}", self.id));
    }

    /// Waits for the process to end by itself. Panics after `limit`. Blocks the thread.
    pub fn wait(&mut self, limit: Duration) -> ExitStatus {
        let mut child = self.child.take().unwrap_or_else(|| panic!("{} does not run", self.id));
        let deadline = Instant::now() + limit;
        loop {
            if let Ok(Some(status)) = child.try_wait() {
                return status;
            }
            if Instant::now() >= deadline {
                let _ = child.kill();
                let _ = child.wait();
                panic!("{} has not ended within {limit:?}", self.id);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sets the highest memory use that the system remembers (`VmHWM`) to what is in use now (proc(5), `clear_refs`). Without root it stays as it is.
    pub fn reset_memory_peak(&self) {
        let _ = std::fs::write(format!("/proc/{}/clear_refs", self.pid()), "5");
    }

    /// Waits until its trace has `words`. A thread of its own writes the trace, so a line may come after the answer that it is about.
    pub async fn await_trace(&self, words: &str) {
        self.await_trace_after(0, words, TRACE_MAX).await;
    }

    /// [`Node::await_trace`] for what follows the first `bytes`, and for at most `limit`.
    pub async fn await_trace_after(&self, bytes: u64, words: &str, limit: Duration) {
        let has_words = async || if self.trace_after(bytes).contains(words) { Ok(()) } else { Err(self.tail()) };
        crate::eventually(&format!("the trace of {} says {words:?}", self.id), limit, has_words).await;
    }

    /// The last lines of its trace.
    pub fn tail(&self) -> String {
        let trace = self.trace();
        let lines: Vec<&str> = trace.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    /// Moves its data elsewhere, before it is started.
    pub(crate) fn keep_data_in(&mut self, folder: &Path) {
        folder.clone_into(&mut self.data_dir);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
