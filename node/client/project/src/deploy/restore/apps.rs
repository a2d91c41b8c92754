//! Restores an app: its access, its version, its schedules and its host names.

use protocol::app::ingress::{Ingress, IngressChange};
use whisp_client::{Error, output};
use whisp_cron::AppSchedule;

use super::{Undone, actions::ActionSnapshot, entities};
use crate::{
    app::{hosts::Hosts, ingress, rollout, schedule},
    deploy::{
        Operation,
        step::{Request, Step},
    },
    host::{self, Host},
};

pub(super) struct AppSnapshot {
    hosts: Hosts,
    /// `None` for a new app.
    existing: Option<ExistingApp>,
}

struct ExistingApp {
    action: ActionSnapshot,
    ingress: Ingress,
    schedules: Vec<AppSchedule>,
}

impl AppSnapshot {
    pub fn take(host: &Host, step: &Step) -> Result<Self, Error> {
        let existing = (step.change.operation == Operation::Update).then(|| ExistingApp::read(host, &step.change.name));
        Ok(Self { existing: existing.transpose()?, hosts: Hosts::read(host)? })
    }

    pub fn restore(&self, host: &Host, step: &Step) -> Result<Undone, Error> {
        let name = &step.change.name;
        let mut has_new_version = false;
        for request in step.sent() {
            let Request::App { release, claims } = request else { continue };
            self.hosts.restore(host, name, claims)?;
            has_new_version = release.is_some();
            if release.as_ref().is_some_and(|release| release.bundle.processes.release.is_some()) {
                output::warning(format_args!("the effects of the release command of {name} are not undone"));
            }
        }
        if has_new_version {
            rollout::wait_for_earlier(host, name)?;
        }
        let Some(before) = &self.existing else {
            return entities::current(host, step).and_then(|_| entities::remove(host, step));
        };
        // The app closes before its earlier version serves again.
        let access = before.restore_ingress(host, name)?.access;
        if has_new_version {
            before.action.restore(host, step)?;
        }
        before.restore_schedules(host, name)?;
        if access != before.ingress.access {
            let command = format!("whisp app access {name} {}", before.ingress.access);
            return Err(Error::Failed(format!("only its access differs, which stays {access}; `{command}` widens it")));
        }
        Ok(Undone::Restored)
    }
}

impl ExistingApp {
    fn read(host: &Host, name: &str) -> Result<Self, Error> {
        let stored = host.client.get_as(&host::route("actions", &host.own(name)).query("code", false))?;
        Ok(Self {
            action: ActionSnapshot::take(host, stored)?,
            ingress: ingress::read(host, name)?.settings,
            schedules: schedule::read(host, name)?,
        })
    }

    /// A failed deployment never widens access. Returns the settings that the app now has.
    fn restore_ingress(&self, host: &Host, name: &str) -> Result<Ingress, Error> {
        let current = ingress::read(host, name)?.settings;
        let access = Some(self.ingress.access).filter(|before| *before > current.access);
        let change = IngressChange { access, https_redirect: Some(self.ingress.https_redirect) };
        if current.with(change) == current {
            return Ok(current);
        }
        Ok(ingress::apply(host, name, change)?.settings)
    }

    fn restore_schedules(&self, host: &Host, name: &str) -> Result<(), Error> {
        let current = schedule::read(host, name)?;
        for added in current
            .iter()
            .filter(|it| it.settings.managed && self.schedules.iter().all(|before| before.name != it.name))
        {
            entities::delete(host, &schedule::route(host, name, &added.name))?;
        }
        for changed in self.schedules.iter().filter(|before| !current.contains(before)) {
            host.client.put(&schedule::route(host, name, &changed.name), &changed.settings)?;
        }
        Ok(())
    }
}
