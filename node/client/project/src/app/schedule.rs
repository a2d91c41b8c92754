//! An app's schedules on the host, and `whisp app schedule`.

use whisp_client::{
    Connection, Route,
    commands::{
        activation::time::{duration, parse_duration},
        table::{cell, print_table, time_cell},
    },
    output::{self, bold},
};
use whisp_cron::{AppSchedule, ScheduleSettings};
use whisp_public_api::bodies::{
    Received,
    schedules::{AppScheduleStatus, ListedAppSchedule, RunState},
};

use super::{manage::Target, tasks::shell_command};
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
        /// Remove it even if a manifest declares it; the next `whisp deploy` then adds it again
        #[arg(long)]
        force: bool,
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
            Self::Remove { app, schedule, force } => remove(&app, &schedule, force),
        }
    }
}

impl Set {
    fn run(self) -> Result<(), Error> {
        let (host, app, _) = self.app.open()?;
        let name = &self.schedule;
        let current = read(&host, &app)?.into_iter().find(|schedule| schedule.name == *name);
        if current.is_none() && (self.cron.is_none() || self.command.is_empty()) {
            return Err(Error::Failed(format!(
                "app {app} has no schedule `{name}` yet; give it --cron PATTERN, and its command after `--`"
            )));
        }
        let verb = if current.is_some() { "changed" } else { "added" };
        let current = current.map(|schedule| schedule.settings).unwrap_or_default();
        let was_managed = current.managed;
        let settings = ScheduleSettings {
            command: if self.command.is_empty() { current.command } else { shell_command(&self.command) },
            cron: self.cron.unwrap_or(current.cron),
            timezone: self.timezone.or(current.timezone),
            timeout_ms: self.timeout.or(current.timeout_ms),
            retries: self.retries.unwrap_or(current.retries),
            managed: false,
        };
        let stored = host.client.put(&route(&host, &app, name), &settings);
        let stored = stored.map_err(|error| error.context(format_args!("cannot set the schedule {name}")))?;
        if was_managed {
            output::warning(
                "a manifest declares this schedule, so `whisp deploy` is refused until it has the change too",
            );
        }
        report(&self.app.connection, verb, &app, &stored.json()?)
    }
}

fn remove(target: &Target, name: &str, force: bool) -> Result<(), Error> {
    let (host, app, _) = target.open()?;
    if !force && read(&host, &app)?.iter().any(|schedule| schedule.name == name && schedule.settings.managed) {
        return Err(Error::Failed(format!(
            "a manifest declares the schedule {name}, so the next `whisp deploy` would add it again; remove it there, stop \
             it with `whisp schedule pause {app}:{name}`, or add --force"
        )));
    }
    let removed = host.client.delete(&route(&host, &app, name));
    let removed = removed.map_err(|error| error.context(format_args!("cannot remove the schedule {name}")))?;
    report(&target.connection, "removed", &app, &removed.json()?)
}

fn report(connection: &Connection, verb: &str, app: &str, status: &Received<AppScheduleStatus>) -> Result<(), Error> {
    if connection.json {
        return Ok(output::json(status)?);
    }
    let next = match status.next_run {
        _ if status.paused => "; it stays paused".to_owned(),
        Some(time) => format!("; its next run is at {}", time_cell(time)),
        None => String::new(),
    };
    let (name, app) = (bold(&cell(&status.schedule.name)), bold(app));
    Ok(output::ok(format_args!("{verb} the schedule {name} of app {app}{next}"))?)
}

fn list(target: &Target) -> Result<(), Error> {
    let (host, app, _) = target.open()?;
    let schedules: Vec<Received<ListedAppSchedule>> = host.client.get_as(&host::route("schedules", &host.own(&app)))?;
    if target.connection.json {
        return Ok(output::json(&schedules)?);
    }
    if schedules.is_empty() {
        return Ok(output::line("The app has no schedules. `whisp app schedule set` adds one.")?);
    }
    let row = |listed: &Received<ListedAppSchedule>| {
        let AppScheduleStatus { schedule: AppSchedule { name, settings }, next_run, paused, .. } = &listed.schedule;
        let timeout = settings.timeout_ms.map_or_else(|| "default".to_owned(), duration);
        let next = if *paused { "paused".to_owned() } else { time_cell(*next_run) };
        vec![
            cell(name),
            pattern(settings),
            next,
            last_task(listed),
            timeout,
            cell(&settings.retries),
            cell(&settings.command),
        ]
    };
    print_table(&["NAME", "CRON", "NEXT RUN", "LAST RUN", "TIMEOUT", "RETRIES", "COMMAND"], schedules.iter().map(row))?;
    for listed in &schedules {
        if let Some(reason) = wait_reason(listed) {
            output::warning(format_args!("{} is waiting: {}", cell(&listed.schedule.schedule.name), cell(reason)));
        }
    }
    Ok(())
}

/// One line for each of the listed `schedules`.
pub(super) fn lines(schedules: &[ListedAppSchedule]) -> Vec<String> {
    let line = |listed: &ListedAppSchedule| {
        let AppScheduleStatus { schedule, next_run, paused, .. } = &listed.schedule;
        let next = match wait_reason(listed) {
            None if *paused => "paused".to_owned(),
            None => format!("next {}", time_cell(*next_run)),
            Some(reason) => format!("waiting: {}", cell(reason)),
        };
        format!("{} ({}), last run {}, {next}", cell(&schedule.name), pattern(&schedule.settings), last_task(listed))
    };
    schedules.iter().map(line).collect()
}

/// What keeps the schedule from firing, or its queued run from starting.
fn wait_reason(listed: &ListedAppSchedule) -> Option<&String> {
    listed.schedule.problem.as_ref().or_else(|| listed.last_run.as_ref()?.wait_reason.as_ref())
}

fn pattern(settings: &ScheduleSettings) -> String {
    format!("{} {}", cell(&settings.cron), cell(settings.timezone.as_deref().unwrap_or("UTC")))
}

fn last_task(listed: &ListedAppSchedule) -> String {
    last_run(listed.last_run.as_ref().map(|task| (task.start, RunState::Attempt(task.state))))
}

/// The start and the state of a schedule's last run.
pub(crate) fn last_run(run: Option<(u64, RunState)>) -> String {
    run.map_or_else(|| "none".to_owned(), |(start, state)| format!("{} {}", time_cell(start), cell(&state)))
}

/// The schedules of `app`. There are none if the app is missing.
pub(crate) fn read(host: &Host, app: &str) -> Result<Vec<AppSchedule>, whisp_client::Error> {
    Ok(read_with_pauses(host, app)?.into_iter().map(|listed| listed.schedule).collect())
}

pub(crate) fn read_with_pauses(host: &Host, app: &str) -> Result<Vec<AppScheduleStatus>, whisp_client::Error> {
    match host.client.get_as(&host::route("schedules", &host.own(app))) {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        listed => listed.map_err(|error| error.context(format_args!("cannot read the schedules of app {app}"))),
    }
}

pub(crate) fn route(host: &Host, app: &str, schedule: &str) -> Route {
    host::route("schedules", &host.own(app)).query("name", schedule)
}
