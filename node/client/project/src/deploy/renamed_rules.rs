//! Finds the rules that a rename would leave running beside their successors, so that every event or tick runs twice.

use std::collections::BTreeSet;

use whisp_client::Error;
use whisp_public_api::bodies::dependents::{Dependent, Kind, Reason};

use super::{Operation, step::Step};
use crate::{
    EntityKind, Project, function_schedule,
    host::{self, Host},
    marker,
    project::{Entity, Id, Reference, Spec},
};

/// A rule that has left the manifest counts as renamed if `steps` create one with its trigger or its action. The `schedule`
/// of a renamed function shares neither, so any new schedule counts as its successor.
pub(super) fn find(host: &Host, project: &Project, steps: &[Step]) -> Result<Vec<Dependent>, Error> {
    let created: BTreeSet<Id> =
        steps.iter().filter(|it| it.change.operation == Operation::Create).map(Step::id).collect();
    let resolve = |it: &Reference| Some(host::name(it.namespace.as_ref().unwrap_or(&host.namespace), &it.name));
    let new_rules: Vec<_> = (project.entities.iter().filter(|entity| created.contains(&entity.id())))
        .filter_map(|entity| match &entity.spec {
            Spec::Rule { trigger, action, active: None | Some(true) } => {
                Some((entity.name.as_str(), resolve(trigger), resolve(action)))
            }
            _ => None,
        })
        .collect();
    let Some(owner) = project.declared_name.as_deref().filter(|_| !new_rules.is_empty()) else { return Ok(Vec::new()) };
    let handled: BTreeSet<Id> = project.entities.iter().map(Entity::id).chain(steps.iter().map(Step::id)).collect();
    let collection = EntityKind::Rule.collection();
    let mut found = Vec::new();
    for (name, listed) in host.list(collection)? {
        if marker::owner(&listed.annotation_map()) != Some(owner) || handled.contains(&(collection, name.clone())) {
            continue;
        }
        let stored = host.get_brief(collection, &host.own(&name))?.found();
        let Some(stored) = stored.filter(|stored| stored.status == "active") else { continue };
        let successor = new_rules.iter().find(|(new, trigger, action)| {
            *trigger == host::rule_target(&stored.trigger)
                || *action == host::rule_target(&stored.action)
                || function_schedule::is_rule_name(new) && function_schedule::is_rule_name(&name)
        });
        if let Some((successor, ..)) = successor {
            let text = format!("it has left the manifest, but would keep running beside the new rule {successor}");
            let loss = Dependent::loss(Kind::Rule, &name, Reason::References, text);
            found.push(loss.with_remedy("pass --prune to delete it"));
        }
    }
    Ok(found)
}
