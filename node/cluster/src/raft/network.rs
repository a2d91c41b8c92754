//! Raft RPCs and snapshot transfer over the peer transport: client and server.

use std::{
    collections::HashMap,
    future::poll_fn,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use futures_util::{Stream, StreamExt, stream};
use openraft::{
    BasicNode, OptionalSend, RaftNetworkFactory,
    async_runtime::WatchReceiver,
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
        raft::{RaftCall, RaftRpc, SnapshotPart},
    },
};
use raft_store::{
    GroupId, Raft, Snapshot, SnapshotData, SnapshotReceiver, Store, TypeConfig, Vote,
    mistakes::{Mistake, makes},
    wire::{Install, Wire},
};
use tokio::runtime::Handle;
use whisp_transport::peers::{Caller, PeerError, Peers};

use crate::read_lease::renewal::Reads;

const LOG_TARGET: &str = "node::cluster::raft_network";

/// Entries may take this long to be on the follower's disk, however short the heartbeats are.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// For each part of a snapshot, and for its installation.
const PART_TIMEOUT: Duration = Duration::from_secs(60);
/// Snapshot rate limit in bytes per second, so that a joining node does not saturate disks or the network.
const SNAPSHOT_RATE: f64 = (64 << 20) as f64;
/// How long a follower waits for disk space before it rejects a request. This paces the leader's retries.
const FULL_PAUSE: Duration = Duration::from_secs(1);
/// Between two tries to send a snapshot.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);
/// Between two tries to reach a follower that is gone.
const RETRY: Duration = Duration::from_millis(50);

/// Creates a group's RPC client for each member.
#[derive(Clone)]
pub struct Network {
    pub peers: Peers,
    pub group: GroupId,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Link {
        let to = NodeId(target);
        // Address changes arrive through the registry or the node's own announcements.
        if self.peers.address(to).is_none() && !node.addr.is_empty() {
            self.peers.learn(to, &node.addr);
        }
        Link { peers: self.peers.clone(), group: self.group.number(), to }
    }
}

/// RPC client for one member.
pub struct Link {
    peers: Peers,
    group: u32,
    to: NodeId,
}

type Refused = RPCError<TypeConfig>;

impl Link {
    async fn ask<Q: Wire, A: Wire>(&self, rpc: RaftRpc, question: &Q, within: Duration) -> Result<A, Refused> {
        let call = RaftCall { group: self.group, rpc, body: question.to_bytes() };
        let answer = self.peers.call(self.to, &call, within).await;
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
        let within = if call.entries.is_empty() { option.hard_ttl() } else { option.hard_ttl().max(APPEND_TIMEOUT) };
        self.ask(RaftRpc::Append, &call, within).await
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
    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<SnapshotResponse<TypeConfig>, String> {
        let Snapshot { meta, snapshot: mut data } = snapshot;
        let install = Install { vote, meta };
        let (transfer, began, mut bytes) = (rand::random(), Instant::now(), 0.0);
        let mut next = chunk(&mut data).await?;
        for number in 0.. {
            let Some(chunk_now) = next.take() else { break };
            bytes += chunk_now.len() as f64;
            next = chunk(&mut data).await?;
            let install = next.is_none().then(|| install.to_bytes());
            let part = SnapshotPart { group: self.group, transfer, number, chunk: chunk_now, install };
            let answer = self.peers.call(self.to, &part, PART_TIMEOUT).await.map_err(|error| error.to_string())??;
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

/// The groups that run on this node.
pub type Hosted = Arc<RwLock<HashMap<GroupId, Raft>>>;

/// Serves Raft RPCs for `hosted` on the runtime `on`. Refuses votes during the first `silent_for`, since the previous
/// process may have promised not to vote. Also refuses votes in `meta` until the leases that this node granted have
/// expired.
pub fn serve(peers: &Peers, hosted: &Hosted, store: &Store, reads: &Arc<Reads>, silent_for: Duration, on: &Handle) {
    let votes = Votes { from: Instant::now() + silent_for, reads: Arc::clone(reads) };
    let groups = Arc::clone(hosted);
    let space = store.clone();
    peers.serve(on, move |_, call: RaftCall| answer(find(&groups, call.group), votes.clone(), space.clone(), call));
    let incoming = Arc::new(Incoming { store: store.clone(), parts: Mutex::default() });
    let groups = Arc::clone(hosted);
    peers.serve(on, move |caller: Caller, part: SnapshotPart| {
        let (incoming, raft) = (Arc::clone(&incoming), find(&groups, part.group));
        async move { incoming.take(caller, raft?, part).await }
    });
}

/// Whether this node may help to elect others.
#[derive(Clone)]
struct Votes {
    from: Instant,
    reads: Arc<Reads>,
}

impl Votes {
    /// The candidate treats a refusal as a lost message.
    fn check(&self, call: &RaftCall, raft: &Raft, store: &Store) -> Result<(), String> {
        if !matches!(call.rpc, RaftRpc::Vote | RaftRpc::PreVote) {
            return Ok(());
        }
        let is_meta = call.group == GroupId::Meta.number();
        let is_new = Instant::now() < self.from;
        if is_new && makes(Mistake::VotesAfterStart) {
            return Ok(());
        }
        if is_new || (is_meta && !self.reads.may_vote()) {
            return Err("vote refused: node has just started or has granted unexpired read leases".to_owned());
        }
        let left = match GroupId::of_number(call.group) {
            Some(group) => store.left(group).map_err(|error| error.to_string())?,
            None => None,
        };
        if raft.metrics().borrow_watched().last_applied.map(|applied| applied.index) < left {
            return Err("vote refused: replica is behind the index at which it was removed".to_owned());
        }
        Ok(())
    }
}

fn find(hosted: &Hosted, number: u32) -> Result<Raft, String> {
    let hosted = hosted.read();
    let group = GroupId::of_number(number).and_then(|group| hosted.get(&group));
    group.cloned().ok_or_else(|| format!("group {number} is not on this node"))
}

async fn answer(raft: Result<Raft, String>, votes: Votes, store: Store, call: RaftCall) -> Result<Vec<u8>, String> {
    let raft = raft?;
    votes.check(&call, &raft, &store)?;
    let body = &call.body;
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let answer = match call.rpc {
        RaftRpc::Append => {
            let call = AppendEntriesRequest::from_bytes(body).map_err(|error| text(&error))?;
            // A write to a full disk would stop the node. Accept only heartbeats and catch up once space is free.
            if !call.entries.is_empty() && store.space().is_full() {
                wait_for_disk_space(&store).await;
                return Err("append refused: follower's disk is full".to_owned());
            }
            Ok(raft.append_entries(call).await.map_err(|error| text(&error))?.to_bytes())
        }
        RaftRpc::Vote => {
            let call = VoteRequest::from_bytes(body).map_err(|error| text(&error))?;
            Ok(raft.vote(call).await.map_err(|error| text(&error))?.to_bytes())
        }
        RaftRpc::PreVote => {
            let call = VoteRequest::from_bytes(body).map_err(|error| text(&error))?;
            Ok(raft.pre_vote(call).await.map_err(|error| text(&error))?.to_bytes())
        }
        RaftRpc::TransferLeader => {
            let call = TransferLeaderRequest::from_bytes(body).map_err(|error| text(&error))?;
            Ok(raft.handle_transfer_leader(call).await.map_err(|error| text(&error))?.to_bytes())
        }
    };
    // A lease may have been granted meanwhile.
    votes.check(&call, &raft, &store)?;
    answer
}

async fn wait_for_disk_space(store: &Store) {
    // The leader's retry checks the free space again.
    let _ = tokio::time::timeout(FULL_PAUSE, store.space().room()).await;
}

/// Incoming snapshots, at most one per group.
struct Incoming {
    store: Store,
    parts: Mutex<HashMap<u32, Receiving>>,
}

struct Receiving {
    transfer: u64,
    receiver: SnapshotReceiver,
}

impl Incoming {
    async fn take(&self, caller: Caller, raft: Raft, part: SnapshotPart) -> <SnapshotPart as PeerCall>::Answer {
        let group = GroupId::of_number(part.group).ok_or("no such group")?;
        if self.store.space().is_short() {
            // Delete the partial snapshot. Retries write nothing while space is low.
            drop(self.parts.lock().remove(&part.group));
            wait_for_disk_space(&self.store).await;
            return Err("snapshot refused: follower is low on disk space".to_owned());
        }
        let mut receiving = match self.parts.lock().remove(&part.group) {
            Some(receiving) if receiving.transfer == part.transfer => receiving,
            // A new transfer discards the previous one.
            _ if part.number == 0 => {
                tracing::info!(target: LOG_TARGET, %group, from = caller.name, "receiving a snapshot");
                Receiving { transfer: part.transfer, receiver: self.store.receive_snapshot(group) }
            }
            _ => return Err("earlier snapshot parts are missing".to_owned()),
        };
        let SnapshotPart { chunk, install, .. } = part;
        let written = tokio::task::spawn_blocking(move || {
            let outcome = receiving.receiver.write(&chunk);
            outcome.map(|()| receiving).map_err(|error| error.to_string())
        });
        let receiving = written.await.map_err(|error| error.to_string())??;
        let Some(install) = install else {
            self.parts.lock().insert(part.group, receiving);
            return Ok(None);
        };
        let Install { vote, meta } = Install::from_bytes(&install).map_err(|error| error.to_string())?;
        let data = receiving.receiver.finish().map_err(|error| error.to_string())?;
        let installed = raft.install_full_snapshot(vote, Snapshot { meta, snapshot: data }).await;
        Ok(Some(installed.map_err(|error| error.to_string())?.to_bytes()))
    }
}
