//! Asks the host what a plan's changes would cost, and adds the losses that planning has found.

use std::collections::BTreeMap;

use whisp_client::{Error, dependents::Findings, platform};
use whisp_public_api::bodies::dependents::{Change, Dependent, DependentsQuery, Effect, Kind, Reason};

use super::{
    Operation, renamed_rules,
    step::{Request, Step},
};
pub(super) use crate::app::dependents::{confirm_deletion, takeover};
use crate::{EntityKind, Project, app::dependents::kind, host::Host};

pub(super) fn find(host: &Host, project: &Project, steps: &[Step]) -> Result<Findings, Error> {
    if platform::is_wsk() {
        return Ok(Findings::default());
    }
    let query = DependentsQuery { project: project.declared_name.clone(), changes: changes(steps) };
    let of_host = Findings::ask(&host.client, &host.namespace, &query)?;
    let doubled = renamed_rules::find(host, project, steps)?;
    // The first report of a takeover counts, and the host's is only a note if the project has no name.
    Ok(steps.iter().flat_map(|step| &step.losses).chain(&doubled).chain(of_host.all()).cloned().collect())
}

/// The loss of what somebody has done to an entity since its last deployment. `text` is a clause.
pub(super) fn manual_change(entity: EntityKind, name: &str, text: String) -> Dependent {
    Dependent::loss(kind(entity), name, Reason::ManualChange, text)
        .with_remedy("to keep that, make the same change in the project")
}

/// A trigger and its feed are two steps, but one change.
fn changes(steps: &[Step]) -> Vec<Change> {
    let mut effects = BTreeMap::new();
    for step in steps {
        let Some(effect) = effect(step) else { continue };
        let known = effects.entry((kind(step.change.entity), &step.change.name)).or_insert(effect);
        if effect == Effect::Recreate {
            *known = effect;
        }
    }
    effects.into_iter().map(|((kind, name), effect)| Change::new(kind, name, effect)).collect()
}

/// `None` if the host has nothing to say about `step`.
fn effect(step: &Step) -> Option<Effect> {
    let ends_feed = |request: &Request| matches!(request, Request::StopFeed(_) | Request::StartFeed(..));
    match step.change.operation {
        _ if kind(step.change.entity) == Kind::Api => None,
        Operation::Create => None,
        Operation::Update if step.requests.iter().any(ends_feed) => Some(Effect::Recreate),
        Operation::Update if step.change.details.iter().any(|detail| detail == "location") => Some(Effect::Recreate),
        Operation::Update => Some(Effect::Replace),
        Operation::Delete => Some(Effect::Delete),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Map;

    use super::*;
    use crate::host;

    #[test]
    fn only_a_feed_that_starts_anew_is_recreated() {
        let feed = || host::name("whisk.system", "state/changes");
        let steps = [
            Step::new(Operation::Update, EntityKind::Trigger, "restarted", Vec::new()),
            Step::new(Operation::Update, EntityKind::Feed, "restarted", vec![Request::StartFeed(feed(), Map::new())]),
            Step::new(Operation::Update, EntityKind::Trigger, "switched", vec![Request::StopFeed(feed())]),
            Step::new(Operation::Create, EntityKind::Feed, "switched", vec![Request::StartFeed(feed(), Map::new())]),
            Step::new(Operation::Update, EntityKind::Feed, "updated", vec![Request::UpdateFeed(feed(), Map::new())]),
            Step::new(Operation::Create, EntityKind::Feed, "missing", vec![Request::StartFeed(feed(), Map::new())]),
            Step::new(Operation::Delete, EntityKind::Sequence, "p/steps", Vec::new()),
            Step::new(Operation::Delete, EntityKind::Route, "GET /a/b", Vec::new()),
        ];
        let expected = [
            Change::new(Kind::Action, "p/steps", Effect::Delete),
            Change::new(Kind::Trigger, "restarted", Effect::Recreate),
            Change::new(Kind::Trigger, "switched", Effect::Recreate),
            Change::new(Kind::Trigger, "updated", Effect::Replace),
        ];
        assert_eq!(changes(&steps), expected);
    }
}
