//! What `docs/apps/` says an operation does to an app. A process is `NAME VARIABLES VERSION SECRET`, as it notes itself.

use std::collections::{BTreeMap, BTreeSet};

use super::operation::{Fate, Operation, TaskName};
use crate::operation::Index;

#[derive(Default)]
pub struct Model {
    pub app: App,
    /// The tasks that are running.
    pub tasks: BTreeMap<TaskName, Task>,
    /// The attempts that have ended, with their states.
    pub ended: Vec<(TaskName, &'static str)>,
    /// The tasks whose retries failed because their app was deleted.
    pub orphans: Vec<TaskName>,
    pub workers: BTreeSet<String>,
    /// Every start of a task or worker.
    pub starts: Vec<String>,
    /// The versions that have ever been allowed to start a server.
    pub released: BTreeSet<String>,
    secret: Index,
}

/// What is deleted with the app.
#[derive(Default)]
pub struct App {
    pub stable: Option<Version>,
    pub canary: Option<Version>,
    /// The target of a rollback.
    previous: Option<Version>,
    pub rollout: Option<Rollout>,
    /// The state of the newest rollout, once it has ended.
    outcome: Option<&'static str>,
    pub scale: usize,
    pub has_schedule: bool,
}

#[derive(Clone)]
pub struct Version {
    /// The operation that set its variables.
    pub variables: Index,
    number: String,
    pub has_worker: bool,
}

pub struct Rollout {
    pub version: Version,
    server: Fate,
    is_canary: bool,
}

pub struct Task {
    pub process: String,
    fate: Fate,
    pub retries: u32,
}

impl Version {
    fn label(&self) -> String {
        format!("{} {}", self.variables, self.number)
    }
}

impl Model {
    pub fn status(&self, operation: Operation) -> u16 {
        use Operation::*;
        let App { stable, canary, previous, rollout, has_schedule, .. } = &self.app;
        match operation {
            Proceed | EndTask(_) | RotateSecret | Crash => 200,
            RedriveOrphan(_) => 409,
            Deploy { .. } | SetVariables { .. } | Restart | Rollback | Promote | Abort | Update
                if rollout.is_some() =>
            {
                409
            }
            Deploy { .. } => 200,
            _ if stable.is_none() && rollout.is_none() => 404,
            SetVariables { .. } | Restart if canary.is_some() => 409,
            Rollback if canary.is_none() && previous.is_none() => 409,
            CancelRollout if rollout.is_none() => 409,
            Scale(_) | Run { .. } if stable.is_none() => 409,
            Unschedule if !has_schedule => 404,
            SetVariables { .. } | Restart | Rollback | CancelRollout | Run { .. } => 202,
            Promote | Abort | Update | Delete | Scale(_) | CancelTask(_) | Schedule | Unschedule => 200,
        }
    }

    /// Applies an operation that was accepted. The node chooses the `number` of a new version.
    pub fn apply(&mut self, index: Index, operation: Operation, number: &str) {
        let number = number.to_owned();
        match operation {
            Operation::Deploy { release, server, has_worker, is_canary } => {
                let version = Version { variables: index, number, has_worker };
                if let Some(fate) = release {
                    self.start_task(TaskName::Release(index), &version, fate, 0);
                }
                self.app.canary = None;
                self.app.rollout = Some(Rollout { version, server, is_canary });
            }
            Operation::SetVariables { server } => {
                let version = Version { variables: index, number, ..self.stable() };
                self.app.rollout = Some(Rollout { version, server, is_canary: false });
            }
            Operation::Rollback if self.app.canary.is_none() => {
                let target = self.app.previous.take().expect("an earlier version");
                self.promote(Version { number, ..target });
            }
            // A copy of the stable version takes its place in the history.
            Operation::Restart | Operation::Rollback => {
                self.app.stable = Some(Version { number, ..self.stable() });
                self.app.canary = None;
                self.app.outcome = Some("succeeded");
            }
            Operation::Proceed => match self.release() {
                Some(release) => self.exit(release),
                None => self.probe(),
            },
            Operation::CancelRollout => match self.release() {
                Some(release) => self.end_task(release, "cancelled"),
                None => self.fail_rollout(),
            },
            Operation::Promote => {
                let canary = self.app.canary.take().expect("a canary");
                self.promote(canary);
            }
            Operation::Abort => {
                self.app.canary = None;
                self.app.outcome = Some("failed");
            }
            Operation::Update => unreachable!("a rollout refuses it"),
            Operation::RedriveOrphan(_) => unreachable!("no later app runs it"),
            Operation::Delete => self.delete(),
            Operation::Scale(count) => self.app.scale = count,
            Operation::Run { fate, retries } => self.start_task(TaskName::Run(index), &self.stable(), fate, retries),
            Operation::EndTask(task) => self.exit(TaskName::Run(task)),
            Operation::CancelTask(task) => self.end_task(task, "cancelled"),
            Operation::Schedule => self.app.has_schedule = true,
            Operation::Unschedule => self.app.has_schedule = false,
            Operation::RotateSecret => self.secret = index,
            Operation::Crash => {
                self.workers.clear();
                for name in Vec::from_iter(self.tasks.keys().copied()) {
                    self.end_task(name, "lost");
                }
            }
        }
        self.start_processes();
    }

    /// The variables of the version that answers requests.
    pub fn answer(&self) -> Option<Index> {
        self.app.canary.as_ref().or(self.app.stable.as_ref()).map(|version| version.variables)
    }

    pub fn rollout_state(&self) -> Option<&'static str> {
        match (&self.app.rollout, self.release()) {
            (None, _) => self.app.outcome,
            (Some(_), Some(_)) => Some("releasing"),
            (Some(_), None) => Some("starting"),
        }
    }

    /// The versions whose servers may be running.
    pub fn servers(&self) -> BTreeSet<String> {
        let starting = self.app.rollout.as_ref().filter(|_| self.release().is_none()).map(|rollout| &rollout.version);
        self.app.stable.iter().chain(&self.app.canary).chain(starting).map(Version::label).collect()
    }

    pub fn release(&self) -> Option<TaskName> {
        self.tasks.keys().copied().find(|name| matches!(name, TaskName::Release(_)))
    }

    fn stable(&self) -> Version {
        self.app.stable.clone().expect("a version in service")
    }

    fn probe(&mut self) {
        let Rollout { version, server, is_canary } = self.app.rollout.take().expect("a rollout");
        match server {
            Fate::Fails => self.fail_rollout(),
            Fate::Succeeds if is_canary => {
                self.app.canary = Some(version);
                self.app.outcome = Some("succeeded");
            }
            Fate::Succeeds => self.promote(version),
        }
    }

    fn promote(&mut self, version: Version) {
        self.app.previous = self.app.stable.replace(version);
        self.app.outcome = Some("succeeded");
    }

    fn fail_rollout(&mut self) {
        if self.app.stable.is_none() {
            self.delete();
        }
        self.app.rollout = None;
        self.app.outcome = Some("failed");
    }

    fn delete(&mut self) {
        self.app = App::default();
        for (name, task) in std::mem::take(&mut self.tasks) {
            // Its retries find no app.
            self.ended.extend((0..=task.retries).map(|_| (name, "failed")));
            self.orphans.extend((task.retries > 0).then_some(name));
        }
    }

    fn start_task(&mut self, name: TaskName, version: &Version, fate: Fate, retries: u32) {
        let process = format!("{name:?} {} {}", version.label(), self.secret);
        self.starts.push(process.clone());
        self.tasks.insert(name, Task { process, fate, retries });
    }

    /// The command exits, and so does that of each retry.
    fn exit(&mut self, name: TaskName) {
        while let Some(fate) = self.tasks.get(&name).map(|task| task.fate) {
            self.end_task(name, if fate == Fate::Succeeds { "succeeded" } else { "failed" });
        }
    }

    fn end_task(&mut self, name: TaskName, state: &'static str) {
        let Task { fate, retries, .. } = self.tasks.remove(&name).expect("a running task");
        self.ended.push((name, state));
        match (name, state) {
            (_, "succeeded") => {}
            (TaskName::Release(_), _) => self.fail_rollout(),
            (_, "failed" | "lost") if retries > 0 => self.start_task(name, &self.stable(), fate, retries - 1),
            _ => {}
        }
    }

    /// What starts without a request: servers, workers and the schedule's next task.
    fn start_processes(&mut self) {
        self.released.extend(self.servers());
        let before = std::mem::take(&mut self.workers);
        let Some(stable) = self.app.stable.clone() else { return };
        if stable.has_worker {
            let worker = |number| format!("worker.{number} {} {}", stable.label(), self.secret);
            self.workers = (1..=self.app.scale).map(worker).collect();
            self.starts.extend(self.workers.difference(&before).cloned());
        }
        if self.app.has_schedule && !self.tasks.contains_key(&TaskName::Tick) {
            self.start_task(TaskName::Tick, &stable, Fate::Succeeds, 0);
        }
    }
}
