//! Reopens the flows around a step that became a dead letter, so that its redrive continues them.

use protocol::{
    ActivationId, ActivationStatus, RawJson,
    call_stats::{HTTP_STATUS, WEB_ERROR},
    flow::{Awaiting, Flow, Frame, Progress},
    retry::{DeadLetter, annotation},
};
use whisp_entities::{
    resolved::ResolvedAction,
    retry_policy,
    versions::{CANARY_ANNOTATION, PINNED_ANNOTATION},
};

use super::conductor_version;

/// The flows of `ended` that failed with its step, under new ids. `None` if the step's failure went to a conductor.
///
/// A composition that was told of the failure has already continued, so it and the flows around it are left out.
/// An internal error, such as the loss of a node, ends every flow without asking a conductor.
pub(crate) fn reopen(ended: Flow, letter: &DeadLetter, now_ms: u64) -> Option<Flow> {
    let has_failed = |frame: &Frame| {
        letter.status == ActivationStatus::WhiskError
            || !matches!(frame.progress, Progress::Composition { awaiting: Awaiting::Component { .. }, .. })
    };
    let mut left_out: Vec<Frame> = ended.outer.into_iter().chain([ended.top]).collect();
    let mut frames = left_out.split_off(left_out.iter().rposition(|frame| !has_failed(frame)).map_or(0, |at| at + 1));

    let ids: Vec<_> = frames.iter().map(|_| ActivationId::new(now_ms)).collect();
    for (depth, Frame { record, .. }) in frames.iter_mut().enumerate() {
        (record.activation_id, record.start_ms, record.duration_ms) = (ids[depth], now_ms, Some(0));
        record.cause = depth.checked_sub(1).map(|parent| ids[parent]);
        if let (Some(component), Some(nested)) = (record.logs.last_mut(), ids.get(depth + 1)) {
            *component = nested.to_string();
        }
    }
    let outermost = &mut frames.first_mut()?.record.annotations;
    // The later steps keep the policy that they had from a frame that is left out.
    let inherited = left_out.iter().rev().find_map(|frame| frame.record.annotations.get(retry_policy::ANNOTATION));
    if let Some(policy) = inherited.filter(|_| outermost.get(retry_policy::ANNOTATION).is_none()) {
        outermost.set(retry_policy::ANNOTATION, policy.clone());
    }
    outermost.set("topmost", true);
    outermost.remove("causedBy");
    outermost.remove(HTTP_STATUS);
    outermost.remove(WEB_ERROR);
    outermost.remove(annotation::UNCONFIRMED);
    outermost.set(annotation::REDRIVE_OF, RawJson::string(&letter.id.to_string()));
    Some(Flow { top: frames.pop()?, outer: frames, steps: ended.steps, blocking: false })
}

/// If the step of `flow` is a run of its conductor, ends the hold on its version, because the redrive may follow a fix.
/// Returns false for any other step, and if the caller chose the version.
pub(crate) fn release_conductor(flow: &mut Flow) -> bool {
    let is_routed = is_routed_conductor(flow);
    if is_routed {
        flow.top.record.annotations.remove(conductor_version::ANNOTATION);
    }
    is_routed
}

/// If the step of `flow` is a run of its conductor, makes `action` the version of that run and the later ones, unless
/// the caller chose a version.
pub(crate) fn reroute_conductor(flow: &mut Flow, action: &ResolvedAction) {
    if is_routed_conductor(flow) {
        let record = &mut flow.top.record;
        record.version = action.action.version;
        record.annotations.remove(CANARY_ANNOTATION);
        record.annotations.0.extend(action.version_annotation());
    }
}

fn is_routed_conductor(flow: &Flow) -> bool {
    super::awaits_conductor(flow) && flow.top.record.annotations.get(PINNED_ANNOTATION).is_none()
}
