//! `whisp doctor` finds each fault that a test causes. Faults of the machine are made in private namespaces.

mod backend;
mod host;
mod nodes;

use std::{path::Path, process::Command};

use serde_json::Value;

use crate::cli::{command, node::WHISP, told};

/// The flags for checks that do not concern the back end.
const QUICK: &str = "--backend simulated --api-addr 127.0.0.1:0";

/// `whisp doctor` with `flags`, which are separated by spaces.
fn doctor(data_dir: impl AsRef<Path>, flags: &str) -> Command {
    doctor_through(&[], data_dir, flags)
}

/// Like [`doctor`], started by the program and arguments in `wrapper`.
fn doctor_through(wrapper: &[&str], data_dir: impl AsRef<Path>, flags: &str) -> Command {
    let words = [wrapper, &[WHISP, "doctor"]].concat();
    let mut command = command(words[0]);
    command.args(&words[1..]).arg("--data-dir").arg(data_dir.as_ref()).args(flags.split_whitespace());
    command
}

/// The JSON output of one run.
struct Findings(Value);

impl Findings {
    /// Runs `doctor`, and checks that its exit code and counts agree with its findings.
    #[track_caller]
    fn of(mut doctor: Command) -> Self {
        let (code, output, error) = told(&doctor.arg("--json").output().unwrap());
        let findings = Self(serde_json::from_str(&output).unwrap_or_else(|_| panic!("{code}: {output}{error}")));
        let count = |status: &str| findings.all().filter(|finding| finding["status"] == status).count();
        assert_eq!(findings.0["errors"], count("error"), "{output}");
        assert_eq!(findings.0["warnings"], count("warning"), "{output}");
        assert_eq!(code, i32::from(count("error") > 0), "{output}{error}");
        findings
    }

    fn all(&self) -> impl Iterator<Item = &Value> {
        self.0["findings"].as_array().unwrap().iter()
    }

    /// Asserts that `check` has a finding with `status` whose message and fix together contain all `parts`.
    #[track_caller]
    fn has(&self, status: &str, check: &str, parts: &[&str]) -> &Self {
        let matches = |finding: &Value| {
            let text = ["message", "fix"].map(|key| finding[key].as_str().unwrap_or_default()).join("\n");
            finding["status"] == status && finding["check"] == check && parts.iter().all(|part| text.contains(part))
        };
        assert!(self.all().any(matches), "no {status} of {check} with {parts:?} in {:#}", self.0);
        self
    }

    #[track_caller]
    fn has_no_error(&self) -> &Self {
        assert_eq!(self.0["errors"], 0, "{:#}", self.0);
        self
    }
}

/// Runs a shell script and returns its output.
#[track_caller]
fn shell(script: &str) -> String {
    let (code, output, error) = told(&Command::new("sh").args(["-ec", script]).output().unwrap());
    assert_eq!(code, 0, "{script}: {error}");
    output
}

#[test]
fn an_invalid_configuration_is_an_error() {
    let files = tempfile::tempdir().unwrap();
    let (data_dir, file) = (files.path().join("data"), files.path().join("whisp.toml"));
    for (text, problem) in [
        ("[containers]\nmemory = 512", "the unit is missing"),
        ("[containers]\nruntimes_manifest = '/nonexistent/runtimes.json'", "/nonexistent/runtimes.json"),
        ("[cluster]\njoin = ['localhost:1']", "cluster.token"),
    ] {
        std::fs::write(&file, text).unwrap();
        let mut doctor = doctor(&data_dir, QUICK);
        doctor.env("WHISP_CONFIG", &file);
        Findings::of(doctor).has("error", "configuration", &[problem]);
    }
    let mut doctor = doctor(&data_dir, QUICK);
    doctor.env("WHISP_LOG", "node=loudly");
    Findings::of(doctor).has("error", "configuration", &["WHISP_LOG"]);
}

#[test]
fn text_shows_each_problem_with_its_fix() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (code, text, error) = told(&doctor(file.path(), QUICK).output().unwrap());
    let problem = format!(
        "\nERROR    data directory   {} is not a directory\n                          fix: choose another --data-dir",
        file.path().display()
    );
    assert!(text.contains("\nok       configuration    valid\n") && text.contains(&problem), "{text}");
    assert!(text.lines().last().unwrap().starts_with("1 error, "), "{text}");
    assert_eq!((code, error.as_str()), (1, "whisp: a node with these settings would not start or run actions"));
}
