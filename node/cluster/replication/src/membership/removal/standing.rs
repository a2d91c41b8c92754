//! Tells a node that began to leave on its last stop what has become of its membership.
//!
//! The node cannot know: it may have died before or after its removal committed, and an operator may have removed it
//! since. Members refuse the handshake of a removed node, so it asks without its identity.

use std::time::Duration;

use protocol::{
    NodeId,
    peer::{Call, PeerCall},
};
use raft_store::{Store, Tokens};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_base::task::boxed;
use whisp_transport::peers::{PeerError, Peers};

use crate::{
    membership::{TableError, shard_placement, tokens},
    raft::{Groups, node_table::read_registry},
};

const ASK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub struct GetStanding {
    pub cluster_id: String,
    pub node: NodeId,
    /// Whether the caller knows already that no group needs it.
    pub is_handed_over: bool,
}

impl PeerCall for GetStanding {
    const CALL: Call = Call::GET_STANDING;
    type Answer = Result<Standing, String>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It is a member, or a group still needs it. A node that lags says this too.
    Needed,
    /// It has removed itself, and others hold its data.
    Left,
    /// An operator has removed it, and others hold its data.
    Removed,
    /// The node that was asked belongs to another cluster.
    Foreign,
}

impl GetStanding {
    #[boxed]
    pub async fn ask(&self, peers: &Peers, address: &str) -> Result<Standing, PeerError> {
        peers.call_address(address, self, ASK_TIMEOUT).await?.map_err(PeerError::Unreachable)
    }

    async fn answer(&self, groups: &Groups) -> Result<Standing, TableError> {
        if self.cluster_id != groups.settings().cluster_id {
            return Ok(Standing::Foreign);
        }
        let registry = groups.registry()?;
        if !registry.is_removed(self.node) || !(self.is_handed_over || is_released(groups, self.node).await) {
            return Ok(Standing::Needed);
        }
        Ok(if registry.has_left(self.node) { Standing::Left } else { Standing::Removed })
    }
}

async fn is_released(groups: &Groups, node: NodeId) -> bool {
    !groups.is_member(node) && !shard_placement::released(groups, vec![node]).await.is_empty()
}

/// Starts to answer [`GetStanding`] on `runtime`.
pub fn serve(groups: &Groups, runtime: &Handle) {
    let here = groups.clone();
    groups.peers().serve(runtime, move |_, call: GetStanding| {
        let groups = here.clone();
        async move { call.answer(&groups).await.map_err(|error| error.to_string()) }
    });
}

/// The addresses of the other storage nodes, as `node` last knew them.
pub fn last_addresses(store: &Store, node: NodeId) -> Result<Vec<String>, TableError> {
    let registry = read_registry(store)?;
    let others = registry.storage_nodes().filter(|other| *other != node);
    Ok(others.filter_map(|other| Some(registry.table.get(other)?.address.clone())).collect())
}

/// The tokens with which a node returns. A `configured` one that it has never retired is from a rotation that it missed.
pub fn current_tokens(mut stored: Tokens, configured: Option<&str>) -> Tokens {
    if let Some(token) = configured.filter(|token| !stored.retired.contains(&tokens::fingerprint(token))) {
        token.clone_into(&mut stored.primary);
    }
    Tokens { secondary: None, ..stored }
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::GetStanding>();
    }
}
