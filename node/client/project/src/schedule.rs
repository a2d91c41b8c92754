//! `whisp schedule`: the alarms of functions together with the schedules of apps.

use std::{thread, time::Duration};

use serde::de::DeserializeOwned;
use serde_json::json;
use whisp_client::{
    Client, Connection, Error, Route,
    commands::table::{cell, print_table, time_cell},
    oldest_host,
    output::{self, bold},
};
use whisp_public_api::bodies::{
    Received,
    schedules::{ListedSchedule, RunState, ScheduleRun, ScheduleState, ScheduleSummary},
    tasks::{AcceptedRun, TaskState},
};

use crate::{app::schedule::last_run, problem::suggestion};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How many polls in a row may fail, which outlasts an election.
const MAX_FAILED_POLLS: u32 = 60;

/// The subcommands of `whisp schedule`.
#[derive(clap::Subcommand)]
pub enum ScheduleCommand {
    /// List the schedules of functions and apps, each with its next run and last outcome
    #[command(after_help = "Examples:\n  whisp schedule list\n  whisp schedule list --json")]
    List {
        #[command(flatten)]
        connection: Connection,
    },
    /// Start a run now, even if the schedule is paused, and wait for its first attempt
    #[command(after_help = "Examples:\n  whisp schedule run jobs/report\n  whisp schedule run shop:cleanup --detach")]
    Run {
        /// Return once the run is accepted
        #[arg(long)]
        detach: bool,
        #[command(flatten)]
        schedule: Selection,
    },
    /// Stop a schedule until it is resumed; deployments keep the pause
    #[command(after_help = "Examples:\n  whisp schedule pause jobs/report\n  whisp schedule pause shop:cleanup")]
    Pause(Selection),
    /// Continue a paused schedule, without the runs that it has missed
    #[command(after_help = "Examples:\n  whisp schedule resume jobs/report")]
    Resume(Selection),
}

#[derive(clap::Args)]
pub struct Selection {
    /// A name from `whisp schedule list`, or a function or app that has one schedule
    name: String,
    #[command(flatten)]
    connection: Connection,
}

impl ScheduleCommand {
    /// # Errors
    /// The caller reports it, and exits with its code.
    pub fn run(self) -> Result<(), Error> {
        match self {
            Self::List { connection } => list(&connection),
            Self::Run { schedule, detach: true } => schedule.open()?.start(),
            Self::Run { schedule, detach: false } => schedule.open()?.run(),
            Self::Pause(schedule) => schedule.open()?.change("pause"),
            Self::Resume(schedule) => schedule.open()?.change("resume"),
        }
    }
}

fn list(connection: &Connection) -> Result<(), Error> {
    let schedules: Vec<Received<ListedSchedule>> = read(&connection.client()?)?;
    if connection.json {
        return output::json(&schedules);
    }
    if schedules.is_empty() {
        return output::line(
            "There are no schedules. Give a function `schedule` in its manifest, or run `whisp app schedule set`.",
        );
    }
    let row = |listed: &Received<ListedSchedule>| {
        let ScheduleSummary { name, when, state, next_run, command, targets, .. } = &listed.schedule;
        let runs = command.clone().unwrap_or_else(|| targets.join(", "));
        let last = last_run(listed.last_run.as_ref().map(|run| (run.start, run.state)));
        vec![cell(name), cell(when), cell(state), time_cell(*next_run), last, cell(&runs)]
    };
    print_table(&["NAME", "WHEN", "STATE", "NEXT RUN", "LAST RUN", "RUNS"], schedules.iter().map(row))?;
    for listed in &schedules {
        let ScheduleSummary { name, problem, state, .. } = &listed.schedule;
        if problem.is_some() && *state != ScheduleState::Ended {
            output::warning(format_args!("{}: {}", cell(name), cell(problem)));
        }
        if let Some(run) = listed.last_run.as_ref().filter(|run| run.error.is_some()) {
            output::warning(format_args!("{}: {}", cell(name), outcome(run)));
        }
    }
    Ok(())
}

impl Selection {
    fn open(self) -> Result<Schedule, Error> {
        let client = self.connection.client()?;
        let schedules: Vec<ScheduleSummary> = read(&client)?;
        let name = select(&schedules, &self.name).map_err(Error::Failed)?;
        Ok(Schedule { client, name, connection: self.connection })
    }
}

struct Schedule {
    client: Client,
    name: String,
    connection: Connection,
}

impl Schedule {
    fn change(&self, operation: &str) -> Result<(), Error> {
        let schedule: Received<ScheduleSummary> = self.post(operation)?;
        if self.connection.json {
            return output::json(&schedule);
        }
        let shared = &schedule.targets;
        if shared.len() > 1 {
            output::warning(format_args!("this applies to all of its functions: {}", shared.join(", ")));
        }
        let next = schedule.next_run.map(|time| format!("; its next run is at {}", time_cell(time)));
        output::ok(format_args!("{operation}d the schedule {}{}", bold(&self.name), next.unwrap_or_default()))
    }

    fn start(&self) -> Result<(), Error> {
        let started: Received<AcceptedRun> = self.post("run")?;
        if self.connection.json {
            return output::json(&started);
        }
        output::ok(format_args!("submitted a run of the schedule {} with id {}", bold(&self.name), cell(&started.id)))
    }

    fn run(&self) -> Result<(), Error> {
        let id = self.post::<AcceptedRun>("run")?.id.to_string();
        let run = self
            .wait(&id)
            .map_err(|error| error.context(format_args!("cannot follow the run {id}, which continues")))?;
        if self.connection.json {
            output::json(&run)?;
        }
        match run.state {
            RunState::Attempt(TaskState::Succeeded) | RunState::Unknown if self.connection.json => Ok(()),
            RunState::Attempt(TaskState::Succeeded) | RunState::Unknown => {
                output::ok(format_args!("{}: {}", bold(&self.name), outcome(&run)))
            }
            _ => Err(Error::Failed(format!("{}: {}", self.name, outcome(&run)))),
        }
    }

    fn wait(&self, id: &str) -> Result<Received<ScheduleRun>, Error> {
        let route = route().query("name", &self.name).query("run", id);
        let mut failures = 0;
        loop {
            match self.client.get_as::<Received<ScheduleRun>>(&route) {
                Ok(run) if matches!(run.state, RunState::Attempt(TaskState::Queued | TaskState::Running)) => {
                    failures = 0
                }
                Err(error) if matches!(error.status(), None | Some(503)) && failures < MAX_FAILED_POLLS => {
                    failures += 1
                }
                ended => return ended,
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn post<T: DeserializeOwned>(&self, operation: &str) -> Result<T, Error> {
        let reply = self.client.post(&route().query("name", &self.name).query("operation", operation), &json!({}));
        reply.map_err(|error| error.context(format_args!("cannot {operation} the schedule {}", self.name)))?.json()
    }
}

/// How `run` ended, with the first line of its error and the way to its log.
fn outcome(run: &ScheduleRun) -> String {
    let error = run.error.as_ref().and_then(|error| error.lines().next());
    let error = error.map(|line| format!(": {}", output::clean(line.trim_end_matches('.')))).unwrap_or_default();
    let verb = match run.state {
        RunState::Unknown => return "the run was accepted, but the host keeps no record of its outcome".to_owned(),
        RunState::Attempt(TaskState::Skipped) => return format!("the run was skipped{error}"),
        RunState::Attempt(TaskState::Cancelled) => return "the run was cancelled".to_owned(),
        RunState::Attempt(TaskState::Succeeded) => "succeeded",
        RunState::Retrying => "failed and is being retried",
        RunState::Attempt(_) => "failed",
    };
    format!("the run {verb}{error}; see `whisp activation logs {}`", cell(&run.id))
}

/// The name of the one schedule that the user means by `wanted`.
fn select(schedules: &[ScheduleSummary], wanted: &str) -> Result<String, String> {
    let by_precedence: [&dyn Fn(&ScheduleSummary) -> bool; 3] = [
        &|schedule| schedule.name == wanted,
        &|schedule| schedule.targets.iter().any(|target| target == wanted),
        &|schedule| names(schedule).any(|name| name == wanted),
    ];
    for matches in by_precedence {
        let found: Vec<&ScheduleSummary> = schedules.iter().filter(|it| matches(it)).collect();
        match found.as_slice() {
            [] => {}
            [only] => return check_unshared(only, wanted).map(|()| cell(&only.name)),
            _ => {
                let names: Vec<String> = found.iter().map(|it| cell(&it.name)).collect();
                return Err(format!("`{wanted}` fits several schedules; name one of {}", names.join(", ")));
            }
        }
    }
    let similar = suggestion(wanted, schedules.iter().flat_map(names));
    let hint = if similar.is_empty() {
        "; `whisp schedule list` shows all, and `whisp action invoke NAME -p scheduledTime TIME` runs a function without one"
    } else {
        &similar
    };
    Err(format!("there is no schedule `{wanted}`{hint}"))
}

/// The name of one function must not pause, resume or run the others of its `schedule`.
fn check_unshared(schedule: &ScheduleSummary, wanted: &str) -> Result<(), String> {
    if schedule.name == wanted || schedule.targets.iter().all(|target| *target == schedule.targets[0]) {
        return Ok(());
    }
    let (name, targets) = (cell(&schedule.name), cell(&schedule.targets.join(", ")));
    Err(format!(
        "the schedule {name} runs several functions ({targets}); name the schedule to act on all of them, or stop one \
         with `whisp rule disable`"
    ))
}

/// Its name and those of its targets, each also without its package or app.
fn names(schedule: &ScheduleSummary) -> impl Iterator<Item = &str> {
    let full = [&schedule.name].into_iter().chain(&schedule.targets).map(String::as_str);
    full.flat_map(|name| name.match_indices(['/', ':']).map(move |(at, _)| &name[at + 1..]).chain([name]))
}

fn read<T: DeserializeOwned>(client: &Client) -> Result<Vec<T>, Error> {
    client.get_as(&route()).map_err(|error| match error.status() {
        Some(404 | 405) => {
            let others = "use `whisp trigger`, `whisp rule` and `whisp app schedule` there";
            Error::Failed(format!("{}; {others}", oldest_host::needed_for("`whisp schedule`")))
        }
        _ => error.context("cannot list the schedules"),
    })
}

fn route() -> Route {
    Route::new(["namespaces", "_", "schedules"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_does_not_select_a_schedule_that_it_shares() {
        let shared =
            json!({ "name": "nightly", "targets": ["p/a", "p/b"], "kind": "function", "when": "", "state": "active" });
        let schedules = [serde_json::from_value(shared).unwrap()];
        assert_eq!(select(&schedules, "nightly").unwrap(), "nightly");
        for wanted in ["p/a", "b"] {
            assert!(select(&schedules, wanted).unwrap_err().contains("runs several functions (p/a, p/b)"));
        }
    }

    #[test]
    fn a_name_selects_exactly_one_schedule() {
        let schedules =
            [("jobs.mail.schedule", "jobs/mail"), ("mail", "sync"), ("p/shop:a", "p/shop"), ("p/shop:sync", "p/shop")]
                .map(|(name, target)| json!({ "name": name, "targets": [target], "kind": "function", "when": "", "state": "active" }))
.map(|schedule| serde_json::from_value(schedule).unwrap());
        for (wanted, name) in [
            ("jobs/mail", "jobs.mail.schedule"),
            ("mail", "mail"),
            ("sync", "mail"),
            ("shop:a", "p/shop:a"),
            ("a", "p/shop:a"),
        ] {
            assert_eq!(select(&schedules, wanted).unwrap(), name);
        }
        for (wanted, hint) in
            [("shop", "p/shop:a, p/shop:sync"), ("jobs/mial", "mean `jobs/mail`"), ("", "no schedule")]
        {
            let error = select(&schedules, wanted).unwrap_err();
            assert!(error.contains(hint), "{error}");
        }
    }
}
