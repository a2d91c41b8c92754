//! The commands of Python plans. `launchers/python_install.py` has the operations.

pub(super) use crate::shell::or_else;
use crate::{BuildStep, StepOperation, shell};

pub(super) const ENVIRONMENT: &str = ".whisp-venv";
/// Where release 0.3.0 looks for packages. In a new build, it links to those of the environment.
pub(super) const LEGACY_PACKAGES: &str = ".whisp-packages";

/// `arguments` start with the operation, and are quoted.
pub(super) fn installer(arguments: &str) -> String {
    format!("python $WHISP_LAUNCHERS/python_install.py {}", arguments.trim_end())
}

/// `command`, whose failure only prints `warning`.
pub(super) fn or_warn(command: &str, warning: &str) -> String {
    or_else(command, &shell::warn(warning))
}

/// Writes a requirements file that commands find as `$VIRTUAL_ENV/NAME`.
pub(super) fn write_list(name: &str, lines: &[String], reason: impl Into<String>) -> BuildStep {
    let text = lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
    BuildStep::new(StepOperation::Write { path: format!("{ENVIRONMENT}/{name}"), text, executable: false }, reason)
}

pub(super) fn quote_all(words: &[String]) -> String {
    words.iter().map(|word| shell::quote(word)).collect::<Vec<_>>().join(" ")
}
