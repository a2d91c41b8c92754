//! Runs a command of `./dev` with `inputs/dev-script/stand-ins.sh`, in a cache of its own.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Output},
};

use tempfile::TempDir;

use crate::packages::repository;

pub struct FakeHost {
    directory: TempDir,
}

impl FakeHost {
    pub fn new() -> Self {
        let host = Self { directory: tempfile::tempdir().unwrap() };
        host.install_program("cargo", "");
        host.install_rust("1.999.0");
        host.install_program("node", "echo v22.0.0");
        host
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    pub fn install_rust(&self, version: &str) {
        self.install_program("rustc", &format!("echo rustc {version}"));
    }

    pub fn install_program(&self, name: &str, script: &str) {
        write_script(&self.path().join("bin").join(name), script);
    }

    /// `./dev COMMAND_LINE`, after the shell code `setup`, which may replace further functions.
    pub fn command(&self, setup: &str, command_line: &str) -> Command {
        let (name, arguments) = command_line.split_once(' ').unwrap_or((command_line, ""));
        let script = format!(
            "source ./dev help >/dev/null
            source .ci/dev/commands/{name}.sh
            source cluster-tests/inputs/dev-script/stand-ins.sh
            {setup}
            main {arguments}"
        );
        let mut bash = Command::new("bash");
        bash.args(["-c", &script]).current_dir(repository("")).env_clear();
        bash.env("PATH", format!("{}/bin:/usr/bin:/bin", self.path().display()));
        bash.env("HOME", self.path()).env("WHISP_CACHE", self.path());
        bash.env("CARGO_TARGET_DIR", self.path().join("build"));
        bash
    }

    pub fn run(&self, setup: &str, command_line: &str) -> Outcome {
        let _ = fs::remove_file(self.path().join("calls"));
        let Output { status, stderr, .. } = self.command(setup, command_line).output().unwrap();
        Outcome { code: status.code(), stderr: String::from_utf8_lossy(&stderr).into_owned(), calls: self.calls() }
    }

    pub fn calls(&self) -> Vec<String> {
        fs::read_to_string(self.path().join("calls")).unwrap_or_default().lines().map(String::from).collect()
    }
}

#[derive(Debug)]
pub struct Outcome {
    code: Option<i32>,
    pub stderr: String,
    pub calls: Vec<String>,
}

impl Outcome {
    #[track_caller]
    pub fn exits_with(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{self:#?}");
        self
    }

    #[track_caller]
    pub fn says(self, text: &str) -> Self {
        assert!(self.stderr.contains(text), "{text:?} is not in:\n{}", self.stderr);
        self
    }

    /// The calls that start with `prefix`, sorted.
    pub fn calls_of(&self, prefix: &str) -> Vec<&str> {
        let mut calls: Vec<_> = self.calls.iter().map(String::as_str).filter(|call| call.starts_with(prefix)).collect();
        calls.sort_unstable();
        calls
    }
}

pub fn write_script(path: &Path, script: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}
