//! Replica consistency check. A log command makes each replica compute a checksum of its state at that index in the
//! background. The requesting node then collects and compares the checksums.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use protocol::{
    NodeId, ShardId,
    cluster::NodeTable,
    command::{CommandBody, MetaCommand, ShardOp},
    peer::{
        checksum::{BeginChecksum, Checksum, ChecksumAt, ChecksumBegun, GetChecksum},
        leader::NotDone,
    },
};
use raft_store::{GroupId, Raft};
pub use whisp_admin_api::{Compared, Replica, Verdict};
use whisp_base::{backoff::Backoff, task::boxed};

use super::{
    Groups, ProposeError,
    leader::{LeaderCall, write},
    node_table::TableError,
};

/// Per-attempt and total timeouts for starting a check. They are long so that busy nodes can be checked, and because
/// each retry makes every replica scan its whole state.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const BEGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one checksum poll, which peers answer without waiting.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a node that is unreachable or does not host the group.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Backoff between polls for a pending checksum.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

fn verdict_of(replicas: &[Replica]) -> Verdict {
    let mut sums = replicas.iter().filter_map(|replica| replica.sum);
    let first = sums.next();
    if sums.any(|sum| Some(sum) != first) {
        Verdict::Different
    } else if first.is_some() && replicas.iter().all(|replica| replica.sum.is_some()) {
        Verdict::Equal
    } else {
        Verdict::Unknown
    }
}

impl LeaderCall for BeginChecksum {
    type Done = ChecksumBegun;

    fn group(&self) -> GroupId {
        group_of(self.shard)
    }

    fn attempt_timeout(&self) -> Duration {
        ATTEMPT_TIMEOUT
    }

    async fn lead(&self, _groups: &Groups, raft: Raft) -> Result<ChecksumBegun, NotDone> {
        let body = match self.shard {
            None => CommandBody::Meta { origin: None, command: MetaCommand::Checksum },
            Some(_) => CommandBody::Shard(vec![ShardOp::Checksum]),
        };
        let (_, index) = write(&raft, body).await?;
        let metrics = raft.metrics();
        let now = metrics.borrow_watched();
        let replicas = now.membership_config.membership().nodes().map(|(node, _)| NodeId(*node)).collect();
        Ok(ChecksumBegun { index, replicas })
    }
}

fn group_of(shard: Option<ShardId>) -> GroupId {
    shard.map_or(GroupId::Meta, GroupId::Shard)
}

impl Groups {
    /// Starts serving checksum requests.
    pub(crate) fn serve_checksums(&self) {
        self.answer::<BeginChecksum>();
        let groups = self.clone();
        self.peers().serve(&tokio::runtime::Handle::current(), move |_, call: GetChecksum| {
            let sum = groups.checksum_here(&call);
            async { sum }
        });
    }

    fn checksum_here(&self, call: &GetChecksum) -> ChecksumAt {
        let group = group_of(call.shard);
        match self.hosted(group) {
            Some(_) => self.store().checksum_at(group, call.index),
            None => ChecksumAt::Elsewhere,
        }
    }

    /// Compares the replicas of all groups. Each node scans its groups one at a time; a replica that does not finish
    /// `within` that time counts as unresponsive.
    ///
    /// # Errors
    /// [`TableError::Unreadable`].
    #[boxed]
    pub async fn compare_replicas(&self, within: Duration) -> Result<Vec<Compared>, TableError> {
        let table = self.node_table()?.value;
        let deadline = Instant::now() + within;
        let groups = std::iter::once(None).chain(self.shards().map(Some));
        Ok(join_all(groups.map(|shard| self.compare(shard, &table, deadline))).await)
    }

    async fn compare(&self, shard: Option<ShardId>, table: &NodeTable, deadline: Instant) -> Compared {
        let group = group_of(shard).to_string();
        let ChecksumBegun { index, replicas } = match self.ask(&BeginChecksum { shard }, BEGIN_TIMEOUT).await {
            Ok(begun) => begun,
            Err(error) => {
                let error = match error {
                    ProposeError::Timeout => format!("leader did not respond within {BEGIN_TIMEOUT:?}"),
                    other => other.to_string(),
                };
                let (verdict, error) = (Verdict::Unknown, Some(error));
                return Compared { group, verdict, index: None, replicas: Vec::new(), error };
            }
        };
        let question = GetChecksum { shard, index };
        let (roster, lost) = (self.roster(), self.lost());
        let is_gone =
            |node: &NodeId| roster.evicted.contains(node) || !roster.role(*node).stores_data() && lost.contains(node);
        let replicas = replicas.into_iter().filter(|node| !is_gone(node)).map(|node| async move {
            let (sum, error) = match self.checksum_of(node, &question, deadline).await {
                Ok(sum) => (Some(sum), None),
                Err(error) => (None, Some(error)),
            };
            let name = table.get(node).map_or_else(|| node.to_string(), |entry| entry.name.clone());
            Replica { node: node.0, name, sum, error }
        });
        let replicas = join_all(replicas).await;
        Compared { group, verdict: verdict_of(&replicas), index: Some(index), replicas, error: None }
    }

    /// Polls `node` until its checksum is ready.
    async fn checksum_of(&self, node: NodeId, question: &GetChecksum, deadline: Instant) -> Result<Checksum, String> {
        let (mut backoff, mut worked) = (BACKOFF, Instant::now());
        loop {
            let answer = match node == self.node() {
                true => Ok(self.checksum_here(question)),
                false => self.peers().call(node, question, ANSWER_TIMEOUT).await,
            };
            let cause = match answer {
                Ok(ChecksumAt::Known(sum)) => return Ok(sum),
                Ok(ChecksumAt::Failed(cause)) => return Err(cause),
                Ok(ChecksumAt::Missed) => {
                    return Err("replica has just restarted or caught up; try again".to_owned());
                }
                Ok(ChecksumAt::Pending) => {
                    worked = Instant::now();
                    "checksum computation timed out".to_owned()
                }
                // It was made a member a moment ago.
                Ok(ChecksumAt::Elsewhere) => "node does not host the group yet".to_owned(),
                Err(error) => format!("no answer: {error}"),
            };
            if worked.elapsed() >= UNRESPONSIVE_TIMEOUT || Instant::now() >= deadline {
                return Err(cause);
            }
            backoff.sleep().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_equal_only_if_all_say_so() {
        let replica = |crc32: Option<u32>| Replica {
            node: 1,
            name: "n".to_owned(),
            sum: crc32.map(|crc32| Checksum { crc32, entries: 1, bytes: 1 }),
            error: None,
        };
        let verdict = |sums: &[Option<u32>]| verdict_of(&sums.iter().copied().map(replica).collect::<Vec<_>>());
        assert_eq!(verdict(&[Some(1)]), Verdict::Equal);
        assert_eq!(verdict(&[Some(1), Some(1), Some(1)]), Verdict::Equal);
        assert_eq!(verdict(&[Some(1), Some(1), Some(2)]), Verdict::Different);
        assert_eq!(verdict(&[Some(1), None, Some(2)]), Verdict::Different);
        assert_eq!(verdict(&[Some(1), None, Some(1)]), Verdict::Unknown);
        assert_eq!(verdict(&[None]), Verdict::Unknown);
        assert_eq!(verdict(&[]), Verdict::Unknown);
    }
}
