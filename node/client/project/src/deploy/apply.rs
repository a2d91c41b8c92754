//! Executes a plan: checks its functions, makes its changes in order, and undoes them if one fails.

use std::collections::BTreeSet;

use whisp_client::{output, platform, signals};

use super::{
    Operation, Plan, Report, closing,
    interruption::Interruption,
    load_checks::{self, Failure, LoadChecks},
    restore::Journal,
    step::Step,
};
use crate::{EntityKind, Error, Project, host::Host, project::split_package};

const NOTHING_CHANGED: &str = "nothing was changed";

/// What protects a deployment.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Safety {
    /// It stops at the first failure, as wskdeploy does.
    #[default]
    None,
    /// A failure undoes the earlier changes.
    Restoring,
    /// Its functions are also initialized first, and keep their earlier versions.
    Checked,
}

impl Safety {
    pub fn of_command(no_check: bool) -> Self {
        match (platform::is_wsk(), no_check) {
            (true, _) => Self::None,
            (false, true) => Self::Restoring,
            (false, false) => Self::Checked,
        }
    }
}

pub(super) struct Execution<'a> {
    host: &'a Host,
    plan: Plan,
    interruption: &'a Interruption,
    on_step: &'a mut dyn FnMut(&Step),
    journal: Journal,
    /// The number of steps that have succeeded.
    done: usize,
}

impl<'a> Execution<'a> {
    pub fn new(host: &'a Host, plan: Plan, interruption: &'a Interruption, on_step: &'a mut dyn FnMut(&Step)) -> Self {
        Self { host, plan, interruption, on_step, journal: Journal::default(), done: 0 }
    }

    /// After a failure, prints on stderr what was restored and what was not.
    pub fn run(mut self, project: &Project) -> Result<Report, Error> {
        let total = self.plan.steps.len();
        let writes = self.plan.steps.iter().take_while(|step| step.change.operation != Operation::Delete).count();
        if let Err(error) = self.check(project).and_then(|()| self.run_until(writes)) {
            let left = self.journal.restore(self.host, &self.plan.steps, self.interruption);
            self.plan.recorder.iter().for_each(|recorder| recorder.withdraw(self.host, &left));
            return Err(error);
        }
        self.plan.recorder.iter().for_each(|recorder| recorder.finish(self.host, &self.plan.steps));
        // A deletion cannot be undone, so from here on the new project stays.
        let deleted = self.run_until(total);
        if deleted.is_err() && self.plan.safety != Safety::None {
            let left: Vec<String> = self.plan.steps[self.done..].iter().map(Step::subject).collect();
            output::warning(format_args!("the project is deployed, but these were not deleted: {}", left.join(", ")));
        }
        deleted.map(|()| self.plan.describe())
    }

    fn check(&mut self, project: &Project) -> Result<(), Error> {
        if self.plan.safety != Safety::Checked {
            return Ok(());
        }
        let Some(mut checks) = LoadChecks::of(self.host, project, &self.plan.steps)? else { return Ok(()) };
        let mut failures = checks.run(&mut self.plan.steps).map_err(|error| error.context(NOTHING_CHANGED))?;
        if !failures.is_empty() && failures.iter().all(|failure| failure.may_need_new_entities) {
            let creations = self.move_creations_first(&failures);
            self.run_until(creations)?;
            failures = checks.run(&mut self.plan.steps)?;
        }
        if !failures.is_empty() {
            return Err(load_checks::refusal(
                &failures,
                if self.done == 0 { NOTHING_CHANGED } else { "nothing was replaced" },
            ));
        }
        self.plan.warnings.append(&mut checks.warnings);
        Ok(())
    }

    /// Returns the number of new packages and actions that can be created without replacing anything, with the APIs
    /// that close them.
    fn move_creations_first(&mut self, failures: &[Failure]) -> usize {
        let steps = &mut self.plan.steps;
        let updates = steps.iter().filter(|step| step.change.operation == Operation::Update);
        let packages = updates.filter(|step| step.change.entity == EntityKind::Package);
        let outdated: BTreeSet<String> = packages.map(|step| step.change.name.clone()).collect();
        let is_early_creation = |Step { change, .. }: &Step| {
            change.operation == Operation::Create
                && change.entity <= EntityKind::Action
                && !outdated.contains(split_package(&change.name).0)
                && failures.iter().all(|failure| failure.name != change.name)
        };
        let early_apis = closing::early_apis(steps);
        let is_early = |step: &Step| is_early_creation(step) || early_apis.contains(&step.id());
        steps.sort_by_key(|step| !is_early(step));
        steps.partition_point(is_early)
    }

    fn run_until(&mut self, end: usize) -> Result<(), Error> {
        let total = self.plan.steps.len();
        if let Some(recorder) = &mut self.plan.recorder {
            recorder.begin(self.host, &self.plan.steps)?;
        }
        for step in &mut self.plan.steps[self.done..end] {
            let (operation, subject) = (step.change.operation, step.subject());
            if !self.interruption.begin_change(&subject) {
                return Err(whisp_client::Error::Reported(signals::INTERRUPTED as u8).into());
            }
            self.plan.lock.check()?;
            if self.plan.safety != Safety::None && operation != Operation::Delete {
                self.journal.record(self.host, step);
            }
            step.run(self.host, &mut self.plan.warnings).map_err(|error| {
                error.context(format_args!(
                    "stopped after {} of {total} changes, unable to {} {subject}",
                    self.done,
                    operation.verb()
                ))
            })?;
            (self.on_step)(step);
            self.done += 1;
        }
        Ok(())
    }
}
