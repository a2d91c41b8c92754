//! `whisp schedule`: the alarms of functions together with the schedules of apps.

use std::{thread, time::Duration};

use serde_json::{Value, json};
use whisp_client::{
    Client, Connection, Error, Route,
    commands::table::{cell, print_table, time_cell},
    output::{self, bold},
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
    let schedules = read(&connection.client()?)?;
    if connection.json {
        return output::json(&schedules);
    }
    if schedules.is_empty() {
        return output::line(
            "There are no schedules. Give a function `schedule` in its manifest, or run `whisp app schedule set`.",
        );
    }
    let row = |schedule: &Value| {
        let runs = schedule["command"].as_str().map_or_else(|| targets(schedule).join(", "), str::to_owned);
        let [name, when, state] = ["name", "when", "state"].map(|member| cell(&schedule[member]));
        vec![name, when, state, time_cell(&schedule["nextRun"]), last_run(schedule), output::clean(&runs).into_owned()]
    };
    print_table(&["NAME", "WHEN", "STATE", "NEXT RUN", "LAST RUN", "RUNS"], schedules.iter().map(row))?;
    for schedule in &schedules {
        let (name, run) = (cell(&schedule["name"]), &schedule["lastRun"]);
        if schedule["problem"].is_string() && schedule["state"] != "ended" {
            output::warning(format_args!("{name}: {}", cell(&schedule["problem"])));
        }
        if run["error"].is_string() {
            output::warning(format_args!("{name}: {}", outcome(run)));
        }
    }
    Ok(())
}

impl Selection {
    fn open(self) -> Result<Schedule, Error> {
        let client = self.connection.client()?;
        let name = select(&read(&client)?, &self.name).map_err(Error::Failed)?;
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
        let schedule = self.post(operation)?;
        if self.connection.json {
            return output::json(&schedule);
        }
        let shared = targets(&schedule);
        if shared.len() > 1 {
            output::warning(format_args!("this applies to all of its functions: {}", shared.join(", ")));
        }
        let next = schedule["nextRun"]
            .is_number()
            .then(|| format!("; its next run is at {}", time_cell(&schedule["nextRun"])));
        output::ok(format_args!("{operation}d the schedule {}{}", bold(&self.name), next.unwrap_or_default()))
    }

    fn start(&self) -> Result<(), Error> {
        let started = self.post("run")?;
        if self.connection.json {
            return output::json(&started);
        }
        output::ok(format_args!(
            "submitted a run of the schedule {} with id {}",
            bold(&self.name),
            cell(&started["id"])
        ))
    }

    fn run(&self) -> Result<(), Error> {
        let id = cell(&self.post("run")?["id"]);
        let run = self
            .wait(&id)
            .map_err(|error| error.context(format_args!("cannot follow the run {id}, which continues")))?;
        if self.connection.json {
            output::json(&run)?;
        }
        match run["state"].as_str() {
            Some("succeeded" | "unknown") if self.connection.json => Ok(()),
            Some("succeeded" | "unknown") => output::ok(format_args!("{}: {}", bold(&self.name), outcome(&run))),
            _ => Err(Error::Failed(format!("{}: {}", self.name, outcome(&run)))),
        }
    }

    fn wait(&self, id: &str) -> Result<Value, Error> {
        let route = route().query("name", &self.name).query("run", id);
        let mut failures = 0;
        loop {
            match self.client.get_as::<Value>(&route) {
                Ok(run) if run["state"] == "queued" || run["state"] == "running" => failures = 0,
                Err(error) if matches!(error.status(), None | Some(503)) && failures < MAX_FAILED_POLLS => {
                    failures += 1
                }
                ended => return ended,
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn post(&self, operation: &str) -> Result<Value, Error> {
        let reply = self.client.post(&route().query("name", &self.name).query("operation", operation), &json!({}));
        reply.map_err(|error| error.context(format_args!("cannot {operation} the schedule {}", self.name)))?.json()
    }
}

/// How `run` ended, with the first line of its error and the way to its log.
fn outcome(run: &Value) -> String {
    let error = run["error"].as_str().and_then(|error| error.lines().next());
    let error = error.map(|line| format!(": {}", output::clean(line.trim_end_matches('.')))).unwrap_or_default();
    let verb = match run["state"].as_str().unwrap_or_default() {
        "unknown" => return "the run was accepted, but the host keeps no record of its outcome".to_owned(),
        "skipped" => return format!("the run was skipped{error}"),
        "cancelled" => return "the run was cancelled".to_owned(),
        "succeeded" => "succeeded",
        "retrying" => "failed and is being retried",
        _ => "failed",
    };
    format!("the run {verb}{error}; see `whisp activation logs {}`", cell(&run["id"]))
}

/// The name of the one schedule that the user means by `wanted`.
fn select(schedules: &[Value], wanted: &str) -> Result<String, String> {
    let by_precedence: [&dyn Fn(&Value) -> bool; 3] =
        [&|schedule| schedule["name"] == wanted, &|schedule| targets(schedule).contains(&wanted), &|schedule| {
            names(schedule).any(|name| name == wanted)
        }];
    for matches in by_precedence {
        let found: Vec<String> = schedules.iter().filter(|it| matches(it)).map(|it| cell(&it["name"])).collect();
        match found.as_slice() {
            [] => {}
            [only] => return Ok(only.clone()),
            _ => return Err(format!("`{wanted}` fits several schedules; name one of {}", found.join(", "))),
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

/// Its name and those of its targets, each also without its package or app.
fn names(schedule: &Value) -> impl Iterator<Item = &str> {
    let full = schedule["name"].as_str().into_iter().chain(targets(schedule));
    full.flat_map(|name| name.match_indices(['/', ':']).map(move |(at, _)| &name[at + 1..]).chain([name]))
}

fn targets(schedule: &Value) -> Vec<&str> {
    schedule["targets"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn read(client: &Client) -> Result<Vec<Value>, Error> {
    client.get_as(&route()).map_err(|error| match error.status() {
        Some(404 | 405) => {
            let others = "use `whisp trigger`, `whisp rule` and `whisp app schedule` there";
            Error::Failed(format!("`whisp schedule` needs Whisp 0.5 or later on the host; {others}"))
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
    fn a_name_selects_exactly_one_schedule() {
        let schedules =
            [("jobs.mail.schedule", "jobs/mail"), ("mail", "sync"), ("p/shop:a", "p/shop"), ("p/shop:sync", "p/shop")]
                .map(|(name, target)| json!({ "name": name, "targets": [target] }));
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
