//! Asks the other nodes who votes in their groups. The shard map names only the wanted voters, and a shard that has lost
//! its quorum never gets them.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use protocol::{
    NodeId,
    peer::{Lane, PeerCall, level::GetCapabilities},
};
use raft_store::{GroupId, Raft};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_base::task::boxed;
use whisp_transport::peers::PeerError;

use super::{
    TableError,
    reachability::{Quorum, Reachable, VoterLayout},
};
use crate::raft::{Groups, node_table::unreadable};

/// Short, because `whisp status` waits for it.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// A node that takes longer to answer counts as down.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The voters of a group, as one replica knows them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Voters {
    pub group: u32,
    /// The term and index of the membership entry.
    pub since: (u64, u64),
    /// Two sets during a change.
    pub configs: Vec<Vec<NodeId>>,
}

impl Voters {
    pub fn of(group: GroupId, raft: &Raft) -> Option<Self> {
        let membership = raft.metrics().borrow_watched().membership_config.clone();
        let since = membership.log_id().map(|id| (id.leader_id.term, id.index))?;
        let configs = membership.get_joint_config().iter().map(|voters| voters.iter().copied().map(NodeId).collect());
        Some(Self { group: group.number(), since, configs: configs.collect() })
    }
}

/// Binaries before level 4 do not serve this call.
#[derive(Serialize, Deserialize)]
struct GetVoters;

impl PeerCall for GetVoters {
    const ID: u16 = 37;
    const LANE: Lane = Lane::Control;
    type Answer = Vec<Voters>;
}

impl Groups {
    pub(crate) fn serve_surveys(&self) {
        let groups = self.clone();
        self.peers().serve(&Handle::current(), move |_, GetVoters| std::future::ready(groups.local_voters()));
    }

    pub(super) fn local_voters(&self) -> Vec<Voters> {
        self.hosted_groups().iter().filter_map(|(group, raft)| Voters::of(*group, raft)).collect()
    }

    /// Like [`Self::quorums`], with the voters that the `reachable` nodes know.
    #[doc(hidden)]
    #[boxed]
    pub async fn surveyed_quorums(&self, reachable: &Reachable) -> Result<Vec<Quorum>, TableError> {
        Ok(self.surveyed_layout(reachable).await?.quorums(reachable))
    }

    #[doc(hidden)]
    #[boxed]
    pub async fn surveyed_layout(&self, reachable: &Reachable) -> Result<VoterLayout, TableError> {
        let (_, voters) = self.survey(reachable, STATUS_TIMEOUT).await?;
        self.layout_of(&voters).map_err(unreadable)
    }

    /// The nodes that answer now, and the quorums that they form. Gossip takes seconds to miss a node.
    pub(super) async fn live_quorums(&self) -> Result<(Reachable, Vec<Quorum>), TableError> {
        let (live, voters) = self.survey(&Reachable(None), PROBE_TIMEOUT).await?;
        let quorums = self.layout_of(&voters).map_err(unreadable)?.quorums(&live);
        Ok((live, quorums))
    }

    /// Those of `asked` that answer, and their answers. Includes this node, and removed ones, which may still vote.
    pub(super) async fn survey(
        &self,
        asked: &Reachable,
        within: Duration,
    ) -> Result<(Reachable, Vec<Voters>), TableError> {
        let mut nodes: Vec<NodeId> = self.node_table()?.value.0.iter().map(|entry| entry.node).collect();
        nodes.retain(|node| *node != self.node() && asked.contains(*node));
        let answers = join_all(nodes.into_iter().map(|node| async move {
            let answer = match self.peers().call(node, &GetVoters, within).await {
                // An older binary, or a process that has not started its groups.
                Err(PeerError::Unserved(_)) => self.peers().call(node, &GetCapabilities, within).await.map(|_| vec![]),
                answer => answer,
            };
            answer.map(|voters| (node, voters))
        }));
        let (mut live, mut known) = (BTreeSet::from([self.node()]), self.local_voters());
        for (node, voters) in answers.await.into_iter().flatten() {
            live.insert(node);
            known.extend(voters);
        }
        Ok((Reachable(Some(live)), known))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<GetVoters>();
    }
}
