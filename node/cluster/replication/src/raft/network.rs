//! Raft RPCs and snapshot transfer over the peer transport: the client side.

mod appends;
mod pipeline;
mod snapshots;

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{Stream, StreamExt};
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
use parking_lot::{Mutex, RwLock};
use protocol::{
    NodeId,
    peer::{
        PeerCall,
        lease::MetaTimers,
        raft::{RaftCall, RaftRpc},
        timers::Timed,
    },
};
use raft_store::{GroupId, OverdueEntries, Raft, Snapshot, SnapshotData, TypeConfig, Vote, wire::Wire};
use whisp_transport::peers::{PeerError, Peers, Stage, Transfer};

use self::appends::Appends;
use super::{acknowledgements::Acknowledgements, quiescence::Quiescence, timers::NodeTimers};

/// Between two tries to reach a follower that is gone.
const RETRY: Duration = Duration::from_millis(50);

/// The groups own their networks, so a strong reference would form a cycle.
type WeakHosted = Weak<RwLock<HashMap<GroupId, Raft>>>;

/// Creates a group's RPC client for each member.
#[derive(Clone)]
pub(crate) struct Network {
    pub peers: Peers,
    pub group: GroupId,
    pub timers: Arc<NodeTimers>,
    pub quiescence: Arc<Quiescence>,
    pub acknowledgements: Acknowledgements,
    pub hosted: WeakHosted,
    pub overdue: OverdueEntries,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Link {
        let to = NodeId(target);
        // Address changes arrive through the registry or the node's own announcements.
        if self.peers.address(to).is_none() && !node.addr.is_empty() {
            self.peers.learn(to, &node.addr);
        }
        let Self { peers, group, timers, quiescence, acknowledgements, hosted, overdue } = self.clone();
        Link {
            peers,
            group,
            to,
            timers,
            quiescence,
            acknowledgements,
            overdue,
            hosted,
            appends: Mutex::default(),
            refused_part: 0,
        }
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
    hosted: WeakHosted,
    overdue: OverdueEntries,
    appends: Mutex<Appends>,
    /// The highest number of a snapshot part that the member has refused.
    refused_part: u64,
}

type Refused = RPCError<TypeConfig>;
type RaftAnswer = <RaftCall as PeerCall>::Answer;

/// How a call travels.
#[derive(Clone, Copy)]
enum Delivery<'a> {
    /// On the control lane, with this timeout.
    Call(Duration),
    Transfer(Transfer<'a>),
}

impl Link {
    fn transfer<'a>(&self, stall_timeout: Duration, observer: &'a (dyn Fn(Stage) + Sync)) -> Delivery<'a> {
        // A node serves requests once it has `meta`, so that does not wait for the shards.
        Delivery::Transfer(Transfer { stall_timeout, is_urgent: self.group == GroupId::Meta, observer })
    }

    async fn deliver<C: PeerCall>(&self, call: &C, delivery: Delivery<'_>) -> Result<C::Answer, PeerError> {
        match delivery {
            Delivery::Call(within) => self.peers.call(self.to, call, within).await,
            Delivery::Transfer(transfer) => self.peers.transfer(self.to, call, transfer).await,
        }
    }

    /// Sends a call whose answer Raft counts as an acknowledgement, and first records the follower's timers.
    async fn call_follower<C, T>(&self, call: C, delivery: Delivery<'_>) -> Result<Result<T, String>, PeerError>
    where
        C: PeerCall<Answer = Result<T, String>>,
        Timed<C>: PeerCall<Answer = (MetaTimers, Result<T, String>)>,
    {
        let (timers, answer) = self.deliver(&Timed(call), delivery).await?;
        self.timers.acknowledged(self.group, timers.into());
        Ok(answer)
    }

    /// Like [`Self::call_follower`], for the heartbeat of a quiescent shard.
    async fn call_in_batch(&self, call: RaftCall, within: Duration) -> Result<RaftAnswer, PeerError> {
        let (timers, answer) = self.quiescence.batches.send(self.to, call, within).await?;
        self.timers.acknowledged(self.group, timers.into());
        Ok(answer)
    }

    async fn ask<Q: Wire, A: Wire>(&mut self, rpc: RaftRpc, question: &Q, within: Duration) -> Result<A, Refused> {
        let answer = self.peers.call(self.to, &self.encode(rpc, question), within).await;
        self.decode(answer)
    }

    fn encode(&self, rpc: RaftRpc, question: &impl Wire) -> RaftCall {
        RaftCall { group: self.group.number(), rpc, body: question.to_bytes() }
    }

    fn decode<A: Wire>(&self, answer: Result<RaftAnswer, PeerError>) -> Result<A, Refused> {
        let body = answer.map_err(|error| self.failed(&error))?.map_err(|cause| unreachable(&cause))?;
        A::from_bytes(&body).map_err(|error| unreachable(&error.to_string()))
    }

    fn failed(&self, error: &PeerError) -> Refused {
        match error {
            PeerError::Timeout(within) => {
                let (id, target, timeout) = (self.to.0, self.to.0, *within);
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
        self.send_request(&call, self.encode(RaftRpc::Append, &call), option.hard_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        calls: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, Refused>>, Refused>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        // A heartbeat is alone in its stream.
        if calls.size_hint().1 == Some(1) {
            return stream_append_sequential(self, calls, option);
        }
        Box::pin(std::future::ready(Ok(pipeline::run(&*self, calls).boxed())))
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
                    tokio::time::sleep(snapshots::RETRY_DELAY).await;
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
