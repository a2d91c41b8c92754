//! What follows an activation's response: its logs, its container and its record.

use std::sync::Arc;

use protocol::{Activation, ActivationStatus, limits::PAYLOAD_HINT};
use whisp_containers::{
    Lease,
    backend::{CollectedLogs, LogRequest, PendingLogs},
    logs::node_line,
};

use super::{Used, care, forks, isolation};
use crate::context::Context;
use whisp_records::logs::mask::check_key_limit;

/// What is left to do with the record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ending {
    /// The shard holds the activation as unfinished, so it must be ended there even if its record is not stored.
    pub accepted: bool,
    pub store: bool,
}

/// Work deferred until after the response: collects logs, passes the container to `free` if it is reusable, and submits
/// the record. `until` is dropped after the commit.
pub(crate) async fn end(
    context: &Context,
    used: Used,
    record: Arc<Activation>,
    ending: Ending,
    free: impl FnOnce(Option<Lease>),
    until: impl Send + 'static,
) {
    let (record, held) = collect_logs(context, used, record, free).await;
    let records = &context.records;
    // Acquire the permit before releasing the container, so that a slow disk applies backpressure.
    let place = match ending {
        Ending { accepted: false, store: false } => None,
        Ending { accepted, .. } => records.place(&record, accepted).await,
    };
    held.release();
    if let Some(place) = place {
        records.finish(record, ending.store, place, until).await;
    }
}

/// Like [`end`] for a step of an accepted flow, whose record is returned instead: it commits with the next step. That
/// needs no permit, because a flow cannot produce another record before this one is committed.
pub(crate) async fn end_step(
    context: &Context,
    used: Used,
    record: Arc<Activation>,
    free: impl FnOnce(Option<Lease>),
) -> Arc<Activation> {
    let (record, held) = collect_logs(context, used, record, free).await;
    held.release();
    record
}

/// What an activation holds after its logs are collected. Either way, holding it slows its container down.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one, and a box would cost every call")]
enum Held<F> {
    Container(Used, F),
    /// The container was freed before the logs arrived.
    Logs(PendingLogs),
}

impl<F: FnOnce(Option<Lease>)> Held<F> {
    fn release(self) {
        match self {
            Self::Container(used, free) => release(used, free),
            Self::Logs(pending) => drop(pending),
        }
    }
}

/// Completes and counts `record`. Passes the container to `free` first if its logs can be collected without it.
async fn collect_logs<F: FnOnce(Option<Lease>)>(
    context: &Context,
    mut used: Used,
    mut record: Arc<Activation>,
    free: F,
) -> (Arc<Activation>, Held<F>) {
    let developer_error = record.response.status == ActivationStatus::DeveloperError;
    let request =
        LogRequest { limit: used.log_limit, wait_for_sentinels: !developer_error && !used.is_killed, developer_error };
    if let Some(stream) = &used.findings.stream {
        Arc::make_mut(&mut record).annotations.0.push(stream.annotation());
    }
    let cpu_lap = used.lease.as_ref().and_then(Lease::end_call);
    if let Some(lap) = cpu_lap {
        context.meter.calls.add_cpu_time(&record, lap);
    }
    let cpu_until_timeout = cpu_lap.map(|lap| lap.used).filter(|_| used.has_timed_out);
    let explains_size = used.log_limit.bytes() > 0 && has_oversized_result(context, &record);
    let mut notes = std::mem::take(&mut used.findings.notes);
    if let Some(lease) = &used.lease {
        forks::end_call(lease, &record.response, used.reusable, &mut notes);
    }
    let reason_to_replace = |lease| care::check_limits(lease, &record).or_else(|| check_key_limit(lease));
    if let Some(note) = used.lease.as_ref().and_then(reason_to_replace) {
        used.reusable = false;
        notes.push(note);
    }
    isolation::end_call(&mut used, &mut record);
    if let Some(cpu_time) = cpu_until_timeout {
        notes.push(format!("The action got {} milliseconds of CPU time before its time limit.", cpu_time.as_millis()));
    }
    notes.retain(|_| used.log_limit.bytes() > 0);
    let reusable = used.lease.as_mut().filter(|_| used.reusable);
    let (mut logs, held) = if let Some(mut pending) = reusable.and_then(|lease| lease.container.detach_logs(request)) {
        release(used, free);
        ((&mut pending).await, Held::Logs(pending))
    } else {
        let logs = match &mut used.lease {
            None => CollectedLogs::default(),
            Some(lease) => match lease.container.concurrent_logs() {
                Some(logs) => logs.collect(record.activation_id, request),
                None => lease.container.collect_logs(request).await,
            },
        };
        used.reusable &= !logs.unreliable;
        (logs, Held::Container(used, free))
    };
    for note in notes {
        // OpenWhisk's warning about incomplete logs stays last.
        logs.lines.insert(logs.lines.len().saturating_sub(developer_error.into()), node_line(&note));
    }
    if explains_size {
        // OpenWhisk's error ends with the truncated result, so it cannot name the setting.
        logs.lines.push(node_line(&format!("The result is too large. {PAYLOAD_HINT}")));
    }
    if !logs.lines.is_empty() {
        // The node's own lines stay last.
        Arc::make_mut(&mut record).logs.splice(..0, logs.lines);
    }
    context.metrics.ended(&record);
    (record, held)
}

fn has_oversized_result(context: &Context, record: &Activation) -> bool {
    let limit = || context.entities.limits_in_effect(&record.namespace).sizes.payload.bytes();
    record.response.status == ActivationStatus::ApplicationError
        && record.response.size.is_some_and(|size| size > limit())
}

fn release(used: Used, free: impl FnOnce(Option<Lease>)) {
    // Dropping a lease destroys its container.
    free(used.lease.filter(|_| used.reusable));
}
