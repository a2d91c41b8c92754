//! A line of `livelogs` or `logsearch`, and the ways to print it.

use whisp_public_api::bodies::logs::LogLine;

use crate::{DEFAULT_NAMESPACE, Error, Route, commands::activation::time, oldest_host, output};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Text,
    /// Text for a person even without a terminal, so it does not repeat an exception.
    Development,
    /// Only what the action or app wrote.
    Stripped,
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Source {
    Activations,
    Apps,
}

/// Which lines of the key's namespace to read.
#[derive(Debug, Clone, Default)]
pub(super) struct Selection {
    /// `[package/]name`.
    pub name: Option<String>,
    pub source: Option<Source>,
    pub process: Option<String>,
    pub task: Option<String>,
}

impl Selection {
    pub fn route(&self, resource: &str) -> Route {
        let route = Route::new(["namespaces", DEFAULT_NAMESPACE, resource]);
        let route = self.name.iter().fold(route, |route, name| route.query("name", name));
        let route = self.process.iter().fold(route, |route, process| route.query("process", process));
        let route = self.task.iter().fold(route, |route, task| route.query("task", task));
        match self.source {
            Some(Source::Activations) => route.query("source", "activations"),
            Some(Source::Apps) => route.query("source", "apps"),
            None => route,
        }
    }
}

pub(super) fn unix_ms(line: &LogLine) -> u64 {
    let unix_ms = line.time.parse::<jiff::Timestamp>().map_or(0, |time| time.as_millisecond());
    unix_ms.try_into().unwrap_or(0)
}

pub(super) fn local_time(line: &LogLine) -> String {
    time::local(unix_ms(line))
}

/// Prints `line` on one line. As text, that begins with its time and its origin.
pub(super) fn print(line: &LogLine, format: Format) -> Result<(), Error> {
    let text = output::stdout_log_text(&line.text).replace('\n', "\\n");
    match format {
        Format::Json => output::line(&super::one_line(&serde_json::to_string(line).expect("all keys are strings"))),
        _ if line.is_note() => {
            output::warning(format_args!("{}: {}", line.name, line.text));
            Ok(())
        }
        Format::Stripped => output::line(&text),
        Format::Text | Format::Development => {
            let origin = line.activation_id.as_deref().or(line.node.as_deref()).unwrap_or_default();
            let process = line.process.as_ref().map_or_else(String::new, |process| format!("[{process}]"));
            let prefix = format!("{} {}{process} {origin} |", local_time(line), line.name);
            output::line(&format!("{} {text}", output::bold(&prefix)))
        }
    }
}

/// Explains the 404 of a host that lacks the routes.
pub(super) fn explain(error: Error, what: &str) -> Error {
    if error.is_not_found() {
        return Error::Failed(format!("This host cannot {what}; {}", oldest_host::needed_for("that")));
    }
    error.context(format!("Unable to {what}"))
}
