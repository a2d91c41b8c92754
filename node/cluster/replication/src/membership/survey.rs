//! Asks the other nodes who votes in their groups. The shard map names only the wanted voters, and a shard that has lost
//! its quorum never gets them.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::{join, join_all};
use openraft::async_runtime::WatchReceiver;
use protocol::{
    NodeId,
    peer::{Call, PeerCall},
};
use raft_store::{GroupId, Raft};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_base::task::boxed;

use super::{
    TableError,
    reachability::{Quorum, Reachable, VoterLayout},
};
use crate::{
    health::{ClusterHealth, ReplicaState},
    health_monitor::probe::Probe,
    raft::{Groups, node_table::unreadable},
};

/// Short, because `whisp status` waits for it.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// A node that takes longer to answer counts as down.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const SURVEY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a survey waits for a voter that lags, as each does for a moment after an election.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);

/// The voters of a group, as one replica knows them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Voters {
    pub group: u32,
    /// The term and index of the membership entry.
    pub since: (u64, u64),
    /// Several sets until a change is committed, because a replica that lacks its entry needs the old voters.
    pub configs: Vec<Vec<NodeId>>,
}

impl Voters {
    pub fn of(group: GroupId, raft: &Raft) -> Option<Self> {
        let (committed, membership) = {
            let metrics = raft.metrics();
            let now = metrics.borrow_watched();
            (now.committed_membership_config.clone(), now.membership_config.clone())
        };
        let since = membership.log_id().map(|id| (id.leader_id.term, id.index))?;
        let replaced =
            committed.get_joint_config().iter().filter(|voters| !membership.get_joint_config().contains(voters));
        let configs = replaced.chain(membership.get_joint_config()).filter(|voters| !voters.is_empty());
        let configs = configs.map(|voters| voters.iter().copied().map(NodeId).collect());
        Some(Self { group: group.number(), since, configs: configs.collect() })
    }
}

#[derive(Serialize, Deserialize)]
struct GetVoters;

impl PeerCall for GetVoters {
    const CALL: Call = Call::GET_VOTERS;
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

    #[boxed]
    pub(super) async fn surveyed_quorums(&self, reachable: &Reachable) -> Result<Vec<Quorum>, TableError> {
        Ok(self.surveyed_layout(reachable).await?.quorums(reachable))
    }

    /// Like [`Self::local_layout`], with what the `reachable` nodes know now.
    #[boxed]
    pub async fn surveyed_layout(&self, reachable: &Reachable) -> Result<VoterLayout, TableError> {
        Ok(self.settled_layout(reachable, STATUS_TIMEOUT).await?.1)
    }

    /// Like [`Self::survey_layout`], but asks again for a moment while a voter lags.
    pub(super) async fn settled_layout(
        &self,
        asked: &Reachable,
        within: Duration,
    ) -> Result<(Reachable, VoterLayout), TableError> {
        let deadline = Instant::now() + CATCH_UP_WAIT;
        loop {
            let (live, layout) = self.survey_layout(asked, within).await?;
            let lags = |voter: NodeId| live.contains(voter) && layout.health.progress(voter) == ReplicaState::Lagging;
            if !layout.voters().into_iter().any(lags) || Instant::now() >= deadline {
                return Ok((live, layout));
            }
            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
    }

    /// The nodes that answer now and have not stalled, the quorums that they form, and their health.
    pub(super) async fn live_quorums(&self) -> Result<(Reachable, Vec<Quorum>, Arc<ClusterHealth>), TableError> {
        let (live, layout) = self.survey_layout(&Reachable(None), PROBE_TIMEOUT).await?;
        let quorums = layout.quorums(&live);
        Ok((live.without(|node| layout.health.progress(node) == ReplicaState::Stalled), quorums, layout.health))
    }

    /// Those of `asked` that answer, with their voters and health reports. Gossip takes seconds to miss a node.
    async fn survey_layout(&self, asked: &Reachable, within: Duration) -> Result<(Reachable, VoterLayout), TableError> {
        self.shared_health().refresh.notify_one();
        let probe = |node| async move { (node, self.peers().call(node, &Probe::default(), within).await) };
        let probes = join_all(self.peers_among(asked)?.into_iter().map(probe));
        let (surveyed, answers) = join(self.survey(asked, within), probes).await;
        let (live, voters) = surveyed?;
        let mut health = Arc::unwrap_or_clone(self.health());
        health.reports.extend(answers.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?.report))));
        // A brief lag in the last report of a failed leader says nothing about the present.
        for (_, report) in health.reports.iter_mut().filter(|(node, _)| !live.contains(**node)) {
            report.followers.retain(|(.., state)| *state > ReplicaState::Lagging);
        }
        Ok((live, self.layout_of(&voters, Arc::new(health)).map_err(unreadable)?))
    }

    fn peers_among(&self, asked: &Reachable) -> Result<Vec<NodeId>, TableError> {
        let nodes = self.node_table()?.value.0.into_iter().map(|entry| entry.node);
        Ok(nodes.filter(|node| *node != self.node() && asked.contains(*node)).collect())
    }

    /// Those of `asked` that answer, and their answers. Includes this node, and removed ones, which may still vote.
    pub(super) async fn survey(
        &self,
        asked: &Reachable,
        within: Duration,
    ) -> Result<(Reachable, Vec<Voters>), TableError> {
        let answers =
            join_all(self.peers_among(asked)?.into_iter().map(|node| async move {
                self.peers().call(node, &GetVoters, within).await.map(|voters| (node, voters))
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
