//! What nodes hold of a namespace outside Raft: apps' logs and statistics, and buffered records and usage.

use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use protocol::{
    EntityName,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_base::task;
use whisp_cluster::raft::ProposeError;
use whisp_invoke::{MemberAnswer, NodePurges};

use super::require_no_user;
use crate::admin::AdminState;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(8);
/// Longer, so that a node can say what failed.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Step {
    Count,
    /// Commits buffered records and usage, so that the shard can count and remove them.
    Flush,
    Remove,
}

#[derive(Serialize, Deserialize)]
struct PurgeNode(EntityName, Step);

impl PeerCall for PurgeNode {
    const CALL: Call = Call::PURGE_NODE;
    type Answer = Result<Counts, String>;
}

/// The numbers of apps for which a node has these after a step.
#[derive(Serialize, Deserialize)]
pub(super) struct Counts {
    pub logs: usize,
    pub statistics: usize,
}

/// Performs `step` on every member of the cluster.
pub(super) async fn everywhere(
    admin: &AdminState,
    namespace: &EntityName,
    step: Step,
) -> Result<Vec<MemberAnswer<Counts>>, ProposeError> {
    let call = |_| PurgeNode(namespace.clone(), step);
    let asked = admin.nodes.invoker.ask_members(CALL_TIMEOUT, "failed", call, |_, call| here(admin.clone(), call));
    asked.await.map_err(ProposeError::Fatal)
}

pub(super) fn serve_peers(admin: &AdminState, runtime: &Handle) {
    let state = admin.clone();
    admin.nodes.groups.peers().serve(runtime, move |_, call| here(state.clone(), call));
}

fn here(admin: AdminState, PurgeNode(namespace, step): PurgeNode) -> BoxFuture<'static, Result<Counts, String>> {
    Box::pin(async move {
        match step {
            Step::Count => {}
            Step::Flush => flush(&admin, &namespace).await?,
            Step::Remove => remove(&admin, namespace.clone()).await?,
        }
        let statistics = admin.apps.count_stats(&namespace);
        Ok(Counts { logs: admin.nodes.invoker.count_app_logs(&namespace), statistics })
    })
}

async fn flush(admin: &AdminState, namespace: &EntityName) -> Result<(), String> {
    let api_calls = admin.gateway.recorder().flushed(namespace);
    match tokio::time::timeout(FLUSH_TIMEOUT, join(admin.nodes.invoker.flush_activity(namespace), api_calls)).await {
        Ok((outcome, ())) => outcome.map_err(|error| error.to_string()),
        Err(_) => Err("it has records or usage that wait for disk space or a leader".to_owned()),
    }
}

async fn remove(admin: &AdminState, namespace: EntityName) -> Result<(), String> {
    // The call may have been delayed.
    require_no_user(admin, &namespace).await.map_err(|error| error.to_string())?;
    delete_statistics(admin, &namespace);
    let invoker = admin.nodes.invoker.clone();
    let removed = task::blocking(move || invoker.purge_app_logs(&namespace)).await;
    removed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// Deletes the statistics of apps and the metric series of functions.
pub(super) fn delete_statistics(admin: &AdminState, namespace: &EntityName) {
    admin.apps.purge_stats(namespace);
    NodePurges(&admin.nodes.invoker).delete_series(namespace);
}

#[cfg(test)]
mod tests {
    use protocol::codec::encode;

    use super::*;

    #[test]
    fn the_call_has_its_frozen_bytes() {
        let call = PurgeNode(EntityName::new("ns").unwrap(), Step::Remove);
        assert_eq!(encode(&call), b"\x01\x02\0\0\0\0\0\0\0ns\x02\0\0\0");
        assert_eq!(encode(&Counts { logs: 3, statistics: 4 }), b"\x01\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0");
    }
}
