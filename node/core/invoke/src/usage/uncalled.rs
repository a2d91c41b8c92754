//! The series of a namespace's actions that have had no call yet.

use std::{collections::BTreeMap, ops::ControlFlow};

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

/// Adds a series of zeros to `totals` for each action that lacks one, the newest first, up to [`MAX_SERIES`]. Blocks.
pub(crate) fn complete(
    meta: &MetaReader,
    namespace: &EntityName,
    totals: Vec<(Callee, CallCounts)>,
) -> Result<Vec<FunctionSeries>, StoreError> {
    let new = |callee: Callee, counts: CallCounts| FunctionSeries::new((Some(namespace.clone()), callee), counts);
    let mut all: BTreeMap<Callee, FunctionSeries> =
        totals.into_iter().map(|(callee, counts)| (callee.clone(), new(callee, counts))).collect();
    let mut names: Vec<FullyQualifiedName> = Vec::new();
    meta.visit_names(namespace, Collection::Actions, None, &mut |name| {
        names.push(name);
        if names.len() < MAX_SERIES as usize { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    for name in names {
        // Whoever reads a corrupt action reports it.
        let entity = meta.get(&MetaKey::Entity(name))?.and_then(|stored| codec::decode::<Entity>(&stored.value).ok());
        let Some(Entity::Action(action)) = entity else { continue };
        let name = filter_name(action.path.package.as_ref(), None, &action.name);
        let call_type = call_type(&action);
        let is_web = action.annotations.get(WEB_EXPORT).is_some_and(|value| value.as_str() == "true");
        let refusals = (is_web && call_type != CallType::App).then_some(CallType::Refusal);
        for call_type in [call_type].into_iter().chain(refusals) {
            let callee = Callee { name: name.clone(), call_type };
            if all.len() < MAX_SERIES as usize || all.contains_key(&callee) {
                let series = all.entry(callee.clone()).or_insert_with(|| new(callee, CallCounts::default()));
                series.serves_http |= is_web || call_type == CallType::App;
            }
        }
    }
    Ok(all.into_values().collect())
}

fn call_type(action: &Action) -> CallType {
    match action.exec {
        Exec::Sequence { .. } => CallType::Sequence,
        _ if action.is_conductor() => CallType::Composition,
        _ if matches!(App::of(action), Ok(Some(_))) => CallType::App,
        _ => CallType::Function,
    }
}
