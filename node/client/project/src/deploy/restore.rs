//! Undoes the changes of a deployment that has failed, from snapshots that were taken just before each of them.

mod actions;
mod apps;
mod entities;
mod triggers;

use std::{
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use whisp_api_spec::swagger::protection;
use whisp_client::{Error, output};

use self::{actions::ActionSnapshot, apps::AppSnapshot, triggers::TriggerSnapshot};
use super::{
    Operation,
    interruption::Interruption,
    step::{Request, Step},
};
use crate::{
    EntityKind,
    host::{self, Host, Stored},
    project::Id,
};

/// How long a restoration waits for a host that is unavailable, as during an election.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(15);
const OUTAGE_POLL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Journal {
    /// In the order of their first changes.
    entries: Vec<Entry>,
}

struct Entry {
    id: Id,
    subject: String,
    /// A failed read matters only if the deployment fails too.
    before: Result<Snapshot, Error>,
}

/// `None` stands for an entity that did not exist.
enum Snapshot {
    Package(Option<Stored>),
    Action(Option<ActionSnapshot>),
    App(AppSnapshot),
    Trigger(Option<TriggerSnapshot>),
    Rule(Option<Stored>),
    Api(Option<Value>),
}

/// Whether a restoration had anything to do. A request without an answer may have changed nothing.
#[derive(PartialEq, Eq)]
enum Undone {
    Nothing,
    Restored,
    Removed,
}

impl Journal {
    /// Call it just before `step` runs.
    pub fn record(&mut self, host: &Host, step: &Step) {
        let id = unit_of(step);
        if self.entries.iter().all(|entry| entry.id != id) {
            let subject = if id.0 == "apis" { format!("API {}", id.1) } else { step.subject() };
            self.entries.push(Entry { before: Snapshot::take(host, &id.1, step), id, subject });
        }
    }

    /// Reports each entity on stderr. Returns the steps that stay in effect, or may.
    pub fn restore<'a>(mut self, host: &Host, steps: &'a [Step], interruption: &Interruption) -> Vec<&'a Step> {
        let steps_of = |id: &Id| -> Vec<&'a Step> {
            steps.iter().filter(|step| !step.sent().is_empty() && unit_of(step) == *id).collect()
        };
        self.entries.retain(|entry| !steps_of(&entry.id).is_empty());
        self.entries.reverse();
        // Earlier versions of apps, builds and feeds need the earlier inputs.
        self.entries.sort_by_key(|entry| !matches!(entry.before, Ok(Snapshot::Package(Some(_)))));

        let (mut has_restored, mut left, mut is_reachable) = (false, Vec::new(), true);
        let mut in_effect: Vec<&Step> = steps.iter().filter(|step| !step.sent().is_empty()).collect();
        for Entry { id, subject, before } in self.entries {
            is_reachable = is_reachable && answers(host);
            if !is_reachable {
                left.push(format!("{subject} was not restored: the host does not answer"));
                continue;
            }
            let steps = steps_of(&id);
            match before.and_then(|before| before.restore(host, &id.1, &steps)) {
                Ok(undone) => {
                    steps.iter().for_each(|step| interruption.undone(&step.subject()));
                    in_effect.retain(|step| unit_of(step) != id);
                    has_restored |= undone != Undone::Nothing;
                    undone.report(&subject);
                }
                Err(error) => left.push(format!("{subject} was not restored: {error}")),
            }
        }
        left.iter().for_each(output::warning);
        if has_restored && left.is_empty() {
            output::stderr_line("The project is as it was before this deployment.");
        }
        in_effect
    }
}

impl Undone {
    fn report(&self, subject: &str) {
        let line = match self {
            Self::Nothing => return,
            Self::Restored => format!("restored {subject}"),
            Self::Removed => format!("removed {subject} again"),
        };
        output::stderr_line(&output::clean(&line));
    }
}

impl Snapshot {
    fn take(host: &Host, name: &str, step: &Step) -> Result<Self, Error> {
        let exists = step.change.operation == Operation::Update || step.change.entity == EntityKind::Feed;
        let read = || exists.then(|| entities::read(host, step.change.entity.collection(), name)).transpose();
        Ok(match step.change.entity {
            EntityKind::Package | EntityKind::Binding => Self::Package(read()?),
            EntityKind::Action if step.is_app => Self::App(AppSnapshot::take(host, step)?),
            EntityKind::Action | EntityKind::Sequence => {
                Self::Action(read()?.map(|stored| ActionSnapshot::take(host, stored)).transpose()?)
            }
            EntityKind::Trigger | EntityKind::Feed => {
                Self::Trigger(read()?.map(|stored| TriggerSnapshot::take(host, stored)))
            }
            EntityKind::Rule => Self::Rule(read()?),
            EntityKind::Route | EntityKind::Api => {
                let api = host.apis()?.remove(name);
                api.iter().try_for_each(|api| host::check_not_purged(&api.purged_namespaces))?;
                Self::Api(api.map(|api| api.document))
            }
        })
    }

    /// `steps` are those that have changed the entity, and there is at least one.
    fn restore(self, host: &Host, name: &str, steps: &[&Step]) -> Result<Undone, Error> {
        let first = steps[0];
        match self {
            Self::Package(Some(before)) => entities::restore_package(host, &before, first),
            Self::Action(Some(before)) => before.restore(host, first),
            Self::Package(None) | Self::Action(None) => {
                entities::current(host, first).and_then(|_| entities::remove(host, first))
            }
            Self::App(before) => before.restore(host, first),
            Self::Trigger(before) => triggers::restore(host, before, steps),
            Self::Rule(Some(before)) => entities::restore_rule(host, &before),
            Self::Rule(None) => entities::remove(host, first),
            Self::Api(Some(mut document)) => {
                if let Some(current) = host.apis()?.get(name) {
                    protection::state_policies(&current.document, &mut document);
                }
                let apidoc = json!({ "namespace": host.namespace, "swagger": document.to_string() });
                host.client
                    .post(&host.gateway("createApi.http"), &json!({ "apidoc": apidoc }))
                    .map(|_| Undone::Restored)
            }
            Self::Api(None) => entities::delete(host, &host.gateway("deleteApi.http").query("basepath", name)),
        }
    }
}

/// What is restored as a whole: a trigger with its feed, and an API with its routes.
fn unit_of(step: &Step) -> Id {
    match step.requests.first() {
        Some(Request::Post(_, body)) if step.change.entity == EntityKind::Route => {
            ("apis", body["apidoc"]["gatewayBasePath"].as_str().unwrap_or_default().to_owned())
        }
        _ => step.id(),
    }
}

fn answers(host: &Host) -> bool {
    let deadline = Instant::now() + OUTAGE_TIMEOUT.min(host.reconnect_timeout);
    while host.client.namespace().is_err_and(|error| error.status().is_none_or(|status| status >= 500)) {
        if Instant::now() >= deadline {
            return false;
        }
        thread::sleep(OUTAGE_POLL);
    }
    true
}
