//! Builds the record of one sequence or composition as it runs.

use std::sync::Arc;

use protocol::{
    Activation, ActivationStatus, FullyQualifiedName, RawJson, Revision,
    activation::Response,
    annotations::{FEED, is_feed},
    call::ActionCall,
    entity::{ActionLimits, Exec, Parameter, Parameters},
    flow::{Awaiting, Flow, Frame, Progress},
    messages,
};
use whisp_base::clock;
use whisp_entities::{
    resolve::invoked_name,
    resolved::{ResolvedAction, limits_annotation},
    retry_policy,
};

use super::{conductor_version, outside, passed_error, retries::KEEPS_INPUT};
use crate::job::failure;
use whisp_records::{activations::record::origin, web};

/// Holds the revision of a frame's action while it runs, if that can name another namespace.
const WRITTEN_AT: &str = "writtenAt";

/// The frame of `work`, an invocation of the sequence or conductor `action`.
pub(super) fn open(work: &ActionCall, action: &ResolvedAction) -> Frame {
    let (stored, recorded, now_ms) = (&action.action, &action.recorded, clock::unix_ms());
    let mut annotations = vec![
        Parameter::new("topmost", work.cause.is_none()),
        Parameter::new("path", recorded.path.clone()),
        Parameter::new("waitTime", now_ms.saturating_sub(work.received_ms)),
        Parameter::new("kind", RawJson::string("sequence")),
    ];
    annotations.extend(recorded.binding.clone().map(|binding| Parameter::new("binding", binding)));
    annotations.extend(action.version_annotation());
    annotations.extend(origin(work));
    // Its steps then need the role that a feed action needs.
    annotations.extend(is_feed(&stored.annotations).then(|| Parameter::new(FEED, true)));
    // The steps inherit the policy from here.
    if retry_policy::of(&stored.annotations).is_some() {
        annotations.extend(stored.annotations.0.iter().find(|entry| entry.key == retry_policy::ANNOTATION).cloned());
    }
    let is_foreign = |name: &FullyQualifiedName| name.path.namespace != work.namespace;
    if !matches!(&stored.exec, Exec::Sequence { components } if !components.iter().any(is_foreign)) {
        annotations.push(Parameter::new(WRITTEN_AT, action.revision.0));
    }
    let progress = match &stored.exec {
        Exec::Sequence { components } => Progress::Sequence { remaining: components.iter().rev().cloned().collect() },
        Exec::Managed { .. } | Exec::Blackbox { .. } => {
            annotations.push(Parameter::new("conductor", true));
            Progress::Composition {
                conductor: invoked_name(&stored.fqn(), action.binding.as_ref()),
                conductor_runs: 0,
                awaiting: Awaiting::Conductor,
            }
        }
    };
    let record = Activation {
        namespace: work.namespace.clone(),
        name: stored.name.clone(),
        version: stored.version,
        subject: work.subject.clone(),
        activation_id: work.activation_id,
        cause: work.cause,
        start_ms: now_ms,
        end_ms: None,
        duration_ms: Some(0),
        response: Response { status: ActivationStatus::Success, result: None, size: None },
        logs: Vec::new(),
        annotations: Parameters(annotations),
        publish: false,
        filter_name: Arc::clone(&recorded.filter_name),
    };
    Frame { record, limits: stored.limits, max_memory_mb: None, components: 0, progress }
}

/// When the names that `frame` calls were written. A frame of release 0.7.0 does not say, and counts as older than any purge.
pub(super) fn written_at(frame: &Frame) -> Revision {
    Revision(frame.record.annotations.get(WRITTEN_AT).and_then(|index| index.read().ok()).unwrap_or(0))
}

/// The record of `frame`, which ends with `response`.
pub(super) fn close(frame: Frame, response: Response) -> Activation {
    let mut record = frame.record;
    for name in [outside::ANNOTATION, passed_error::ANNOTATION, conductor_version::ANNOTATION, KEEPS_INPUT, WRITTEN_AT]
    {
        record.annotations.remove(name);
    }
    if let Some(memory_mb) = frame.max_memory_mb {
        record.annotations.set("limits", limits_annotation(&ActionLimits { memory_mb, ..frame.limits }));
    }
    record.annotations.0.extend(protocol::cancel::annotation(&response));
    // Steps run on different nodes, whose clocks may differ.
    Activation { end_ms: Some(clock::unix_ms().max(record.start_ms)), response, ..record }
}

/// Ends the innermost frame with `response` and returns its record. `None` if it is the outermost, which stays.
pub(super) fn pop(flow: &mut Flow, response: &Response) -> Option<Activation> {
    let parent = flow.outer.pop()?;
    let ended = std::mem::replace(&mut flow.top, parent);
    flow.top.max_memory_mb = flow.top.max_memory_mb.max(ended.max_memory_mb);
    add_duration(&mut flow.top, &ended.record);
    let mut record = close(ended, response.clone());
    web::annotate_step(Some(flow), &mut record);
    Some(record)
}

pub(super) fn add_duration(frame: &mut Frame, component: &Activation) {
    let total = frame.record.duration_ms.unwrap_or(0).saturating_add(component.duration_ms.unwrap_or(0));
    frame.record.duration_ms = Some(total);
}

/// The size of the conductor state that `flow` has saved.
pub(crate) fn state_bytes(flow: &Flow) -> usize {
    let bytes = |frame: &Frame| match &frame.progress {
        Progress::Composition { awaiting: Awaiting::Component { state: Some(state) }, .. } => state.as_str().len(),
        Progress::Composition { .. } | Progress::Sequence { .. } => 0,
    };
    flow.outer.iter().chain([&flow.top]).map(bytes).sum()
}

pub(super) fn is_sequence(frame: &Frame) -> bool {
    matches!(frame.progress, Progress::Sequence { .. })
}

pub(super) fn too_long(frame: &Frame) -> &'static str {
    if is_sequence(frame) { messages::SEQUENCE_TOO_LONG } else { messages::COMPOSITION_TOO_LONG }
}

/// The response of a frame that the platform could not continue.
pub(super) fn internal_error(frame: &Frame) -> Response {
    let text = if is_sequence(frame) { messages::SEQUENCE_FAILED } else { messages::COMPOSITION_FAILED };
    failure(ActivationStatus::WhiskError, text)
}
