//! Keeps a session open while the node runs.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use whisp_base::background::loops;
use whisp_cluster::{raft::Groups, sessions::lifecycle};
use whisp_invoke::Invoker;

use super::Shared;

/// The returned token stops the renewal.
pub(super) fn start(shared: &Shared<'_>, invoker: &Invoker) -> CancellationToken {
    let groups = shared.cluster.groups.clone();
    let name = shared.config.node_name.clone();
    let renewal = groups.stopped().child_token();
    let state = (groups, invoker.clone(), name, renewal.clone());
    loops::SESSION
        .spawn(shared.raft, state, |(groups, invoker, name, stop)| renew_session(groups, invoker, name, stop));
    renewal
}

/// Opens a new session whenever the current one expires, as it does when the process stalls for seconds. Shard leaders
/// fence the work started in the expired session.
async fn renew_session(groups: Groups, invoker: Invoker, name: String, session_renewal: CancellationToken) {
    let forever = async {
        loop {
            lifecycle::expired(&groups).await;
            tracing::warn!("session expired; other nodes take over the activations accepted by this node");
            invoker.end_session();
            while let Err(error) = lifecycle::next(&groups, &name).await {
                tracing::error!(
                    %error,
                    "failed to open a session; accepting no activations until a retry succeeds"
                );
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            invoker.begin_session();
        }
    };
    session_renewal.run_until_cancelled(forever).await;
}
