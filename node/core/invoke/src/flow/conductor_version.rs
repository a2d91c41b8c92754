//! Keeps a composition on the version of its conductor's first run, because a conductor's state suits only the version
//! that wrote it. Until that run, the composition follows updates like any queued work.

use std::sync::Arc;

use protocol::{
    Activation, ErrorCode, FullyQualifiedName, Revision,
    flow::{Flow, Frame},
};
use whisp_entities::{Entities, EntityError, resolved::ResolvedAction, versions::Selector};

use super::{awaits_conductor, frame};

/// On a frame, the revision that it holds. On the record of a first run, its revision if an update has overtaken the frame.
pub(super) const ANNOTATION: &str = "conductorRevision";

fn held_by(frame: &Frame) -> Option<Revision> {
    revision_in(&frame.record)
}

fn revision_in(record: &Activation) -> Option<Revision> {
    record.annotations.get(ANNOTATION)?.read().ok().map(Revision)
}

/// Lets the `record` of the step of `flow` tell whoever continues the flow that it has run `action`.
pub(crate) fn note_run(flow: &Flow, action: &ResolvedAction, record: &mut Activation) {
    if awaits_conductor(flow) && held_by(&flow.top).is_none() && action.revision != frame::written_at(&flow.top) {
        record.annotations.set(ANNOTATION, action.revision.0);
    }
}

/// Makes the composition hold the version of `step`, if that was the first run of its conductor.
pub(super) fn hold(flow: &mut Flow, step: &Activation) {
    if awaits_conductor(flow) && held_by(&flow.top).is_none() {
        let (revision, version) = match revision_in(step) {
            Some(revision) => (revision, step.version),
            None => (frame::written_at(&flow.top), flow.top.record.version),
        };
        flow.top.record.annotations.set(ANNOTATION, revision.0);
        flow.top.record.version = version;
    }
}

/// The version that the step of `flow` runs, whose action `name` now resolves to `current`.
///
/// The held version is gone if its owner has withdrawn it, which any update of another namespace's conductor does.
pub(crate) async fn held_or(
    entities: &Entities,
    flow: &Flow,
    name: &FullyQualifiedName,
    current: Arc<ResolvedAction>,
) -> Result<Arc<ResolvedAction>, EntityError> {
    let held = held_by(&flow.top).filter(|held| awaits_conductor(flow) && *held != current.revision);
    let Some(held) = held else { return Ok(current) };
    match entities.resolve_version(&flow.top.record.namespace, name, Some(Selector::Revision(held))).await {
        Err(EntityError::Refused(ErrorCode::NotFound | ErrorCode::Forbidden, _)) => Ok(current),
        outcome => outcome,
    }
}
