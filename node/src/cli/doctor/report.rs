//! Findings, and their output as text or JSON.

use std::io::Write;

use serde::Serialize;
use serde_json::json;

use crate::cli::CliError;

/// Collects findings. Text is printed as they arrive, because some checks take a while; JSON is printed at the end.
pub(super) struct Report {
    json: bool,
    findings: Vec<Finding>,
}

#[derive(Serialize)]
struct Finding {
    check: &'static str,
    status: Status,
    message: String,
    /// `None` if there is no problem, or if `message` comes from the node and includes the remedy.
    fix: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Ok,
    Warning,
    /// A node would not start, would not run actions or refuses requests.
    Error,
}

impl Report {
    pub fn new(json: bool) -> Self {
        Self { json, findings: Vec::new() }
    }

    pub fn ok(&mut self, check: &'static str, message: impl Into<String>) {
        self.add(Finding { check, status: Status::Ok, message: message.into(), fix: None });
    }

    pub fn warning(&mut self, check: &'static str, problem: impl Into<String>, fix: impl Into<String>) {
        self.add(Finding { check, status: Status::Warning, message: problem.into(), fix: Some(fix.into()) });
    }

    pub fn error(&mut self, check: &'static str, problem: impl Into<String>, fix: impl Into<String>) {
        self.add(Finding { check, status: Status::Error, message: problem.into(), fix: Some(fix.into()) });
    }

    /// Adds a warning that names its own remedy. A running node and the temporary back end often have the same one,
    /// which is shown once.
    pub fn relay(&mut self, check: &'static str, warning: String) {
        if self.findings.iter().all(|finding| finding.message != warning) {
            self.add(Finding { check, status: Status::Warning, message: warning, fix: None });
        }
    }

    /// Prints the summary, or the JSON document.
    ///
    /// # Errors
    /// If any finding is an error.
    pub fn finish(self) -> Result<(), CliError> {
        let count = |status| self.findings.iter().filter(|finding| finding.status == status).count();
        let (errors, warnings) = (count(Status::Error), count(Status::Warning));
        if self.json {
            print(&format!("{:#}", json!({ "errors": errors, "warnings": warnings, "findings": self.findings })));
        } else {
            print(&format!("\n{}, {}", counted(errors, "error"), counted(warnings, "warning")));
        }
        let is_running = self.findings.iter().any(|it| it.status == Status::Error && it.check == super::running::CHECK);
        match errors {
            0 => Ok(()),
            _ if is_running => Err(CliError::Refused("the running node cannot serve all requests".to_owned())),
            _ => Err(CliError::Refused("a node with these settings would not start or run actions".to_owned())),
        }
    }

    fn add(&mut self, finding: Finding) {
        if !self.json {
            print(&finding.render());
        }
        self.findings.push(finding);
    }
}

impl Finding {
    fn render(&self) -> String {
        let status = match self.status {
            Status::Ok => "ok",
            Status::Warning => "WARNING",
            Status::Error => "ERROR",
        };
        let label = format!("{status:<8} {:<16} ", self.check);
        let fix = self.fix.as_ref().map(|fix| format!("fix: {fix}"));
        let lines: Vec<&str> = self.message.lines().chain(fix.as_deref()).collect();
        format!("{label}{}", lines.join(&format!("\n{}", " ".repeat(label.len()))))
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn print(text: &str) {
    // A closed pipe must not prevent the clean-up, and the exit code still tells the outcome.
    let _ = writeln!(std::io::stdout(), "{text}");
}
