//! Checks that all nodes of a cluster of level 1 use the same Raft timers for `meta`. Their acknowledgements do not
//! state the timers that read leases depend on, so a node with different ones does not start while others run.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::{
    NodeId,
    cluster::NodeTable,
    peer::lease::{GetTimers, MetaTimers},
};
use raft_store::{
    Store, StoreError, Timers,
    mistakes::{Mistake, makes},
};
use tokio::runtime::Handle;
use whisp_base::task::boxed;
use whisp_transport::peers::Peers;

use crate::raft::group;

/// Short, because the peer may be down, but enough for the four round trips of a first call.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Why this node must not take part.
#[derive(Debug, thiserror::Error)]
pub enum TimersError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "`raft.meta` is {here} in this node's configuration and {there} on the node at {address}; \
         all nodes must have the same: to change it, stop them all first, or upgrade them all and run \
         `whisp cluster finalize`"
    )]
    Differ { here: String, there: String, address: String },
}

impl TimersError {
    pub(crate) fn differ(here: Timers, there: Timers, address: &str) -> Self {
        Self::Differ { here: here.to_string(), there: there.to_string(), address: address.to_owned() }
    }
}

/// Compares `timers` with those of the members in `store` and `known`, skipping unresponsive ones. Serves this node's
/// timers only after the check passes, so that a misconfigured node does not keep others from starting.
///
/// Call again with `in_session`, when a majority is reachable. Of nodes that started simultaneously with different
/// timers, the larger group continues.
///
/// # Errors
/// [`TimersError`].
#[boxed]
pub async fn agree(
    peers: &Peers,
    store: &Store,
    me: NodeId,
    known: &[(NodeId, String)],
    timers: Timers,
    in_session: bool,
) -> Result<(), TimersError> {
    if makes(Mistake::HasOtherTimers) {
        return Ok(());
    }
    let mine = MetaTimers::from(timers);
    let others = other_members(peers, store, me, known)?.into_iter();
    let asked =
        others.map(|(node, address)| async move { (peers.call(node, &GetTimers, REQUEST_TIMEOUT).await, address) });
    let (mut alike, mut differ) = (1, Vec::new());
    for (answer, address) in join_all(asked).await {
        match answer {
            Ok(theirs) if theirs != mine => differ.push(TimersError::differ(timers, theirs.into(), &address)),
            Ok(_) => alike += 1,
            Err(error) => tracing::debug!(address, %error, "failed to get Raft timers from peer"),
        }
    }
    let must_end = !in_session || differ.len() >= alike;
    if let Some(error) = differ.pop().filter(|_| must_end) {
        return Err(error);
    }
    peers.serve(&Handle::current(), move |_, _: GetTimers| async move { mine });
    Ok(())
}

/// The members in `store` and `known` other than `me`. Also tells `peers` their addresses.
pub(crate) fn other_members(
    peers: &Peers,
    store: &Store,
    me: NodeId,
    known: &[(NodeId, String)],
) -> Result<Vec<(NodeId, String)>, StoreError> {
    let table = group::setting::<NodeTable>(store, NodeTable::SETTING)?.map(|table| table.value).unwrap_or_default();
    let mut others: Vec<_> = table.members().map(|entry| (entry.node, entry.address.clone())).collect();
    others.extend_from_slice(known);
    others.retain(|(node, address)| *node != me && !address.is_empty());
    others.iter().for_each(|(node, address)| peers.learn(*node, address));
    Ok(others)
}
