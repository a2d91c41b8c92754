//! The steps of a sequence, whose record has their activation IDs in place of logs.

use std::{thread, time::Duration};

use super::{
    record::{Activation, strip_prefix},
    time,
};
use crate::{
    Client, Error,
    commands::{logs, property::program},
    output,
};

/// A host responds before it has stored the steps' records, so those of a sequence this recent are waited for.
const RECENT_MS: u64 = 10_000;
const RETRIES: usize = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Ends the descent into nested sequences if a host's records form a cycle.
const MAX_DEPTH: usize = 50;

/// Lines for a terminal that name the step at which a sequence failed, followed by its logs. Any other activation has
/// none. `log_text` cleans a log line.
fn failure(client: &Client, activation: &Activation, log_text: fn(&str) -> String) -> Vec<String> {
    let (mut lines, mut innermost) = (Vec::new(), None::<Activation>);
    while lines.len() < MAX_DEPTH && program() != "wsk" {
        let sequence = innermost.as_ref().unwrap_or(activation);
        let Some(id) = sequence.steps().last().filter(|_| !sequence.response.success) else { break };
        let position = format!("step {} of {}", sequence.steps().len(), sequence.path());
        let (line, failed) = match fetch(client, sequence, id) {
            // The sequence failed by itself, for example because its next action is gone.
            Ok(step) if step.response.success => {
                (format!("{position} was the last to run, and succeeded: {} {id}", step.path()), None)
            }
            Ok(step) => (format!("{position} failed: {} {id}", step.path()), Some(step)),
            Err(error) => {
                (format!("{position} was the last to run, but its record {id} is unavailable: {error}"), None)
            }
        };
        lines.push(output::clean(&line).into_owned());
        let Some(step) = failed else { return lines };
        innermost = Some(step);
    }
    let written = innermost.iter().flat_map(|step| &step.logs).flat_map(|line| strip_prefix(line).split('\n'));
    lines.extend(written.map(|line| format!("  {}", log_text(line))));
    lines
}

/// Prints the cause of a failure, or [`failure`], on stderr, because scripts parse stdout.
pub(crate) fn report_failure(client: &Client, activation: &Activation) {
    if let Some(cause) = activation.error_cause().filter(|_| program() != "wsk") {
        output::stderr_line(&format!("cause: {}", output::clean(cause)));
    }
    for line in failure(client, activation, output::stderr_log_text) {
        output::stderr_line(&line);
    }
}

/// Prints every step with its logs.
pub(super) fn print_all(client: &Client, sequence: &Activation) -> Result<(), Error> {
    for id in sequence.steps() {
        match fetch(client, sequence, id) {
            Ok(step) => {
                logs::print(&step)?;
                print_failure(client, &step)?;
            }
            Err(error) if error.is_not_found() => output::line(&output::bold(&format!("{id} has no record")))?,
            Err(error) => return Err(error.context(format!("Unable to get activation '{id}'"))),
        }
    }
    Ok(())
}

/// Prints [`failure`] on stdout, below the heading of `activation`.
pub(crate) fn print_failure(client: &Client, activation: &Activation) -> Result<(), Error> {
    failure(client, activation, output::stdout_log_text).iter().try_for_each(|line| output::line(&format!("  {line}")))
}

fn fetch(client: &Client, sequence: &Activation, id: &str) -> Result<Activation, Error> {
    for _ in 0..RETRIES {
        match Activation::fetch(client, id) {
            Err(error) if error.is_not_found() && sequence.end > time::ago(RECENT_MS) => thread::sleep(RETRY_INTERVAL),
            outcome => return outcome,
        }
    }
    Activation::fetch(client, id)
}
