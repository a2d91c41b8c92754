//! The series of a namespace's actions, tasks and triggers that have had no call yet.

use std::{collections::BTreeMap, iter::once, ops::ControlFlow};

use protocol::{
    EntityName, FullyQualifiedName,
    annotations::WEB_EXPORT,
    app::App,
    call_stats::{CallCounts, CallType, Callee, MAX_SERIES},
    codec,
    command::MetaKey,
    entity::{Action, Collection, Entity, Exec},
};
use raft_store::{MetaReader, StoreError};
use whisp_entities::resolved::filter_name;

use super::FunctionSeries;

/// Adds a series of zeros to `totals` for everything that the namespace can call and that lacks one, up to
/// [`MAX_SERIES`]. Its own actions come first, the newest first. Blocks.
pub fn complete(
    meta: &MetaReader,
    namespace: &EntityName,
    totals: Vec<(Callee, CallCounts)>,
) -> Result<Vec<FunctionSeries>, StoreError> {
    let new = |callee: Callee, counts: CallCounts| FunctionSeries::new((Some(namespace.clone()), callee), counts);
    let mut all: BTreeMap<Callee, FunctionSeries> =
        totals.into_iter().map(|(callee, counts)| (callee.clone(), new(callee, counts))).collect();
    let mut add = |callee: Callee, serves_http: bool| {
        let has_room: bool = all.len() < MAX_SERIES as usize;
        if has_room || all.contains_key(&callee) {
            all.entry(callee.clone()).or_insert_with(|| new(callee, CallCounts::default())).serves_http |= serves_http;
        }
        has_room
    };
    for name in names(meta, namespace, Collection::Actions, None)? {
        let Some(Entity::Action(action)) = read(meta, name)? else { continue };
        for (callee, serves_http) in callees(&action, None) {
            add(callee, serves_http);
        }
    }
    for trigger in names(meta, namespace, Collection::Triggers, None)? {
        add(Callee { name: trigger.name.as_str().into(), call_type: CallType::Trigger }, false);
    }
    'bindings: for binding in names(meta, namespace, Collection::Packages, None)? {
        for name in bound_actions(meta, namespace, &binding)? {
            let Some(Entity::Action(action)) = read(meta, name)? else { continue };
            if !callees(&action, Some(&binding)).all(|(callee, serves_http)| add(callee, serves_http)) {
                break 'bindings;
            }
        }
    }
    Ok(all.into_values().collect())
}

/// The series of `action`, and whether each counts HTTP responses.
fn callees(action: &Action, binding: Option<&FullyQualifiedName>) -> impl Iterator<Item = (Callee, bool)> {
    let name = filter_name(action.path.package.as_ref(), binding, &action.name);
    let own: CallType = call_type(action);
    let is_web = action.annotations.get(WEB_EXPORT).is_some_and(|value| value.as_str() == "true");
    let other: Option<(CallType, bool)> = match own {
        CallType::App => Some((CallType::Task, false)),
        _ => is_web.then_some((CallType::Refusal, true)),
    };
    let types = once((own, is_web || own == CallType::App)).chain(other);
    types.map(move |(call_type, serves_http)| (Callee { name: name.clone(), call_type }, serves_http))
}

/// The actions that `namespace` may call through its package `name`, if that is a binding.
fn bound_actions(
    meta: &MetaReader,
    namespace: &EntityName,
    name: &FullyQualifiedName,
) -> Result<Vec<FullyQualifiedName>, StoreError> {
    let Some(Entity::Package(package)) = read(meta, name.clone())? else { return Ok(Vec::new()) };
    let Some(binding) = &package.binding else { return Ok(Vec::new()) };
    match read(meta, binding.fqn())? {
        Some(Entity::Package(bound)) if bound.publish || bound.namespace == *namespace => {
            names(meta, &bound.namespace, Collection::Actions, Some(&bound.name))
        }
        _ => Ok(Vec::new()),
    }
}

fn names(
    meta: &MetaReader,
    namespace: &EntityName,
    collection: Collection,
    package: Option<&EntityName>,
) -> Result<Vec<FullyQualifiedName>, StoreError> {
    let mut names: Vec<FullyQualifiedName> = Vec::new();
    meta.visit_names(namespace, collection, package, &mut |name| {
        names.push(name);
        if names.len() < MAX_SERIES as usize { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(names)
}

/// `None` also for a corrupt entity, which its other readers report.
fn read(meta: &MetaReader, name: FullyQualifiedName) -> Result<Option<Entity>, StoreError> {
    Ok(meta.get(&MetaKey::Entity(name))?.and_then(|stored| codec::decode::<Entity>(&stored.value).ok()))
}

fn call_type(action: &Action) -> CallType {
    match action.exec {
        Exec::Sequence { .. } => CallType::Sequence,
        _ if action.is_conductor() => CallType::Composition,
        _ if matches!(App::of(action), Ok(Some(_))) => CallType::App,
        _ => CallType::Function,
    }
}
