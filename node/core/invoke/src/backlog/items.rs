//! How the items of [maps](protocol::map), and their steps, differ from other accepted work on the node that runs them.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use protocol::{
    Activation, ActivationId, ActivationStatus, RawJson,
    command::AcceptedWork,
    map::{ENDS_MAP, is_map},
    messages,
};
use whisp_cluster::sessions::lifecycle::Waiting;

use super::{Backlog, Session};
use crate::{
    context::Context,
    job::{Job, failure},
    start::Visibility,
};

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

/// Marks the `record` of a rejected item if all further items of its map would be rejected too.
pub(super) fn mark_if_fatal(record: &mut Activation, visibility: Visibility) {
    let is_removed = record.response == failure(ActivationStatus::ApplicationError, messages::ACTION_REMOVED);
    let error = match visibility {
        Visibility::Hidden => USER_GONE,
        Visibility::Normal if is_removed => ACTION_GONE,
        Visibility::Normal => return,
    };
    record.annotations.set(ENDS_MAP, RawJson::string(error));
}

/// [`Context::stores`] for an item or one of its steps. Its map has the result, so only a failure needs a record.
pub(super) fn stores(context: &Context, work: &AcceptedWork, record: &Activation) -> bool {
    let status = record.response.status;
    let is_of_interest = (status != ActivationStatus::Success || work.extra_logging) && !record.response.is_cancelled();
    let stores = is_of_interest && context.wants_record(context.config.store_accepted, work, status);
    if !stores {
        context.meter.add(record);
    }
    stores
}
