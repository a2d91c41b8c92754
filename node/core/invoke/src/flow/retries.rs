//! Which steps of a flow are retried, and which leave a dead letter.

use std::{collections::HashSet, sync::Arc};

use protocol::{
    Activation, EntityName, FullyQualifiedName, RawJson,
    call_stats::http_status,
    entity::Exec,
    flow::{Awaiting, Flow, Frame, Progress},
    retry::{
        RetryPolicy,
        annotation::{UNCONFIRMED, UNRETRIED},
    },
};
use whisp_entities::{
    Entities,
    resolved::{ActionType, ResolvedAction},
    retry_policy,
};

use super::OnFailure;
use whisp_records::web::HttpOutcome;

/// Marks a running frame whose steps [keep their input](keeps_input).
pub(super) const KEEPS_INPUT: &str = "keepsInput";
/// The search for a retryable component gives up after this many actions, and assumes that there is one.
const MAX_SEARCHED: usize = 1000;

/// How a blocking flow continues after its caller got an error instead of 202.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unconfirmed {
    /// Its steps are retried, unless the dead letters are full.
    WithRetries,
    /// The backlog is full, so no step may wait in backoff.
    WithoutRetries,
}

/// The policy of a step that has none of its own: that of the innermost frame with one.
pub(crate) fn policy(flow: &Flow) -> Option<RetryPolicy> {
    let policy = frames(flow).rev().find_map(|frame| retry_policy::of(&frame.record.annotations));
    policy.filter(|_| !is_unretried(flow))
}

/// Whether the steps of `flow` keep their input even without a policy.
pub(crate) fn keeps_input(flow: &Flow) -> bool {
    frames(flow).any(|frame| frame.record.annotations.get(KEEPS_INPUT).is_some())
}

/// Whether a failure of the next step would leave a dead letter without a policy, because no conductor would receive it.
pub(super) fn leaves_letter(flow: &Flow) -> bool {
    let awaits_component =
        |frame: &Frame| matches!(frame.progress, Progress::Composition { awaiting: Awaiting::Component { .. }, .. });
    keeps_input(flow) && !frames(flow).any(awaits_component)
}

/// Gives the innermost frame of `flow` the `inherited` terms. Its own policy takes precedence.
pub(super) fn inherit(flow: &mut Flow, inherited: OnFailure) {
    if inherited.keeps_input {
        flow.top.record.annotations.set(KEEPS_INPUT, true);
    }
    if let Some(RetryPolicy { max, backoff_ms }) = inherited.policy.filter(|_| policy(flow).is_none()) {
        let annotation = serde_json::json!({ "max": max, "backoff": format!("{backoff_ms}ms") });
        flow.top.record.annotations.set(retry_policy::ANNOTATION, RawJson::from(annotation));
    }
}

/// [`Flow::outermost`], to be annotated.
pub(crate) fn outermost_mut(flow: &mut Arc<Flow>) -> &mut Activation {
    let Flow { outer, top, .. } = Arc::make_mut(flow);
    &mut outer.first_mut().unwrap_or(top).record
}

pub(crate) fn mark_unconfirmed(flow: &mut Arc<Flow>, unconfirmed: Unconfirmed) {
    let record = outermost_mut(flow);
    if http_status(record).is_some() {
        HttpOutcome::STILL_RUNNING.annotate(record);
    }
    let annotations = &mut record.annotations;
    annotations.set(UNCONFIRMED, true);
    if unconfirmed == Unconfirmed::WithoutRetries {
        annotations.set(UNRETRIED, true);
    }
}

pub(crate) fn is_unconfirmed(flow: &Flow) -> bool {
    flow.outermost().annotations.get(UNCONFIRMED).is_some()
}

pub(crate) fn is_unretried(flow: &Flow) -> bool {
    flow.outermost().annotations.get(UNRETRIED).is_some()
}

/// Whether a step after the current one may have a policy of its own. A conductor may call any action.
pub(crate) async fn may_retry_later(entities: &Entities, flow: &Flow) -> bool {
    let mut components = Vec::new();
    for frame in frames(flow) {
        let Progress::Sequence { remaining } = &frame.progress else { return true };
        components.extend_from_slice(remaining);
    }
    has_retryable(entities, &flow.top.record.namespace, components).await
}

/// [`may_retry_later`] for an invocation of `action` by `caller` that has not begun.
pub(crate) async fn may_retry_steps(entities: &Entities, caller: &EntityName, action: &ResolvedAction) -> bool {
    match &action.action.exec {
        Exec::Sequence { components } => has_retryable(entities, caller, components.clone()).await,
        _ => action.action_type == ActionType::Conductor,
    }
}

/// Searches the versions in service of `names` and of their components.
async fn has_retryable(entities: &Entities, caller: &EntityName, mut names: Vec<FullyQualifiedName>) -> bool {
    let mut seen = HashSet::new();
    while let Some(name) = names.pop() {
        if seen.len() >= MAX_SEARCHED {
            return true;
        }
        if !seen.insert(name.clone()) {
            continue;
        }
        // A component that is missing has no policy.
        let Ok(action) = entities.resolve(caller, &name).await else { continue };
        for version in [Some(&action), action.stable_version()].into_iter().flatten() {
            if version.action_type == ActionType::Conductor || retry_policy::of(&version.action.annotations).is_some() {
                return true;
            }
            if let Exec::Sequence { components } = &version.action.exec {
                names.extend_from_slice(components);
            }
        }
    }
    false
}

/// The outermost first.
fn frames(flow: &Flow) -> impl DoubleEndedIterator<Item = &Frame> {
    flow.outer.iter().chain([&flow.top])
}
