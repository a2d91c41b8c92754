//! `./dev dist`, and its tarball and Debian package in a fresh Debian root.

pub mod debian;
pub(crate) mod restart;
mod slow;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use cluster_tests::{node::program, servers};
use tempfile::TempDir;

/// Checks that a node installs apps' dependencies. `run` runs a shell command beside it, and returns the output.
#[track_caller]
pub fn assert_builds_apps(key: &str, run: impl FnOnce(&str) -> String) {
    let script = include_str!("packages/build-apps.sh");
    let command = format!("sh -s -- --apihost http://127.0.0.1:3233 --auth {key} <<'SCRIPT'\n{script}SCRIPT\n");
    assert_eq!(run(&command), "from npm\nfrom pip");
}

/// A path in the repository.
pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// A directory with the output of `./dev dist` for the program under test, or with a copy of `WHISP_TEST_PACKAGES`.
pub fn dist() -> TempDir {
    let out = tempfile::tempdir().unwrap();
    if let Some(packages) = std::env::var_os("WHISP_TEST_PACKAGES") {
        output(Command::new("cp").arg("-rT").arg(repository("").join(packages)).arg(out.path()));
        return out;
    }
    let binary = program();
    output(Command::new(repository("dev")).args(["dist", "--binary"]).arg(binary).arg("--out").arg(out.path()));
    out
}

/// The archive of a minimal Debian system with an offline package source. `None` if the test is skipped.
pub fn debian_root() -> Option<PathBuf> {
    if !whisp_testkit::host::require_privileges() {
        return None;
    }
    Some(servers::installed("debian-root")?.join("root.tar"))
}

/// The standard output of a command that must succeed.
#[track_caller]
pub fn output(command: &mut Command) -> String {
    String::from_utf8_lossy(&servers::run(command, b"")).trim_end().to_owned()
}

/// The standard error of a command that must fail.
#[track_caller]
pub fn failure(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{command:?} succeeded");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The first `sh` block below `heading` in a page of the documentation.
#[track_caller]
pub fn documented(page: &str, heading: &str) -> String {
    documented_block(page, heading, "sh")
}

#[track_caller]
pub fn documented_block(page: &str, heading: &str, language: &str) -> String {
    let text = std::fs::read_to_string(repository("docs").join(page)).unwrap();
    let (_, section) = text.split_once(&format!("# {heading}\n")).expect("the page has this heading");
    section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0.to_owned()
}

#[test]
fn dist_rejects_bad_arguments_in_one_line() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("file"), "").unwrap();
    let missing = format!("{}/missing is not an executable file", directory.path().canonicalize().unwrap().display());
    for (arguments, expected) in [
        (&["--binary", "missing"][..], missing.as_str()),
        (&["--binary=/bin/true", "--out=out"], "/bin/true is not a whisp binary"),
        (&["--binary=/bin/true", "--out=file"], "file is not a directory"),
        (&["--binary"], "--binary needs a value"),
        (&["--binray", "x"], "not '--binray'"),
    ] {
        let error = failure(Command::new(repository("dev")).arg("dist").args(arguments).current_dir(&directory));
        assert!(error.contains(expected) && error.lines().count() == 1, "{arguments:?}: {error}");
    }
    assert!(!directory.path().join("out").exists());
}
