//! Real database servers for tests: `PostgreSQL` and MySQL, each on a loopback port and in a folder of its own.
//!
//! Always: a server ends with its test. Programs come from PATH, from where Debian keeps `PostgreSQL`, or from the folder that `CONCLAVE_TEST_MYSQL` names.

use std::fs::File;
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

/// How long a server may take to start.
const START_MAX: Duration = Duration::from_secs(60);
/// The user `nobody`: `PostgreSQL` does not run as root.
const NOBODY: u32 = 65_534;

/// Which server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Database {
    /// With the user `postgres`.
    Postgresql,
    /// 8.0.21 or newer; not MariaDB.
    Mysql,
}

/// A server that runs.
pub struct DatabaseServer {
    database: Database,
    programs: PathBuf,
    folder: TempDir,
    /// Where it listens.
    pub port: u16,
    child: Child,
}

impl Database {
    fn program(self) -> &'static str {
        match self {
            Database::Postgresql => "postgres",
            Database::Mysql => "mysqld",
        }
    }

    /// Starts a server and runs these statements, one a line, as its administrator. `certificate`: with its key, both in PEM; without one, MySQL makes its own and
    /// `PostgreSQL` has no TLS. `None`: it is not installed, and the test is skipped.
    pub fn start(self, statements: &[&str], certificate: Option<[&str; 2]>) -> Option<DatabaseServer> {
        let programs = self.programs()?;
        let folder = tempfile::tempdir().expect("a folder");
        let port = reserve_port().expect("a port");
        for (name, text) in ["certificate.pem", "key.pem"].iter().zip(certificate.into_iter().flatten()) {
            std::fs::write(folder.path().join(name), text).expect("it is written");
        }
        std::fs::write(folder.path().join("setup.sql"), statements.join("\n") + "\n").expect("it is written");
        let key = folder.path().join("key.pem");
        if key.exists() {
            std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("it is ours");
        }
        if geteuid().is_root() {
            let files = std::fs::read_dir(folder.path()).expect("it is there").flatten().map(|file| file.path());
            for path in files.chain([folder.path().to_owned()]) {
                std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).expect("root may do so");
            }
        }
        self.initialize(&programs, folder.path());
        let child = self.run(&programs, folder.path(), port);
        Some(DatabaseServer { database: self, programs, folder, port, child })
    }

    /// The folder of its programs.
    fn programs(self) -> Option<PathBuf> {
        let variable = |name| std::env::var_os(name).unwrap_or_default();
        let (named, path) = (variable("CONCLAVE_TEST_MYSQL"), variable("PATH"));
        let debian = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|version| version.path().join("bin"));
        let folders = std::env::split_paths(&named).chain(std::env::split_paths(&path)).chain(debian);
        let found = folders.map(|folder| folder.join(self.program())).find_map(|program| program.canonicalize().ok());
        let needs = variable("CONCLAVE_TEST_NEEDS");
        if let Some(program) = found.filter(|_| needs != "none") {
            return program.parent().map(Path::to_owned);
        }
        let text = match self {
            Database::Postgresql => "`postgres` is missing: apt-get install postgresql",
            Database::Mysql => "`mysqld` (MySQL, not MariaDB) is missing: install micromamba, then run eval \"$(.ci/clients)\"",
        };
        let is_optional = self == Database::Mysql && variable("CONCLAVE_TEST_MYSQL") == "none";
        assert!(needs != "required" || is_optional, "{text}");
        // Past the capture of what a passing test prints.
        let _ = std::io::stderr().write_all(format!("\nSKIPPED: {text}\n\n").as_bytes());
        None
    }

    fn command(self, programs: &Path, folder: &Path, program: &str) -> Command {
        let log = File::options().append(true).create(true).open(folder.join("log")).expect("a log");
        let mut command = Command::new(programs.join(program));
        command.current_dir(folder).stdin(Stdio::null()).stdout(log.try_clone().expect("a log")).stderr(log);
        match (geteuid().is_root(), self) {
            (true, Database::Postgresql) => drop(command.uid(NOBODY).gid(NOBODY)),
            // Its programs may be where only root can read.
            (true, Database::Mysql) => drop(command.args(["--no-defaults", "--user=root"])),
            (false, Database::Mysql) => drop(command.arg("--no-defaults")),
            (false, Database::Postgresql) => {}
        }
        command
    }

    fn initialize(self, programs: &Path, folder: &Path) {
        let run = |command: &mut Command| {
            let status = command.status().expect("it runs");
            assert!(status.success(), "{self:?}: {status}: {}", std::fs::read_to_string(folder.join("log")).unwrap_or_default());
        };
        match self {
            Database::Postgresql => {
                run(self
                    .command(programs, folder, "initdb")
                    .args(["-D", "data", "-U", "postgres", "--auth=scram-sha-256", "--no-sync"])
                    .args(
                        // It asks for a password, which nobody uses.
                        ["--pwfile=setup.sql", "--encoding=UTF8", "--locale=C"],
                    ));
                let setup = File::open(folder.join("setup.sql")).expect("it is there");
                run(self.command(programs, folder, "postgres").args(["--single", "-D", "data", "postgres"]).stdin(setup));
            }
            Database::Mysql => {
                let path = |option: &str, name: &str| format!("{option}={}", folder.join(name).display());
                let paths = [path("--datadir", "data"), path("--init-file", "setup.sql")];
                run(self.command(programs, folder, "mysqld").arg("--initialize-insecure").args(paths));
            }
        }
    }

    /// Starts the server, and waits until it accepts connections.
    fn run(self, programs: &Path, folder: &Path, port: u16) -> Child {
        let log = folder.join("log");
        let _ = std::fs::remove_file(&log);
        let has_certificate = folder.join("certificate.pem").exists();
        let mut command = self.command(programs, folder, self.program());
        match self {
            Database::Postgresql => {
                command.args(["-D", "data", "-k", "", "-h", "127.0.0.1", "-F", "-p"]).arg(port.to_string());
                if has_certificate {
                    command.args(["-l", "-c", "ssl_cert_file=../certificate.pem", "-c", "ssl_key_file=../key.pem"]);
                }
            }
            Database::Mysql => {
                let path = |option: &str, name: &str| format!("{option}={}", folder.join(name).display());
                command.args(["--bind-address=127.0.0.1", "--mysqlx=0", "--skip-log-bin", "--innodb-flush-log-at-trx-commit=2"]);
                command.args([format!("--port={port}"), path("--datadir", "data"), path("--socket", "socket"), path("--pid-file", "pid")]);
                if has_certificate {
                    command.args([path("--ssl-cert", "certificate.pem"), path("--ssl-key", "key.pem")]);
                }
            }
        }
        let (mut child, begin) = (command.spawn().expect("it starts"), Instant::now());
        loop {
            let said = std::fs::read_to_string(&log).unwrap_or_default();
            if said.contains("ready to accept connections") || said.contains("ready for connections") {
                return child;
            }
            let ended = child.try_wait().expect("it is ours");
            assert!(ended.is_none() && begin.elapsed() < START_MAX, "{self:?} does not start ({ended:?}): {said}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl DatabaseServer {
    /// The certificate authority that MySQL has made for itself, in PEM.
    pub fn own_authority(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("data/ca.pem")).expect("MySQL makes one")
    }

    /// Ends the server as a crash does, and starts it again.
    pub fn restart(&mut self) {
        self.crash();
        self.child = self.database.run(&self.programs, self.folder.path(), self.port);
    }

    fn crash(&mut self) {
        // Of PostgreSQL's processes the first ends the others, by this signal at once.
        let signal = if self.database == Database::Postgresql { Signal::QUIT } else { Signal::KILL };
        let _ = kill_process(Pid::from_child(&self.child), signal);
        let _ = self.child.wait();
    }
}

impl Drop for DatabaseServer {
    fn drop(&mut self) {
        self.crash();
    }
}

/// A free port. A connection in TIME-WAIT keeps the system from giving it to another test while the server is set up.
fn reserve_port() -> std::io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let _client = TcpStream::connect(listener.local_addr()?)?;
    drop(listener.accept()?);
    Ok(listener.local_addr()?.port())
}
