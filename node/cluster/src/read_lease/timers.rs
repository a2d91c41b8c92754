//! Checks that all nodes use the same Raft timers for `meta`. Read leases depend on that, so a node with different
//! timers does not start while others run.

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
use whisp_transport::peers::Peers;

use crate::raft::group;

const LOG_TARGET: &str = "node::cluster::timers";

/// Short, because the peer may be down.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Why this node must not take part.
#[derive(Debug, thiserror::Error)]
pub enum TimersError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "`raft.meta` is {here} in this node's configuration and {there} on the node at {address}; \
         all nodes must have the same: to change it, stop them all first"
    )]
    Differ { here: String, there: String, address: String },
}

/// Compares `timers` with those of the members in `store` and `known`, skipping unresponsive ones. Serves this node's
/// timers only after the check passes, so that a misconfigured node does not keep others from starting.
///
/// Call again with `in_session`, when a majority is reachable. Of nodes that started simultaneously with different
/// timers, the larger group continues.
///
/// # Errors
/// [`TimersError`].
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
    let mine = to_wire(timers);
    let table = group::setting::<NodeTable>(store, NodeTable::SETTING)?.map(|table| table.value).unwrap_or_default();
    let members = table.members().map(|entry| (entry.node, entry.address.clone()));
    let others = members.chain(known.iter().cloned()).filter(|(node, address)| *node != me && !address.is_empty());
    let asked = others.map(|(node, address)| async move {
        peers.learn(node, &address);
        (peers.call(node, &GetTimers, REQUEST_TIMEOUT).await, address)
    });
    let (mut alike, mut differ) = (1, Vec::new());
    for (answer, address) in join_all(asked).await {
        match answer {
            Ok(theirs) if theirs != mine => {
                differ.push(TimersError::Differ { here: text(mine), there: text(theirs), address });
            }
            Ok(_) => alike += 1,
            Err(error) => tracing::debug!(target: LOG_TARGET, address, %error, "failed to get Raft timers from peer"),
        }
    }
    let must_end = !in_session || differ.len() >= alike;
    if let Some(error) = differ.pop().filter(|_| must_end) {
        return Err(error);
    }
    peers.serve(&Handle::current(), move |_, _: GetTimers| async move { mine });
    Ok(())
}

/// Compares `timers` with the member at `address` before joining, so that the cluster does not admit a node that cannot
/// start.
///
/// # Errors
/// [`TimersError::Differ`].
pub(crate) async fn agree_with(peers: &Peers, address: &str, timers: Timers) -> Result<(), TimersError> {
    let mine = to_wire(timers);
    match peers.call_address(address, &GetTimers, REQUEST_TIMEOUT).await {
        Ok(theirs) if theirs != mine => {
            Err(TimersError::Differ { here: text(mine), there: text(theirs), address: address.to_owned() })
        }
        _ => Ok(()),
    }
}

fn to_wire(timers: Timers) -> MetaTimers {
    let us = |time: Duration| time.as_micros() as u64;
    MetaTimers {
        heartbeat_us: us(timers.heartbeat),
        election_min_us: us(timers.election_min),
        election_max_us: us(timers.election_max),
    }
}

/// As in a configuration file.
fn text(MetaTimers { heartbeat_us, election_min_us, election_max_us }: MetaTimers) -> String {
    let ms = |us: u64| us as f64 / 1e3;
    format!(
        "{{ heartbeat = \"{}ms\", election_min = \"{}ms\", election_max = \"{}ms\" }}",
        ms(heartbeat_us),
        ms(election_min_us),
        ms(election_max_us)
    )
}
