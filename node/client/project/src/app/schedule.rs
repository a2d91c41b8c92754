//! An app's schedules on the host, and `whisp app schedule`.

use serde_json::Value;
use whisp_client::{
    Connection, Route,
    commands::{
        activation::time::{duration, parse_duration},
        table::{cell, print_table, time_cell},
    },
    output::{self, bold},
};
use whisp_cron::{AppSchedule, ScheduleSettings};

use super::{manage::Target, rollout, tasks::shell_command};
use crate::{
    Error,
    host::{self, Host},
};

#[derive(clap::Subcommand)]
pub enum Command {
    /// List an app's schedules with their next and last run
    List(Target),
    /// Add a schedule, or change the given settings of one
    #[command(
        visible_alias = "add",
        after_help = "Examples:
  whisp app schedule set shop cleanup --cron @hourly -- python manage.py clearsessions
  whisp app schedule set shop report --cron '0 6 * * mon' --timezone Europe/Berlin -- node report.js
  whisp app schedule set shop report --timeout 10m --retries 2"
    )]
    Set(Box<Set>),
    /// Remove a schedule; a task that it has started continues
    Remove {
        #[command(flatten)]
        app: Target,
        /// The name of the schedule
        schedule: String,
    },
}

#[derive(clap::Args)]
pub struct Set {
    /// When it runs: five fields as in a crontab, or a macro such as @daily
    #[arg(long, value_name = "PATTERN")]
    cron: Option<String>,
    /// The time zone of the pattern, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// The time limit of each attempt, such as 10m [default: that of the app's tasks]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<u64>,
    /// How often a run that failed or was lost is repeated [default: 0]
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    #[command(flatten)]
    app: Target,
    /// The name of the schedule
    schedule: String,
    /// The command and its arguments, or one shell command in quotes
    #[arg(last = true)]
    command: Vec<String>,
}

impl Command {
    pub(super) fn run(self) -> Result<(), Error> {
        match self {
            Self::List(app) => list(&app),
            Self::Set(set) => set.run(),
            Self::Remove { app, schedule } => remove(&app, &schedule),
        }
    }
}

impl Set {
    fn run(self) -> Result<(), Error> {
        let (host, app) = open(&self.app)?;
        let name = &self.schedule;
        let current = read(&host, &app)?.into_iter().find(|schedule| schedule.name == *name);
        if current.is_none() && (self.cron.is_none() || self.command.is_empty()) {
            return Err(Error::Failed(format!(
                "app {app} has no schedule `{name}` yet; give it --cron PATTERN, and its command after `--`"
            )));
        }
        let verb = if current.is_some() { "changed" } else { "added" };
        let current = current.map(|schedule| schedule.settings).unwrap_or_default();
        let settings = ScheduleSettings {
            command: if self.command.is_empty() { current.command } else { shell_command(&self.command) },
            cron: self.cron.unwrap_or(current.cron),
            timezone: self.timezone.or(current.timezone),
            timeout_ms: self.timeout.or(current.timeout_ms),
            retries: self.retries.unwrap_or(current.retries),
            managed: current.managed,
        };
        let stored = host.client.put(&route(&host, &app, name), &settings);
        let stored = stored.map_err(|error| error.context(format_args!("cannot set the schedule {name}")))?;
        report(&self.app.connection, verb, &app, &stored.json()?)
    }
}

fn remove(target: &Target, name: &str) -> Result<(), Error> {
    let (host, app) = open(target)?;
    let removed = host.client.delete(&route(&host, &app, name));
    let removed = removed.map_err(|error| error.context(format_args!("cannot remove the schedule {name}")))?;
    report(&target.connection, "removed", &app, &removed.json()?)
}

fn report(connection: &Connection, verb: &str, app: &str, schedule: &Value) -> Result<(), Error> {
    if schedule["managed"] == true {
        output::warning("a manifest declares this schedule, so the next `whisp deploy` undoes the change");
    }
    if connection.json {
        return Ok(output::json(schedule)?);
    }
    let next = schedule.get("nextRun").map(|time| match schedule["paused"] == true {
        true => "; it stays paused".to_owned(),
        false => format!("; its next run is at {}", time_cell(time)),
    });
    let (name, app) = (bold(&cell(&schedule["name"])), bold(app));
    Ok(output::ok(format_args!("{verb} the schedule {name} of app {app}{}", next.unwrap_or_default()))?)
}

fn list(target: &Target) -> Result<(), Error> {
    let (host, app) = open(target)?;
    let schedules: Vec<Value> = host.client.get_as(&host::route("schedules", &host.own(&app)))?;
    if target.connection.json {
        return Ok(output::json(&schedules)?);
    }
    if schedules.is_empty() {
        return Ok(output::line("The app has no schedules. `whisp app schedule set` adds one.")?);
    }
    let row = |schedule: &Value| {
        let [name, retries, command] = ["name", "retries", "command"].map(|member| cell(&schedule[member]));
        let timeout = schedule["timeoutMs"].as_u64().map_or_else(|| "default".to_owned(), duration);
        let next = if schedule["paused"] == true { "paused".to_owned() } else { time_cell(&schedule["nextRun"]) };
        vec![name, pattern(schedule), next, last_run(schedule), timeout, retries, command]
    };
    print_table(&["NAME", "CRON", "NEXT RUN", "LAST RUN", "TIMEOUT", "RETRIES", "COMMAND"], schedules.iter().map(row))?;
    for schedule in &schedules {
        if let Some(reason) = wait_reason(schedule) {
            output::warning(format_args!("{} is waiting: {}", cell(&schedule["name"]), cell(reason)));
        }
    }
    Ok(())
}

/// One line for each of the listed `schedules`.
pub(super) fn lines(schedules: &[Value]) -> Vec<String> {
    let line = |schedule: &Value| {
        let next = match wait_reason(schedule) {
            None if schedule["paused"] == true => "paused".to_owned(),
            None => format!("next {}", time_cell(&schedule["nextRun"])),
            Some(reason) => format!("waiting: {}", cell(reason)),
        };
        format!("{} ({}), last run {}, {next}", cell(&schedule["name"]), pattern(schedule), last_run(schedule))
    };
    schedules.iter().map(line).collect()
}

/// What keeps the schedule from firing, or its queued run from starting.
fn wait_reason(schedule: &Value) -> Option<&Value> {
    [&schedule["problem"], &schedule["lastRun"]["waitReason"]].into_iter().find(|reason| !reason.is_null())
}

fn pattern(schedule: &Value) -> String {
    format!("{} {}", cell(&schedule["cron"]), output::clean(schedule["timezone"].as_str().unwrap_or("UTC")))
}

pub(crate) fn last_run(schedule: &Value) -> String {
    match &schedule["lastRun"] {
        Value::Null => "none".to_owned(),
        task => format!("{} {}", time_cell(&task["start"]), cell(&task["state"])),
    }
}

fn open(target: &Target) -> Result<(Host, String), Error> {
    let (host, app, _) = target.open()?;
    match obstacle(&host)? {
        Some(cause) => Err(Error::Failed(cause)),
        None => Ok((host, app)),
    }
}

/// Why `host` cannot have schedules.
pub(crate) fn obstacle(host: &Host) -> Result<Option<String>, whisp_client::Error> {
    Ok((!rollout::is_supported(host)?).then(|| format!("a schedule {}", rollout::UNSUPPORTED)))
}

#[derive(serde::Deserialize)]
pub(crate) struct Listed {
    #[serde(flatten)]
    pub schedule: AppSchedule,
    #[serde(default)]
    pub paused: bool,
}

/// The schedules of `app`. There are none if the app is missing, or the host is too old to have any.
pub(crate) fn read(host: &Host, app: &str) -> Result<Vec<AppSchedule>, whisp_client::Error> {
    Ok(read_with_pauses(host, app)?.into_iter().map(|listed| listed.schedule).collect())
}

pub(crate) fn read_with_pauses(host: &Host, app: &str) -> Result<Vec<Listed>, whisp_client::Error> {
    match host.client.get_as(&host::route("schedules", &host.own(app))) {
        // Release 0.3 refuses unknown routes to roles below owner.
        Err(error) if matches!(error.status(), Some(403..=405)) => Ok(Vec::new()),
        listed => listed.map_err(|error| error.context(format_args!("cannot read the schedules of app {app}"))),
    }
}

pub(crate) fn route(host: &Host, app: &str, schedule: &str) -> Route {
    host::route("schedules", &host.own(app)).query("name", schedule)
}
