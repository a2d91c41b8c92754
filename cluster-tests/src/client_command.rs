//! Runs the program as a client, with a private home and working directory.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::node::{NO_DOWNLOADS, TestNode};

/// A user of the command line. The home directory is also the working directory, and is removed on drop.
pub struct ClientCommand {
    program: PathBuf,
    home: TempDir,
    environment: Vec<(String, OsString)>,
}

/// A finished command.
#[derive(Debug, Clone)]
pub struct Finished {
    pub arguments: Vec<String>,
    /// -1 if a signal ended it.
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl ClientCommand {
    /// A user whose `.wskprops` has the address and the key of `node`.
    pub fn new(node: &TestNode) -> Self {
        Self::with_key(node, node.key())
    }

    /// Like [`Self::new`], with another `key`.
    pub fn with_key(node: &TestNode, key: &str) -> Self {
        let client = Self::unconfigured(node.program().to_owned());
        client.write(".wskprops", format!("APIHOST=http://{}\nAUTH={key}\n", node.address()));
        client
    }

    /// A user without `.wskprops`. Give every command a host, because the default port belongs to no test.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn unconfigured(program: PathBuf) -> Self {
        let home = tempfile::Builder::new().prefix("whisp-client-").tempdir().expect("a temporary directory");
        Self { program, home, environment: Vec::new() }
    }

    /// Sets an environment variable for all later commands.
    pub fn set_variable(&mut self, name: &str, value: impl Into<OsString>) {
        self.environment.push((name.to_owned(), value.into()));
    }

    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Writes a file below the home directory, with its parents, and returns its path.
    ///
    /// # Panics
    /// If that fails.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.home().join(name);
        fs::create_dir_all(path.parent().expect("a file has a parent")).expect("a directory can be created");
        fs::write(&path, contents).expect("a file can be written");
        path
    }

    /// `whisp ARGUMENTS`, not yet started. Of the test's environment it inherits only `PATH` and `TMPDIR`.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(arguments)
            .env_clear()
            .envs(["PATH", "TMPDIR"].into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))))
            .envs([NO_DOWNLOADS])
            .env("HOME", self.home())
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(self.home())
            .stdin(Stdio::null());
        command
    }

    /// Runs `whisp ARGUMENTS`, which may fail.
    ///
    /// # Panics
    /// If the program cannot be started.
    pub fn run(&self, arguments: &[&str]) -> Finished {
        let output = self.command(arguments).output().expect("the program can be started");
        Finished {
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Runs `whisp ARGUMENTS` and returns its stdout.
    ///
    /// # Panics
    /// If it fails.
    #[track_caller]
    pub fn ok(&self, arguments: &[&str]) -> String {
        let finished = self.run(arguments);
        assert_eq!(finished.code, 0, "{finished:#?}");
        finished.stdout
    }

    /// Runs `whisp ARGUMENTS --json` and parses its stdout.
    ///
    /// # Panics
    /// If it fails, or prints anything but one JSON value.
    #[track_caller]
    pub fn json(&self, arguments: &[&str]) -> Value {
        let stdout = self.ok(&[arguments, &["--json"]].concat());
        serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("whisp {arguments:?}: {error}: {stdout}"))
    }

    /// Runs `whisp ARGUMENTS` and returns its error message.
    ///
    /// # Panics
    /// Unless it exits with `code`, prints exactly one line on stderr and nothing on stdout.
    #[track_caller]
    pub fn fails(&self, code: i32, arguments: &[&str]) -> String {
        let finished = self.run(arguments);
        let shape = (finished.code, finished.stdout.as_str(), finished.stderr.lines().count());
        assert_eq!(shape, (code, "", 1), "{finished:#?}");
        finished.stderr.trim_end().to_owned()
    }
}
