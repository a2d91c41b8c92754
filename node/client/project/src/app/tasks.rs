//! `whisp app run`, `attach`, `tasks` and `cancel`.

pub(crate) mod output;

use std::{
    io::{IsTerminal, stderr, stdin},
    process,
};

use protocol::ActivationId;
use serde::Deserialize;
use serde_json::json;
use whisp_client::{
    Route,
    commands::table::{cell, print_table, time_cell},
    oldest_host,
    output::{self as terminal, bold},
    platform,
    signals::{INTERRUPTED, on_stop},
};
use whisp_plan::shell::quote;
use whisp_public_api::bodies::{
    Received,
    activations::CancelledActivation,
    tasks::{AcceptedRun, TaskRequest, TaskState, TaskSummary},
};

use self::output::{Destination, Follower};
use super::{manage::Target, own_name};
use crate::{Error, bundle::processes::parse_duration, host::Host};

/// The exit codes of `timeout`: the time limit was reached, or the command has no code of its own to report.
const TIMED_OUT: u8 = 124;
/// The exit code of a shell.
const COMMAND_NOT_FOUND: u8 = 127;
const NO_RESULT: u8 = 125;

#[derive(clap::Args)]
pub struct Run {
    /// Print the task's ID and return at once
    #[arg(long)]
    detach: bool,
    /// Stop the command after this time, such as 90s or 6h [default: the app's time limit for tasks, or 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<u64>,
    /// Run a failed or lost command again, up to this many times
    #[arg(long, value_name = "N", default_value_t = 0)]
    retries: u32,
    #[command(flatten)]
    target: Target,
    /// A program with its arguments, or one argument that is a shell command
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

#[derive(clap::Args)]
pub struct Attach {
    #[command(flatten)]
    target: Target,
    /// The ID of the task, from `whisp app tasks`
    #[arg(value_parser = parse_id)]
    task: ActivationId,
}

#[derive(clap::Args)]
pub struct List {
    /// Only the tasks of this process: run, release or schedule.NAME
    #[arg(long)]
    process: Option<String>,
    /// Print at most this many, up to 200
    #[arg(short, long, value_name = "N", default_value_t = 30)]
    limit: usize,
    #[command(flatten)]
    target: Target,
}

#[derive(clap::Args)]
pub struct Cancel {
    #[command(flatten)]
    target: Target,
    /// The ID of a task, from `whisp app tasks`
    #[arg(value_parser = parse_id)]
    task: ActivationId,
}

impl Run {
    pub(super) fn run(self) -> Result<(), Error> {
        let (host, name, _) = self.target.open()?;
        refuse_input("nothing was started")?;
        let id = self.submit(&host, &name)?;
        let is_json = self.target.connection.json;
        if stderr().is_terminal() {
            let hint = if self.detach { format!("; {}", next_steps(&name, id)) } else { String::new() };
            terminal::stderr_line(&format!("started task {id}{hint}"));
        }
        if self.detach {
            return Ok(if is_json { terminal::json(&json!({ "id": id })) } else { terminal::line(&id.to_string()) }?);
        }
        let streams = if self.retries > 0 { Destination::LastAttempt } else { Destination::Streams };
        follow(&host, &name, id, if is_json { Destination::Log } else { streams })?;
        // The other end of a pipe may have been slow.
        refuse_input("the task has run without it")
    }

    fn submit(&self, host: &Host, name: &str) -> Result<ActivationId, Error> {
        let command = shell_command(&self.command);
        let body = TaskRequest { app: name.to_owned(), command, timeout_ms: self.timeout, retries: self.retries };
        let route = route(host).query("interactive", !self.detach);
        let reply = host.client.post(&route, &body).map_err(|error| match error {
            whisp_client::Error::Unreachable(_) => {
                error.context(format_args!("the task may have started, so check `whisp app tasks {}`", quote(name)))
            }
            error => request_error(host, error, "cannot start the task"),
        })?;
        Ok(reply.json::<AcceptedRun>()?.id)
    }
}

impl Attach {
    pub(super) fn run(self) -> Result<(), Error> {
        let (host, name) = locate(&self.target)?;
        check_task(&host, &name, self.task)?;
        let destination = if self.target.connection.json { Destination::Log } else { Destination::Streams };
        follow(&host, &name, self.task, destination)
    }
}

impl List {
    pub(super) fn run(self) -> Result<(), Error> {
        let (host, name) = locate(&self.target)?;
        let mut route = route(&host).query("app", &name).query("limit", self.limit);
        if let Some(process) = &self.process {
            route = route.query("process", process);
        }
        let listed = host.client.get_as::<Vec<Received<TaskSummary>>>(&route);
        let tasks = listed.map_err(|error| request_error(&host, error, "cannot list the tasks"))?;
        if tasks.is_empty() {
            // Tasks outlive their app, so only an empty list can mean a wrong name.
            self.target.open()?;
        }
        if self.target.connection.json {
            return Ok(terminal::json(&tasks)?);
        }
        if tasks.is_empty() {
            return Ok(terminal::line("There are no such tasks. Start one with `whisp app run NAME -- COMMAND`.")?);
        }
        let row = |task: &Received<TaskSummary>| {
            let start = (task.state != TaskState::Queued).then_some(task.start);
            vec![
                cell(&task.id),
                time_cell(start),
                cell(&task.process),
                cell(&task.state),
                cell(&task.exit_code),
                cell(&task.version),
                cell(&task.command),
            ]
        };
        print_table(&["ID", "STARTED", "PROCESS", "STATE", "EXIT", "VERSION", "COMMAND"], tasks.iter().map(row))?;
        if let Some(reason) = tasks.iter().find_map(|task| task.wait_reason.as_ref()) {
            terminal::warning(reason);
        }
        Ok(())
    }
}

impl Cancel {
    pub(super) fn run(self) -> Result<(), Error> {
        let (host, name) = locate(&self.target)?;
        let is_json = self.target.connection.json;
        check_task(&host, &name, self.task)?;
        let id = self.task.to_string();
        let route = Route::new(["namespaces", &host.namespace, "activations", &id, "cancel"]);
        let reply = host.client.post(&route, &json!({}));
        let reply: CancelledActivation =
            reply.map_err(|error| error.context(format_args!("cannot cancel task {id}")))?.json()?;
        if is_json {
            terminal::json(&json!({ "id": id, "confirmed": reply.confirmed }))?;
        } else if reply.confirmed {
            terminal::ok(format_args!("cancelled task {}", bold(&id)))?;
        } else {
            terminal::ok(format_args!("sent SIGTERM to task {}; it is killed after its grace period", bold(&id)))?;
        }
        Ok(())
    }
}

/// Prints the output of the task `id` and of its retries, and fails with the exit code of the last attempt. With
/// [`Destination::Log`], the output goes to stderr and the last attempt to stdout.
fn follow(host: &Host, name: &str, mut id: ActivationId, destination: Destination) -> Result<(), Error> {
    // The id of the first attempt also leads to the later ones.
    let hint = format!("task {id} continues unless it has ended; {}", next_steps(name, id));
    let on_signal = hint.clone();
    let detach = move || {
        terminal::warning(&on_signal);
        process::exit(INTERRUPTED)
    };
    on_stop(detach).map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")))?;
    let mut is_mixed = false;
    loop {
        let mut follower = Follower::new(&id.to_string(), destination);
        let task = follower.until_end(host).map_err(|error| {
            error.report();
            terminal::warning(&hint);
            whisp_client::Error::Reported(NO_RESULT)
        })?;
        let Some(next) = task.next_attempt else {
            if destination == Destination::Log {
                terminal::json(&host.client.get(&route(host).join(&id.to_string()))?)?;
            }
            if is_mixed {
                terminal::error(format_args!(
                    "the output begins with that of a failed attempt; `whisp app attach {} {id}` prints only the last one's",
                    quote(name)
                ));
            }
            return exit_like(&task, is_mixed || follower.is_inexact());
        };
        is_mixed |= follower.has_written();
        terminal::warning(format_args!("{} The task runs again as {next}.", task.error.as_deref().unwrap_or_default()));
        id = next;
    }
}

fn exit_like(task: &TaskSummary, is_inexact: bool) -> Result<(), Error> {
    let own_code = task.exit_code.and_then(|code| u8::try_from(code).ok()).filter(|code| *code != 0);
    let code = match task.state {
        TaskState::Succeeded if is_inexact => return Err(whisp_client::Error::Reported(NO_RESULT).into()),
        TaskState::Succeeded => return Ok(()),
        TaskState::TimedOut => TIMED_OUT,
        _ => own_code.unwrap_or(NO_RESULT),
    };
    terminal::error(format_args!("task {}: {}", task.id, task.error.as_deref().unwrap_or_default()));
    if code == COMMAND_NOT_FOUND {
        terminal::stderr_line("A compiled program needs its path, such as ./whisp-app; `whisp app get` shows it.");
    }
    Err(whisp_client::Error::Reported(code).into())
}

/// One argument is a command for the shell. Several are a program and its arguments, which the shell must not split.
pub(super) fn shell_command(words: &[String]) -> String {
    let quoted = words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ");
    match words {
        [command] => command.clone(),
        // The shell would take a quoted `NAME=VALUE` for a program.
        [first, ..] if first.contains('=') => format!("env {quoted}"),
        _ => quoted,
    }
}

/// Fails if input was sent to this command. Inherited input is the rest of the calling script or loop, and stays unread.
fn refuse_input(consequence: &str) -> Result<(), Error> {
    if stdin().is_terminal() || !platform::has_pending_input() || platform::is_input_inherited() {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "the input on stdin does not reach a task, so {consequence}; pass data as arguments or from a URL, or add \
         `</dev/null` if the input is not meant for the task"
    )))
}

/// Unlike [`Target::open`], this works for a deleted app.
fn locate(target: &Target) -> Result<(Host, String), Error> {
    let host = Host::open(&target.connection)?;
    let name = own_name(&host, &target.name)?;
    Ok((host, name))
}

fn check_task(host: &Host, name: &str, id: ActivationId) -> Result<(), Error> {
    match host.client.find(&route(host).join(&id.to_string()))? {
        Some(task) if TaskSummary::deserialize(&task).is_ok_and(|task| task.app == name) => Ok(()),
        _ => Err(Error::Failed(format!("app {name} has no task {id}; see `whisp app tasks {}`", quote(name)))),
    }
}

fn next_steps(name: &str, id: ActivationId) -> String {
    let name = quote(name);
    format!("follow it with `whisp app attach {name} {id}`, or stop it with `whisp app cancel {name} {id}`")
}

fn request_error(host: &Host, error: whisp_client::Error, context: &str) -> whisp_client::Error {
    if !error.api().is_some_and(whisp_client::host_messages::is_unknown_route) {
        return error.context(context);
    }
    whisp_client::Error::Failed(format!(
        "{} does not run tasks: {}",
        host.client.host(),
        oldest_host::needed_for("a task")
    ))
}

fn route(host: &Host) -> Route {
    Route::new(["namespaces", &host.namespace, "tasks"])
}

fn parse_id(text: &str) -> Result<ActivationId, &'static str> {
    text.parse().map_err(|_| "expected 32 hexadecimal digits; see `whisp app tasks`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_may_precede_the_program() {
        assert_eq!(shell_command(&["A=1 2", "printenv", "A"].map(str::to_owned)), "env 'A=1 2' printenv A");
    }
}
