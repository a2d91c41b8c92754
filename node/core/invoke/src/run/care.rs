//! Looks after a function's container beyond one call: its output between calls, its version and its limits.

use std::{sync::Arc, time::Instant};

use protocol::{Activation, ActivationStatus, ByteSize, call::ActionCall};
use whisp_containers::{Lease, app::OutputSink};
use whisp_entities::resolved::ResolvedAction;

use crate::context::{AffectedPools, Context};
use whisp_records::logs::{ProcessLabel, log_key};

/// What logs name as the process of the output between calls.
const IDLE_PROCESS: &str = "idle";

/// Begins to look after the container that has just been initialized for `work`.
pub(super) async fn begin(context: &Context, work: &ActionCall, action: &ResolvedAction, lease: &mut Lease) {
    if lease.is_unpooled() {
        return;
    }
    let generation = context.pool_of(lease, work, action).generation;
    lease.watch_idle(idle_output(context, work, action, generation)).await;
    // The version may have been replaced before it had a pool.
    context.affected_pools.extend([AffectedPools::Action(action.action.fqn())]);
}

/// Opens the action's log with the first line, because most containers write none.
fn idle_output(context: &Context, work: &ActionCall, action: &ResolvedAction, generation: u64) -> OutputSink {
    let Some(logs) = context.logs.clone() else { return Box::new(|_, _| {}) };
    let (entities, generations) = (context.entities.clone(), context.generations.clone());
    let (keys, namespace) = (Arc::clone(&context.keys), work.namespace.clone());
    let key = log_key(&namespace, generation, &action.recorded.filter_name);
    let version = action.version.clone();
    let limit = ByteSize::mib(action.action.limits.logs_mb.into());
    let mut sink: Option<OutputSink> = None;
    Box::new(move |stream, bytes| {
        // Like records, the lines would reveal what the calls were about.
        if entities.limits_in_effect(&namespace).store_activations == Some(false) {
            return;
        }
        // The logs of a deleted user may have been purged already, and the name may have another user.
        let has_user =
            || !matches!(keys.owner(&namespace), Ok(None)) && generations.current(&namespace).number == generation;
        if sink.is_none() && has_user() {
            let label = ProcessLabel { version: &version, process: IDLE_PROCESS, task: None };
            sink = Some(logs.sink_of(key.clone(), label, limit));
        }
        sink.iter_mut().for_each(|sink| sink(stream, bytes));
    })
}

/// The line for the log of `record`, if its container must be replaced because it is near a limit.
pub(super) fn check_limits(lease: &Lease, record: &Activation) -> Option<String> {
    let result = record.response.result.as_ref().map_or("", |result| result.as_str());
    let error = (record.response.status != ActivationStatus::Success).then_some(result);
    let used = lease.vitals.as_ref()?.exhausted(error, Instant::now())?;
    tracing::info!(container = lease.container.name(), %used, "replacing a container near its limit");
    if used.is_of_sandbox() {
        lease.replace_template();
    }
    Some(format!("The container is replaced, because it uses {used}."))
}
