//! Requests to a group's leader, with forwarding and retries. The same handler serves local and remote callers.

use std::time::{Duration, Instant};

use openraft::{
    ReadPolicy,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, LinearizableReadError, RaftError},
    raft::linearizable_read::Linearizer,
};
use protocol::{
    ActivationId, NodeId,
    command::{Command, CommandBody, MetaReply, Reply, ShardReply},
    peer::{
        PeerCall,
        leader::{NotDone, ProposeMeta, ProposeOps, Query, QueryShard, ReadIndex},
    },
};
use raft_store::{GroupId, Raft};
use whisp_base::{clock, task::boxed};
use whisp_transport::peers::PeerError;

use super::{Groups, PROPOSE_TIMEOUT, ProposeError, proposer::BulkInFlight, reads::Reads};

/// Delay before looking up the leader again.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Timeout of one attempt. Short, because the leader may have stalled and been replaced.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// Without a local replica, an attempt also gets the time for this many appends: the one in progress, its own, and
/// those that announce the commit.
const APPENDS_PER_ATTEMPT: u32 = 4;
/// The longest wait for an entry that a working leader has received. A second copy would only queue behind the first.
pub(super) const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a group is led, as far as this node knows.
pub(crate) enum Leader {
    Here(Raft),
    There(NodeId),
    Unknown,
}

/// A request that only a group's leader can handle.
pub(crate) trait LeaderCall: PeerCall<Answer = Result<Self::Done, NotDone>> {
    type Done: Send;

    /// Whether it can change anything, so that a timeout leaves its outcome unknown.
    const WRITES: bool = true;
    /// Whether an attempt outlasts the request's timeout while the link to its leader works.
    const AWAITS_SLOW_LEADER: bool = false;

    fn group(&self) -> GroupId;

    /// Timeout of one attempt on the presumed leader.
    fn attempt_timeout(&self) -> Duration {
        ATTEMPT_TIMEOUT
    }

    /// Handles the request on the presumed leader. May run more than once.
    fn lead(&self, groups: &Groups, raft: Raft) -> impl Future<Output = Self::Answer> + Send;

    /// Like [`Self::lead`], for a request of another node.
    fn lead_forwarded(&self, groups: &Groups, raft: Raft) -> impl Future<Output = Self::Answer> + Send {
        self.lead(groups, raft)
    }
}

impl Groups {
    /// The node that leads `shard`, as far as this node knows.
    pub fn presumed_leader(&self, shard: protocol::ShardId) -> Option<NodeId> {
        match self.leader(GroupId::Shard(shard)) {
            Leader::Here(_) => Some(self.node()),
            Leader::There(node) => Some(node),
            Leader::Unknown => None,
        }
    }

    /// Sends `call` to the group's leader, retrying across leader changes. The call may execute more than once.
    /// `within` is extended on slow disks and links.
    ///
    /// # Errors
    /// [`ProposeError::Timeout`] if a write may have been done, [`ProposeError::NotLeader`] if certainly not.
    pub(crate) async fn ask<C: LeaderCall>(&self, call: &C, within: Duration) -> Result<C::Done, ProposeError> {
        let (group, deadline) = (call.group(), Instant::now() + self.timers().latency.extend(within));
        let mut unsure = false;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(match unsure {
                    true if C::WRITES => ProposeError::Timeout,
                    true => ProposeError::ReadTimeout,
                    false => ProposeError::NotLeader(group.to_string()),
                });
            }
            let answer = match self.leader(group) {
                Leader::Unknown => Err(NotDone::NotLeader(None)),
                Leader::Here(raft) => match tokio::time::timeout(left, call.lead(self, raft)).await {
                    Ok(answer) => answer,
                    Err(_elapsed) => Err(NotDone::Unknown),
                },
                Leader::There(node) => match self.forward(node, call, left).await {
                    Ok(answer) => answer,
                    Err(error) => {
                        unsure |= !error.nothing_done();
                        self.led_by(group, None);
                        Err(NotDone::NotLeader(None))
                    }
                },
            };
            match answer {
                Ok(done) => return Ok(done),
                Err(NotDone::Failed(cause)) => return Err(ProposeError::Fatal(cause)),
                Err(NotDone::Unknown) => unsure = true,
                Err(NotDone::NotLeader(leader)) => self.led_by(group, leader),
            }
            if self.is_stopping() {
                return Err(ProposeError::Stopped);
            }
            tokio::time::sleep(RETRY_DELAY.min(left)).await;
        }
    }

    /// One attempt on `node`. It outlasts its timeout while `node` leads, because a second attempt on a leader that is
    /// merely slow would start from the beginning.
    async fn forward<C: LeaderCall>(&self, node: NodeId, call: &C, left: Duration) -> Result<C::Answer, PeerError> {
        let (group, timeout, began) = (call.group(), call.attempt_timeout(), Instant::now());
        let abandoned = async {
            while self.keeps_leading(node, group, timeout).await {
                if began.elapsed() >= left && !self.health().is_linked(node) {
                    return;
                }
            }
        };
        let within = if C::AWAITS_SLOW_LEADER { IN_FLIGHT_TIMEOUT } else { left };
        tokio::select! {
            biased;
            answer = self.peers().call(node, call, within) => answer,
            () = abandoned => Err(PeerError::Timeout(timeout)),
        }
    }

    /// Whether `node` leads `group` at the end of `period`. A node without a replica asks it for a read.
    #[boxed]
    async fn keeps_leading(&self, node: NodeId, group: GroupId, period: Duration) -> bool {
        let probe_timeout = ATTEMPT_TIMEOUT / 2;
        tokio::time::sleep(period.saturating_sub(probe_timeout)).await;
        if let Some(raft) = self.hosted(group).filter(|_| self.should_hold(group)) {
            tokio::time::sleep(probe_timeout).await;
            return raft.metrics().borrow_watched().current_leader == Some(node.0);
        }
        let GroupId::Shard(shard) = group else { return false };
        let probe = QueryShard { shard, query: Query::Work { id: ActivationId::from_bytes([0; 16]) } };
        let within = probe_timeout + self.timers().latency.appends(APPENDS_PER_ATTEMPT);
        matches!(self.peers().call(node, &probe, within).await, Ok(Ok(_)))
    }

    /// Answers calls of type `C` that other nodes send.
    pub(crate) fn answer<C: LeaderCall>(&self) {
        let groups = self.clone();
        self.peers().serve(&tokio::runtime::Handle::current(), move |_, call: C| {
            let groups = groups.clone();
            async move {
                match groups.leader(call.group()) {
                    // The local replica has failed and this node exits soon; the others elect a new leader.
                    Leader::Here(raft) if has_failed(&raft) => Err(NotDone::NotLeader(None)),
                    Leader::Here(raft) => match call.lead_forwarded(&groups, raft.clone()).await {
                        Err(NotDone::Failed(_)) if has_failed(&raft) => Err(NotDone::Unknown),
                        answer => answer,
                    },
                    Leader::There(leader) => Err(NotDone::NotLeader(Some(leader))),
                    Leader::Unknown => Err(NotDone::NotLeader(None)),
                }
            }
        });
    }
}

fn has_failed(raft: &Raft) -> bool {
    super::failure::cause(raft).is_some()
}

/// Limit on unapplied entries. Followers with a full disk reject entries but still acknowledge heartbeats.
const MAX_UNAPPLIED: u64 = 1024;

/// Writes an entry and waits until it is applied here. Returns its index, too.
pub(crate) async fn write(raft: &Raft, body: CommandBody) -> Result<(Reply, u64), NotDone> {
    write_command(raft, Command { now_ms: clock::unix_ms(), body }).await
}

async fn write_command(raft: &Raft, command: Command) -> Result<(Reply, u64), NotDone> {
    let waiting = {
        let metrics = raft.metrics();
        let now = metrics.borrow_watched();
        now.last_log_index.unwrap_or(0).saturating_sub(now.last_applied.map_or(0, |applied| applied.index))
    };
    if waiting > MAX_UNAPPLIED {
        return Err(NotDone::NotLeader(None));
    }
    match raft.client_write(command).await {
        Ok(written) => Ok((written.data, written.log_id.index)),
        Err(RaftError::APIError(refused)) => Err(not_written(&refused)),
        Err(RaftError::Fatal(fatal)) => Err(NotDone::Failed(fatal.to_string())),
    }
}

/// Classifies a rejected write for the proposer.
pub(crate) fn not_written(refused: &ClientWriteError<raft_store::TypeConfig>) -> NotDone {
    match refused {
        ClientWriteError::ForwardToLeader(forward) => NotDone::NotLeader(forward.leader_id.map(NodeId)),
        // Another leader may have it, too, and commit it.
        ClientWriteError::LogEntryDiscarded(_) => NotDone::Unknown,
        other => NotDone::Failed(other.to_string()),
    }
}

impl LeaderCall for ProposeMeta {
    type Done = MetaReply;

    fn group(&self) -> GroupId {
        GroupId::Meta
    }

    /// Commands without an origin, such as opening a session, are not deduplicated, so avoid early retries.
    fn attempt_timeout(&self) -> Duration {
        if self.origin.is_some() { ATTEMPT_TIMEOUT } else { PROPOSE_TIMEOUT }
    }

    async fn lead(&self, groups: &Groups, raft: Raft) -> Result<MetaReply, NotDone> {
        let body = CommandBody::Meta { origin: self.origin, command: self.command.clone() };
        let (reply, index) = write(&raft, body).await?;
        groups.reads().applied_by_all(index).await;
        match reply {
            Reply::Meta(reply) => Ok(reply),
            other => Err(NotDone::Failed(format!("unexpected reply to a meta command: {other:?}"))),
        }
    }
}

impl LeaderCall for ReadIndex {
    type Done = u64;

    const WRITES: bool = false;

    fn group(&self) -> GroupId {
        GroupId::Meta
    }

    async fn lead(&self, groups: &Groups, raft: Raft) -> Result<u64, NotDone> {
        read_index(groups.reads(), GroupId::Meta, &raft).await
    }
}

/// Confirms leadership and returns the read index.
pub(crate) async fn read_index(reads: &Reads, group: GroupId, raft: &Raft) -> Result<u64, NotDone> {
    linearizer(reads, group, raft).await.map(|linearizer| linearizer.read_log_id().index())
}

/// Confirms leadership and waits until local reads include every acknowledged write.
pub(crate) async fn linearizable(reads: &Reads, group: GroupId, raft: &Raft) -> Result<(), NotDone> {
    if is_alone(raft) {
        return Ok(());
    }
    let ready = linearizer(reads, group, raft).await?.await_ready(raft).await;
    ready.map(drop).map_err(|fatal| NotDone::Failed(fatal.to_string()))
}

async fn linearizer(reads: &Reads, group: GroupId, raft: &Raft) -> Result<Linearizer<raft_store::TypeConfig>, NotDone> {
    let began = clock::boot_now();
    let leased = raft.get_read_linearizer(ReadPolicy::LeaseRead).await.map_err(not_read)?;
    // openraft's lease ignores system suspend and followers with shorter timers. Either may have let another leader be
    // elected.
    let timers = reads.timers();
    if reads.quorum(raft).is_some() && timers.refusal(group, began) == timers.groups().of(group).election_max {
        return Ok(leased);
    }
    raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(not_read)
}

fn not_read(refused: RaftError<raft_store::TypeConfig, LinearizableReadError<raft_store::TypeConfig>>) -> NotDone {
    match refused {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
            NotDone::NotLeader(forward.leader_id.map(NodeId))
        }
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => NotDone::NotLeader(None),
        RaftError::Fatal(fatal) => NotDone::Failed(fatal.to_string()),
    }
}

impl LeaderCall for ProposeOps {
    type Done = Vec<ShardReply>;

    const AWAITS_SLOW_LEADER: bool = true;

    fn group(&self) -> GroupId {
        GroupId::Shard(self.shard)
    }

    /// Each node limits only its own bytes in flight, and the leader's link must carry those of all.
    async fn lead_forwarded(&self, groups: &Groups, raft: Raft) -> Self::Answer {
        let bulk: Option<BulkInFlight> = match groups.proposer(self.shard) {
            Ok(proposer) => proposer.admit_forwarded(&self.ops).await,
            Err(_not_started) => None,
        };
        let Some(bulk) = bulk else { return self.lead(groups, raft).await };
        // A deposed leader may never learn the outcome, and needs the window for its own entries.
        let replies = tokio::select! {
            biased;
            written = self.lead(groups, raft) => written?,
            () = super::proposer::deposed(groups, self.shard) => return Err(NotDone::Unknown),
        };
        bulk.committed(&groups.timers().latency, super::proposer::replicated(groups.clone(), self.shard));
        Ok(replies)
    }

    async fn lead(&self, _: &Groups, raft: Raft) -> Result<Vec<ShardReply>, NotDone> {
        if clock::awaits_comparison() {
            return Err(NotDone::NotLeader(None));
        }
        match write_command(&raft, super::proposer::stamp::shard_command(self.ops.clone())).await? {
            (Reply::Shard(replies), _) if replies.len() == self.ops.len() => Ok(replies),
            (other, _) => {
                Err(NotDone::Failed(format!("unexpected reply to a batch of {} ops: {other:?}", self.ops.len())))
            }
        }
    }
}

/// Waits until everything up to `index` is applied here. False: it is not `within` that time.
///
/// Avoids `raft.wait()`, which wakes on every metrics change: about a dozen times per entry.
pub(crate) async fn has_applied(raft: &Raft, index: u64, within: Duration) -> bool {
    let mut progress = raft.watch_apply_progress();
    let reached = progress.wait_until(|applied| applied.is_some_and(|id| id.index >= index));
    matches!(tokio::time::timeout(within, reached).await, Ok(Ok(_)))
}

/// Whether this node is the group's only member, and therefore its leader.
pub(crate) fn is_alone(raft: &Raft) -> bool {
    let metrics = raft.metrics();
    let now = metrics.borrow_watched();
    // Compare ids, not the count: a new learner may so far know only of the founder.
    now.membership_config.membership().nodes().map(|(node, _)| *node).eq([now.id])
}
