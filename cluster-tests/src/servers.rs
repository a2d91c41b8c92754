//! Real servers for end-to-end tests, one module each, and what they share. `.ci/dev/prerequisites.txt` lists them.
//!
//! Every server can be stopped and started again on the same data and port. A constructor returns `None`, after
//! reporting a skip, if its server is not installed.

mod ca;
pub mod couchdb;
pub mod kafka;
pub mod mosquitto;
pub mod oidc;
pub mod pebble;
pub mod postgres;
pub mod redis;
pub mod rotel;
pub mod seaweedfs;

use std::{
    fmt::Display,
    fs::{self, File},
    io::{Seek, Write},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

pub use ca::{Identity, TestCa};
pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};
use tempfile::TempDir;
pub use whisp_testkit::free_address;

use crate::{proc, wait};

/// For a start or a stop. On overloaded cores, Kafka and CouchDB take about a minute.
const TIMEOUT: Duration = Duration::from_secs(180);

/// A server's directory, log and process. Dropping it kills the process and its descendants and removes the directory.
pub struct ServerProcess {
    name: &'static str,
    dir: TempDir,
    child: Option<Child>,
}

impl ServerProcess {
    /// An empty directory, without a process yet.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn new(name: &'static str) -> Self {
        let dir = tempfile::Builder::new().prefix(&format!("whisp-test-{name}-")).tempdir();
        Self { name, dir: dir.expect("a temporary directory"), child: None }
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a file into the directory and returns its path.
    ///
    /// # Panics
    /// If that fails.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.dir().join(name);
        fs::write(&path, contents).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        path
    }

    /// Starts `command` in the directory, with its output in a new log. The server must stay in the foreground.
    ///
    /// # Panics
    /// If it is running already or cannot be started.
    pub fn spawn(&mut self, command: &mut Command) {
        assert!(self.child.is_none(), "{} is running already", self.name);
        let log = File::create(self.log_file()).expect("a log file");
        command.current_dir(self.dir()).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a second descriptor")).stderr(log);
        // The server stays in the test's process group, which nextest signals on a timeout or Ctrl-C.
        self.child = Some(command.spawn().unwrap_or_else(|error| panic!("cannot start {}: {error}", self.name)));
    }

    /// Polls `probe` until it succeeds.
    ///
    /// # Panics
    /// If the server exits first, or after three minutes.
    #[track_caller]
    pub fn wait_until<T, R: Display>(&mut self, mut probe: impl FnMut() -> Result<T, R>) -> T {
        let (name, child) = (self.name, self.child.as_mut().expect("the server was started"));
        wait::eventually(TIMEOUT, &format!("{name} to be ready"), || {
            if let Ok(Some(status)) = child.try_wait() {
                panic!("{name} exited with {status}");
            }
            probe()
        })
    }

    /// Like [`Self::wait_until`], until `address` accepts a connection.
    #[track_caller]
    pub fn wait_for_port(&mut self, address: SocketAddr) {
        self.wait_until(|| TcpStream::connect(address));
    }

    /// Like [`Self::wait_until`], until the log of this start contains `text`.
    #[track_caller]
    pub fn wait_for_log(&mut self, text: &str) {
        let file = self.log_file();
        self.wait_until(|| {
            let found = fs::read(&file).is_ok_and(|log| String::from_utf8_lossy(&log).contains(text));
            if found { Ok(()) } else { Err(format!("its log lacks {text:?}")) }
        });
    }

    /// Sends `signal` and waits for the exit, then kills any descendants that remain.
    ///
    /// # Panics
    /// If it is not running or does not exit.
    #[track_caller]
    pub fn stop(&mut self, signal: Signal) {
        let descendants = proc::descendants(self.pid());
        let child = self.child.as_mut().expect("the server is running");
        kill_process(Pid::from_child(child), signal).expect("a child can be signalled");
        wait::until(TIMEOUT, &format!("{} to exit", self.name), || !matches!(child.try_wait(), Ok(None)));
        self.child = None;
        kill_all(&descendants);
        wait::until(TIMEOUT, "its descendants to exit", || !descendants.iter().any(proc::Process::is_alive));
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// # Panics
    /// If it is not running.
    pub fn pid(&self) -> i32 {
        self.child.as_ref().expect("the server is running").id().cast_signed()
    }

    /// The output since the last start.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_file()).unwrap_or_default()).into_owned()
    }

    fn log_file(&self) -> PathBuf {
        self.dir().join("server.log")
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("the log of {}:\n{}", self.name, lines[lines.len().saturating_sub(30)..].join("\n"));
        }
        if let Some(mut child) = self.child.take() {
            let descendants = proc::descendants(child.id().cast_signed());
            let _ = child.kill();
            let _ = child.wait();
            kill_all(&descendants);
        }
    }
}

fn kill_all(processes: &[proc::Process]) {
    for pid in processes.iter().filter(|process| process.is_alive()).filter_map(|process| Pid::from_raw(process.pid)) {
        let _ = kill_process(pid, Signal::KILL);
    }
}

/// The program `name` from `PATH` or `/usr/sbin`. Reports a skip if there is none.
#[track_caller]
pub fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
    let found = directories.map(|directory| directory.join(name)).find(|program| program.is_file());
    if found.is_none() {
        whisp_testkit::skip(format!("{name} is not installed"));
    }
    found
}

/// The directory that `install_server NAME` filled. Reports a skip if there is none.
#[track_caller]
pub fn installed(name: &str) -> Option<PathBuf> {
    let root = std::env::var_os("WHISP_TEST_SERVERS");
    let directory = root.map_or_else(|| whisp_testkit::cache::root().join("servers"), PathBuf::from).join(name);
    if !directory.is_dir() {
        whisp_testkit::skip(format!("{name} is not installed in {}; ./dev test installs it", directory.display()));
        return None;
    }
    Some(directory)
}

/// Runs a client with `input` on its standard input, and returns its standard output.
///
/// # Panics
/// If it fails.
#[track_caller]
pub fn run(command: &mut Command, input: &[u8]) -> Vec<u8> {
    // A file instead of a pipe, so that a large input cannot deadlock with the output.
    let mut stdin = tempfile::tempfile().expect("a temporary file");
    stdin.write_all(input).and_then(|()| stdin.rewind()).expect("the input can be written");
    let output = command.stdin(stdin).output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?} exited with {}:\n{stdout}{stderr}", output.status);
    output.stdout
}
