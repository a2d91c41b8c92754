//! How the items of [maps](protocol::map), and their steps, differ from other accepted work on the node that runs them.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{
    Activation, ActivationId, ActivationStatus, RawJson,
    call::ActionCall,
    error_cause,
    flow::{Awaiting, Flow, Progress},
    incident::{error_text, shorten},
    map::{ENDS_MAP, FAILED_TO_START, RETURNED, is_map, share::ItemRates},
    messages,
};
use whisp_base::clock;
use whisp_cluster::sessions::lifecycle::Waiting;
use whisp_entities::{check_action_limits, resolved::ResolvedAction};

use super::{Backlog, Session, in_flight::ClaimGuard};
use crate::{
    context::Context,
    job::{Job, failure},
    start::{Rejection, Visibility},
};
use whisp_records::activations::record;

/// The error of a map whose version no longer resolves.
pub(crate) const ACTION_GONE: &str = "The action was deleted, or the version that the map ran is no longer available.";
const USER_GONE: &str = "The user who started the map was blocked or deleted.";
/// How often a running item checks that its map has not stopped. Each check is a read at the shard's leader.
const STOP_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn is_item(job: &Job) -> bool {
    job.work.cause.is_some_and(is_map)
}

pub(super) fn is_item_or_step(job: &Job) -> bool {
    map_of(job).is_some()
}

/// The map that `job` is an item of, or a step of an item.
pub(super) fn map_of(job: &Job) -> Option<ActivationId> {
    job.flow.as_ref().map_or(job.work.cause, |flow| flow.outermost().cause).filter(|cause| is_map(*cause))
}

/// The session in which an item may run without a committed start, so that its container does not wait for the disk.
///
/// An item may run twice, so a replica that lags does no harm. One that has lost an owner needs a start like other work.
/// The shard then counts its losses, and gives up an item that takes its nodes down.
pub(super) fn local_grant(backlog: &Backlog, waiting: Waiting) -> Option<Session> {
    let session = backlog.session().filter(|_| waiting.attempt == 0)?;
    let assignment = backlog.context.groups.local_assignment(waiting.shard, waiting.id)?;
    (assignment == (session.id, waiting.attempt)).then_some(session)
}

/// Cancels the running `job` once its shard has ended it, if it belongs to a map.
pub(super) async fn cancel_when_stopped(context: &Context, job: &Job) -> Infallible {
    if is_item_or_step(job) {
        let (groups, id) = (&context.groups, job.work.activation_id);
        loop {
            tokio::time::sleep(STOP_INTERVAL).await;
            // Without an answer, the item keeps running.
            if let Ok(None) = Box::pin(groups.accepted_work(groups.shard_of(&job.work.namespace), id)).await {
                break;
            }
        }
        let root = job.flow.as_ref().map_or(id, |flow| flow.outermost().activation_id);
        context.active.cancel(root, Instant::now());
    }
    std::future::pending().await
}

/// The end of an item that goes back to its map without running: the limits were lowered since it was admitted, or it
/// `needs_start` where starts have just failed.
pub(super) async fn return_of(backlog: &Backlog, job: &Job, needs_start: bool) -> Option<Box<Rejection>> {
    let admitted = job.admitted_under?;
    let rates = backlog.context.entities.rates(&job.work.namespace).await.map_or(admitted, ItemRates::from);
    if !(rates.is_stricter_than(admitted) || needs_start && is_in_cooldown(backlog, job)) {
        return None;
    }
    let response = failure(ActivationStatus::WhiskError, "The item was returned to its map.");
    let mut record = record::fallback(&job.work, None, response, clock::unix_ms());
    record.annotations.set(RETURNED, true);
    Some(record.into())
}

pub(super) fn is_return(record: &Activation) -> bool {
    record.annotations.get(RETURNED).is_some()
}

/// Ends an item with the `record` of its return. It counts as no call.
pub(super) async fn finish_return(context: &Context, record: Activation, claim: ClaimGuard) {
    if let Some(place) = context.records.place(&record, true).await {
        context.records.finish(Arc::new(record), false, place, claim).await;
    }
}

pub(super) fn is_in_cooldown(backlog: &Backlog, job: &Job) -> bool {
    map_of(job).is_some_and(|map| backlog.start_cooldowns.includes(map))
}

/// Marks the `record` of a rejected item or step if others of its map would be rejected too.
pub(super) async fn mark_rejection(backlog: &Backlog, job: &Job, record: &mut Activation, visibility: Visibility) {
    let is_removed = record.response == failure(ActivationStatus::ApplicationError, messages::ACTION_REMOVED);
    match visibility {
        Visibility::Hidden if is_item(job) => record.annotations.set(ENDS_MAP, RawJson::string(USER_GONE)),
        Visibility::Normal if is_item(job) && is_removed => {
            record.annotations.set(ENDS_MAP, RawJson::string(ACTION_GONE))
        }
        Visibility::Hidden => {}
        Visibility::Normal => {
            let action = job.action(&backlog.context.entities).await.ok().flatten();
            let limits = backlog.context.entities.limits_in_effect(&job.work.namespace);
            let exceeds_limits =
                action.as_ref().is_some_and(|action| check_action_limits(&action.action, &limits).is_err());
            // The other application errors are about the input.
            if record.response.status != ActivationStatus::ApplicationError || is_removed || exceeds_limits {
                mark_failed_start(backlog, job, action.as_deref(), record);
            }
        }
    }
}

/// Marks the `record` of an item or step that has failed before `action` got its input, unless the input may be the cause:
/// it overrides an init parameter, or has led a conductor to this action.
pub(super) fn mark_failed_start(
    backlog: &Backlog,
    job: &Job,
    action: Option<&ResolvedAction>,
    record: &mut Activation,
) {
    let context = &backlog.context;
    let depends_on_input = !job.work.init_env.is_empty() || job.flow.as_deref().is_some_and(is_conducted);
    let Some(map) = map_of(job).filter(|_| !depends_on_input) else {
        return;
    };
    let live = context.members.live();
    let takers = live.iter().filter(|peer| peer.load.takes_work());
    let other_hosts = action.map_or(0, |action| context.hosts(action).among(takers).len());
    record.annotations.set(FAILED_TO_START, 1 + other_hosts as u64);
    // Without a cause, the map's status would show viewers the error itself.
    if error_cause::of(record).is_none()
        && record.annotations.get(error_text::SECRETS_IN_ERROR).is_some()
        && let Some(masked) = error_text::masked(record)
    {
        record.annotations.set(error_cause::ANNOTATION, RawJson::string(&shorten(&masked, error_cause::MAX_BYTES)));
    }
    backlog.start_cooldowns.begin(map);
}

/// Whether a conductor has chosen the current step of `flow`.
fn is_conducted(flow: &Flow) -> bool {
    let mut frames = flow.outer.iter().chain([&flow.top]);
    frames.any(|frame| matches!(frame.progress, Progress::Composition { awaiting: Awaiting::Component { .. }, .. }))
}

/// [`Context::stores`] for an item or one of its steps. Its map has the result, so only a failure needs a record.
pub(super) fn stores(context: &Context, work: &ActionCall, record: &Activation) -> bool {
    let status = record.response.status;
    let is_of_interest = (status != ActivationStatus::Success || work.extra_logging) && !record.response.is_cancelled();
    let stores = is_of_interest && context.wants_record(context.config.store_accepted, work, status);
    if !stores {
        context.meter.add(record);
    }
    stores
}
