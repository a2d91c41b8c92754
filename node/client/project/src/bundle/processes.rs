//! What a user may say about an app's release command, its workers and how its containers stop.

use protocol::app::{
    Form,
    processes::{ANNOTATION, AppProcesses, RELEASE},
};
use serde_json::{Map, Value, json};
pub(crate) use whisp_client::commands::activation::time::{duration, parse_duration};
use whisp_plan::{BuildPlan, DeclaredProcess};

const COMMANDS: &str = "Other processes (from the Procfile unless given)";
const LIFECYCLE: &str = "Lifecycle (kept by later deployments)";

#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct ProcessFlags {
    /// Shell command that runs once before the new version gets requests, such as a migration
    #[arg(long, value_name = "CMD", overrides_with = "no_release", help_heading = COMMANDS)]
    pub release: Option<String>,
    /// Do not run the Procfile's `release` line
    #[arg(long, help_heading = COMMANDS)]
    pub no_release: bool,
    /// A long-running process, which `whisp app scale` starts
    #[arg(long = "worker", value_name = "NAME=CMD", value_parser = worker, help_heading = COMMANDS)]
    pub workers: Vec<(String, String)>,
    /// Leave out a worker of the Procfile
    #[arg(long = "no-worker", value_name = "NAME", help_heading = COMMANDS)]
    pub no_workers: Vec<String>,
    /// Never pause the app's idle containers
    #[arg(long, overrides_with = "no_always_on", help_heading = LIFECYCLE)]
    pub always_on: bool,
    /// Pause idle containers, even if the app has a scheduler
    #[arg(long, help_heading = LIFECYCLE)]
    pub no_always_on: bool,
    /// Close a replaced version's WebSockets and event streams after the grace period
    #[arg(long, overrides_with = "no_close_streams", help_heading = LIFECYCLE)]
    pub close_streams: bool,
    /// Leave them open again, unless the app is sticky
    #[arg(long, help_heading = LIFECYCLE)]
    pub no_close_streams: bool,
    /// Grace period between SIGTERM and SIGKILL [default for a new app: 30s]
    #[arg(long = "stop-grace", value_name = "DURATION", value_parser = parse_duration, help_heading = LIFECYCLE)]
    pub stop_grace_ms: Option<u64>,
    /// Time limit of the release command and other tasks [default for a new app: 1h]
    #[arg(long = "task-timeout", value_name = "DURATION", value_parser = parse_duration, help_heading = LIFECYCLE)]
    pub task_timeout_ms: Option<u64>,
    /// Memory of the release command and other tasks, such as 1GB; a bare number is in megabytes (0: as --memory)
    #[arg(long = "task-memory", value_name = "SIZE", value_parser = whisp_client::units::megabytes, help_heading = LIFECYCLE)]
    pub task_memory_mb: Option<u32>,
    /// Memory of each worker, in megabytes (0: as --memory)
    #[arg(long = "worker-memory", value_name = "SIZE", value_parser = whisp_client::units::megabytes, help_heading = LIFECYCLE)]
    pub worker_memory_mb: Option<u32>,
}

fn worker(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, _)| !name.contains(char::is_whitespace));
    let (name, command) = pair.ok_or("expected NAME=COMMAND, such as worker='celery -A shop worker'")?;
    Ok((name.to_owned(), command.to_owned()))
}

impl ProcessFlags {
    /// The annotation of a version. Its commands are the `plan`'s, and the rest is `previous`'s unless a flag sets it.
    pub fn resolve(&self, plan: &BuildPlan, previous: &AppProcesses, works_between_requests: bool) -> AppProcesses {
        let kept = if plan.form() == Some(Form::Static) { &AppProcesses::default() } else { previous };
        let has_web = !plan.is_without_web();
        let is_declined = !self.always_on && (self.no_always_on || kept.declines_always_on);
        AppProcesses {
            always_on: self.always_on || !is_declined && (kept.always_on && has_web || works_between_requests),
            declines_always_on: is_declined && works_between_requests,
            close_streams: self.close_streams || kept.close_streams && has_web && !self.no_close_streams,
            stop_grace_ms: self.stop_grace_ms.or(kept.stop_grace_ms),
            task_timeout_ms: self.task_timeout_ms.or(kept.task_timeout_ms),
            task_memory_mb: self.task_memory_mb.or(kept.task_memory_mb).filter(|memory_mb| *memory_mb > 0),
            worker_memory_mb: self.worker_memory_mb.or(kept.worker_memory_mb).filter(|memory_mb| *memory_mb > 0),
            ..planned(plan)
        }
    }

    /// Fails if two flags name one worker, because one of them would be ignored.
    pub fn check_names(&self) -> Result<(), String> {
        let mut names: Vec<&String> = self.workers.iter().map(|(name, _)| name).chain(&self.no_workers).collect();
        names.sort();
        match names.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(format!("the worker `{}` is named twice", pair[0])),
            None => Ok(()),
        }
    }
}

/// The release command and the workers of `plan`.
pub(crate) fn planned(plan: &BuildPlan) -> AppProcesses {
    let commands = plan.processes.iter().cloned().map(|DeclaredProcess { name, command }| (name, command));
    let mut processes = AppProcesses { workers: commands.collect(), ..AppProcesses::default() };
    processes.release = processes.workers.remove(RELEASE);
    processes
}

pub(crate) fn of(annotations: &Map<String, Value>) -> AppProcesses {
    let Some(value) = annotations.get(ANNOTATION) else { return AppProcesses::default() };
    let declines_always_on = value["alwaysOn"] == false;
    AppProcesses { declines_always_on, ..serde_json::from_value(value.clone()).unwrap_or_default() }
}

/// The value that [`of`] reads, unless all is at its default.
pub(super) fn annotation(processes: &AppProcesses) -> Option<Value> {
    let mut value = json!(processes);
    if processes.declines_always_on {
        value["alwaysOn"] = false.into();
    }
    (*processes != AppProcesses::default()).then_some(value)
}
