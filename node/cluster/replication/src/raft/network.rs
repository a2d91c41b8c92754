//! Raft RPCs and snapshot transfer over the peer transport: the client side.

use std::{
    future::poll_fn,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use futures_util::{Stream, StreamExt, stream};
use openraft::{
    BasicNode, OptionalSend, RaftNetworkFactory,
    base::{BoxFuture, BoxStream},
    errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, RPCTypes, stream_append_sequential, v2::RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use protocol::{
    NodeId,
    peer::{
        PeerCall,
        lease::MetaTimers,
        raft::{RaftCall, RaftRpc, SnapshotPart},
        timers::Timed,
    },
};
use raft_store::{
    GroupId, Snapshot, SnapshotData, TypeConfig, Vote,
    wire::{Install, Wire},
};
use whisp_base::task;
use whisp_transport::peers::{PeerError, Peers};

use super::{acknowledgements::Acknowledgements, quiescence::Quiescence, timers::NodeTimers};

/// Entries may take this long to be on the follower's disk, however short the heartbeats are.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// For each part of a snapshot, and for its installation.
const PART_TIMEOUT: Duration = Duration::from_secs(60);
/// Snapshot rate limit in bytes per second, so that a joining node does not saturate disks or the network.
const SNAPSHOT_RATE: f64 = (64 << 20) as f64;
/// Between two tries to send a snapshot.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);
/// Between two tries to reach a follower that is gone.
const RETRY: Duration = Duration::from_millis(50);

/// Creates a group's RPC client for each member.
#[derive(Clone)]
pub(crate) struct Network {
    pub peers: Peers,
    pub group: GroupId,
    pub timers: Arc<NodeTimers>,
    pub quiescence: Arc<Quiescence>,
    pub acknowledgements: Acknowledgements,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Link {
        let to = NodeId(target);
        // Address changes arrive through the registry or the node's own announcements.
        if self.peers.address(to).is_none() && !node.addr.is_empty() {
            self.peers.learn(to, &node.addr);
        }
        let Self { peers, group, timers, quiescence, acknowledgements } = self.clone();
        Link { peers, group, to, timers, quiescence, acknowledgements, is_old: false }
    }
}

/// RPC client for one member.
pub(crate) struct Link {
    peers: Peers,
    group: GroupId,
    to: NodeId,
    timers: Arc<NodeTimers>,
    quiescence: Arc<Quiescence>,
    acknowledgements: Acknowledgements,
    /// The member runs a binary of level 1, which serves neither [`Timed`] calls nor heartbeat batches.
    is_old: bool,
}

type Refused = RPCError<TypeConfig>;
type RaftAnswer = <RaftCall as PeerCall>::Answer;

impl Link {
    /// Sends a call whose answer Raft counts as an acknowledgement, and first records the follower's timers.
    async fn call_follower<C, T>(&mut self, call: C, within: Duration) -> Result<Result<T, String>, PeerError>
    where
        C: PeerCall<Answer = Result<T, String>>,
        Timed<C>: PeerCall<Answer = (MetaTimers, Result<T, String>)>,
    {
        let call = Timed(call);
        if !self.is_old || self.timers.may_differ() {
            match self.peers.call(self.to, &call, within).await {
                Ok((timers, answer)) => {
                    self.timers.acknowledged(self.group, timers.into());
                    return Ok(answer);
                }
                Err(PeerError::Unserved(_)) if !self.timers.may_differ() => {}
                Err(error) => return Err(error),
            }
        }
        let answer = self.peers.call(self.to, &call.0, within).await;
        // After a failure, the member may be running a newer binary.
        self.is_old = matches!(answer, Ok(Ok(_)));
        answer
    }

    /// Like [`Self::call_follower`], for the heartbeat of a quiescent shard.
    async fn call_in_batch(&mut self, call: RaftCall, within: Duration) -> Result<RaftAnswer, PeerError> {
        match self.quiescence.batches.send(self.to, call.clone(), within).await {
            Ok((timers, answer)) => {
                self.timers.acknowledged(self.group, timers.into());
                Ok(answer)
            }
            Err(PeerError::Unserved(_)) => self.call_follower(call, within).await,
            Err(error) => Err(error),
        }
    }

    async fn ask<Q: Wire, A: Wire>(&mut self, rpc: RaftRpc, question: &Q, within: Duration) -> Result<A, Refused> {
        let answer = self.peers.call(self.to, &self.encode(rpc, question), within).await;
        self.decode(answer, within)
    }

    fn encode(&self, rpc: RaftRpc, question: &impl Wire) -> RaftCall {
        RaftCall { group: self.group.number(), rpc, body: question.to_bytes() }
    }

    fn decode<A: Wire>(&self, answer: Result<RaftAnswer, PeerError>, within: Duration) -> Result<A, Refused> {
        let body = answer.map_err(|error| self.failed(&error, within))?.map_err(|cause| unreachable(&cause))?;
        A::from_bytes(&body).map_err(|error| unreachable(&error.to_string()))
    }

    fn failed(&self, error: &PeerError, within: Duration) -> Refused {
        match error {
            PeerError::Timeout(_) => {
                let (id, target, timeout) = (self.to.0, self.to.0, within);
                RPCError::Timeout(Timeout { action: RPCTypes::AppendEntries, id, target, timeout })
            }
            other => unreachable(&other.to_string()),
        }
    }
}

fn unreachable(cause: &str) -> Refused {
    RPCError::Unreachable(Unreachable::new(&std::io::Error::other(cause.to_owned())))
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        call: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, Refused> {
        let within = if call.entries.is_empty() {
            option.hard_ttl()
        } else {
            self.quiescence.wake(self.group);
            option.hard_ttl().max(APPEND_TIMEOUT) + self.timers.latency.appends(1)
        };
        let is_batched = call.entries.is_empty() && !self.is_old && self.quiescence.is_quiescent(self.group);
        let previous = call.prev_log_id.map(|id| id.index);
        let last = call.entries.last().map(|entry| entry.log_id.index).or(previous);
        let last_committed = last.min(call.leader_commit.map(|id| id.index));
        let acknowledged = self.acknowledgements.get(self.to, self.group);
        let call = self.encode(RaftRpc::Append, &call);
        let answer =
            if is_batched { self.call_in_batch(call, within).await } else { self.call_follower(call, within).await };
        let answer: AppendEntriesResponse<TypeConfig> = self.decode(answer, within)?;
        if let Some(index) = last_committed.filter(|_| answer.is_success()) {
            self.acknowledgements.record(self.to, self.group, index);
        }
        if let Some(index) = acknowledged.filter(|_| answer.is_conflict() && previous <= acknowledged) {
            // A task of its own, because openraft cancels a heartbeat that takes a second round trip.
            task::spawn(self.acknowledgements.clone().challenge(self.peers.clone(), self.to, self.group, index));
            return Err(unreachable("follower lacks an entry that it has acknowledged"));
        }
        Ok(answer)
    }

    /// Sends one append at a time, which read leases depend on. Yields after each response so that Raft processes it
    /// first: the next append then carries the new commit index and new proposals, instead of delaying them by a round
    /// trip.
    fn stream_append<'s, S>(
        &'s mut self,
        calls: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, Refused>>, Refused>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let calls = stream::unfold((calls, false), |(mut calls, is_answered)| async move {
            // A heartbeat is alone in its stream.
            if is_answered && calls.size_hint().1 != Some(0) {
                yield_once().await;
            }
            calls.next().await.map(|call| (call, (calls, true)))
        });
        stream_append_sequential(self, calls.boxed(), option)
    }

    async fn vote(
        &mut self,
        call: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Refused> {
        self.ask(RaftRpc::Vote, &call, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        call: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Refused> {
        self.ask(RaftRpc::PreVote, &call, option.hard_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        call: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Refused> {
        self.ask(RaftRpc::TransferLeader, &call, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = async {
                let sent = self.send_snapshot(vote, snapshot).await;
                if sent.is_err() {
                    // Back off, because each attempt reads from disk before it sends anything.
                    tokio::time::sleep(SNAPSHOT_RETRY).await;
                }
                sent
            } => {
                sent.map_err(|cause| StreamingError::Unreachable(Unreachable::new(&std::io::Error::other(cause))))
            }
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY)))
    }
}

/// Yields to the tasks that this one has woken. `yield_now` would wait until no other task is ready.
async fn yield_once() {
    let mut is_back = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_back, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Link {
    async fn send_snapshot(&mut self, vote: Vote, snapshot: Snapshot) -> Result<SnapshotResponse<TypeConfig>, String> {
        let Snapshot { meta, snapshot: mut data } = snapshot;
        let install = Install { vote, meta };
        let (transfer, began, mut bytes) = (rand::random(), Instant::now(), 0.0);
        let mut next = chunk(&mut data).await?;
        for number in 0.. {
            let Some(chunk_now) = next.take() else { break };
            bytes += chunk_now.len() as f64;
            next = chunk(&mut data).await?;
            let install = next.is_none().then(|| install.to_bytes());
            let part = SnapshotPart { group: self.group.number(), transfer, number, chunk: chunk_now, install };
            let answer = self.call_follower(part, PART_TIMEOUT).await.map_err(|error| error.to_string())??;
            if let Some(answer) = answer {
                return SnapshotResponse::from_bytes(&answer).map_err(|error| error.to_string());
            }
            let ahead = Duration::from_secs_f64(bytes / SNAPSHOT_RATE).saturating_sub(began.elapsed());
            tokio::time::sleep(ahead).await;
        }
        Err("follower did not acknowledge the final snapshot part".to_owned())
    }
}

async fn chunk(data: &mut SnapshotData) -> Result<Option<Vec<u8>>, String> {
    // Reads a few hundred kilobytes; the Raft runtime's other tasks go on on another thread meanwhile.
    tokio::task::block_in_place(|| data.next_chunk()).map_err(|error| error.to_string())
}
