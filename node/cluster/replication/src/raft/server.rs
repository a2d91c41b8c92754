//! Answers the Raft RPCs and snapshot transfers that `network` sends.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::{Duration, Instant},
};

use openraft::{
    Instant as _, ServerState,
    async_runtime::WatchReceiver,
    raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest},
};
use parking_lot::{Mutex, RwLock};
use protocol::peer::{
    PeerCall,
    lease::MetaTimers,
    raft::{RaftCall, RaftRpc, SnapshotPart},
    timers::Timed,
};
use raft_store::{
    GroupId, Raft, Snapshot, SnapshotReceiver, Store,
    mistakes::{Mistake, makes},
    wire::{Install, Wire},
};
use whisp_base::task;
use whisp_transport::peers::Caller;

use super::{
    group::Host,
    heartbeat_batch::{HeartbeatBatch, gather},
    heartbeats::Heartbeats,
    reads::Reads,
    timers::NodeTimers,
};

/// How long a follower waits for disk space before it rejects a request. This paces the leader's retries.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// A voter that is too slow for an election helps to depose no leader that it has heard from within this time. One late
/// heartbeat would otherwise leave the group without a leader for as long as the disks stay slow.
const SLOW_VOTER_PATIENCE: Duration = Duration::from_secs(10);

/// The refusal of a snapshot part after the follower has restarted. All releases use this text.
pub(super) const PARTS_MISSING: &str = "earlier snapshot parts are missing";

/// The groups that run on this node.
pub type Hosted = Arc<RwLock<HashMap<GroupId, Raft>>>;

/// Serves Raft RPCs for the groups of `host`. Refuses votes during the startup silence, since the previous process may
/// have promised not to vote. Also refuses votes in `meta` until the leases that this node granted have expired.
pub(crate) fn serve(host: &Host, reads: &Arc<Reads>) {
    let server = Arc::new(Server {
        hosted: Arc::clone(&host.hosted),
        store: host.store.clone(),
        timers: Arc::clone(&host.timers),
        votes: Votes { from: Instant::now() + host.timers.silence(), reads: Arc::clone(reads) },
        heartbeats: Heartbeats::default(),
        incoming: Incoming { store: host.store.clone(), parts: Mutex::default() },
    });
    let (peers, on) = (&host.peers, &host.runtime());
    let this = Arc::clone(&server);
    peers.serve(on, move |_, Timed(call): Timed<RaftCall>| {
        let this = Arc::clone(&this);
        async move { (this.promised(call.group), this.answer(call).await) }
    });
    let this = Arc::clone(&server);
    peers.serve(on, move |_, HeartbeatBatch(heartbeats)| {
        let this = Arc::clone(&this);
        async move {
            let this = &this;
            let answer = |call: RaftCall| async move { (this.promised(call.group), this.answer(call).await) };
            gather(heartbeats.into_iter().map(answer), this.timers.groups().shards.heartbeat / 2).await
        }
    });
    let this = Arc::clone(&server);
    peers.serve(on, move |caller, Timed(part): Timed<SnapshotPart>| {
        let this = Arc::clone(&this);
        async move { (this.promised(part.group), this.take(caller, part).await) }
    });
    peers.serve(on, move |_, call: RaftCall| {
        let this = Arc::clone(&server);
        async move {
            if call.rpc == RaftRpc::Append {
                // Its leader would take this node's timers for its own.
                return Err("call refused: it does not ask for the timers".to_owned());
            }
            this.answer(call).await
        }
    });
}

struct Server {
    hosted: Hosted,
    store: Store,
    timers: Arc<NodeTimers>,
    votes: Votes,
    heartbeats: Heartbeats,
    incoming: Incoming,
}

/// Whether this node may help to elect others.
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

impl Server {
    fn find(&self, number: u32) -> Result<(GroupId, Raft), String> {
        let found = GroupId::of_number(number).and_then(|group| Some((group, self.hosted.read().get(&group)?.clone())));
        found.ok_or_else(|| format!("group {number} is not on this node"))
    }

    /// The timers to state in an answer. A call for an invalid group number fails anyway.
    fn promised(&self, number: u32) -> MetaTimers {
        self.timers.promised(GroupId::of_number(number).unwrap_or(GroupId::Meta)).into()
    }

    /// A vote needs an fsync, and the candidate waits for it only until `election_min`.
    fn would_vote_too_late(&self, group: GroupId) -> bool {
        self.store.fsync_latency() >= self.timers.groups().of(group).election_min
    }

    async fn take(&self, caller: Caller, part: SnapshotPart) -> <SnapshotPart as PeerCall>::Answer {
        let (_, raft) = self.find(part.group)?;
        self.incoming.take(caller, raft, part).await
    }

    async fn answer(&self, call: RaftCall) -> Result<Vec<u8>, String> {
        let ((group, raft), store) = (self.find(call.group)?, &self.store);
        self.votes.check(&call, &raft, store)?;
        let body = &call.body;
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let answer = match call.rpc {
            RaftRpc::Append => {
                let call = AppendEntriesRequest::from_bytes(body).map_err(|error| text(&error))?;
                let answer = if call.entries.is_empty() {
                    self.heartbeats.answer(group, &raft, call).await
                } else if store.space().is_full() {
                    // A write to a full disk would stop the node. Accept only heartbeats and catch up once space is free.
                    wait_for_disk_space(store).await;
                    return Err("append refused: follower's disk is full".to_owned());
                } else {
                    raft.append_entries(call).await
                };
                Ok(answer.map_err(|error| text(&error))?.to_bytes())
            }
            RaftRpc::Vote => {
                let call = VoteRequest::from_bytes(body).map_err(|error| text(&error))?;
                Ok(raft.vote(call).await.map_err(|error| text(&error))?.to_bytes())
            }
            RaftRpc::PreVote => {
                if self.would_vote_too_late(group) && has_recent_leader(&raft).await {
                    return Err("pre-vote refused: this node's disk is too slow for the election".to_owned());
                }
                let call = VoteRequest::from_bytes(body).map_err(|error| text(&error))?;
                Ok(raft.pre_vote(call).await.map_err(|error| text(&error))?.to_bytes())
            }
            RaftRpc::TransferLeader => {
                let call = TransferLeaderRequest::from_bytes(body).map_err(|error| text(&error))?;
                Ok(raft.handle_transfer_leader(call).await.map_err(|error| text(&error))?.to_bytes())
            }
        };
        // A lease may have been granted meanwhile.
        self.votes.check(&call, &raft, store)?;
        answer
    }
}

async fn has_recent_leader(raft: &Raft) -> bool {
    let is_led = raft.with_raft_state(|state| {
        let is_recent = state.vote_last_modified().is_some_and(|heard| heard.elapsed() < SLOW_VOTER_PATIENCE);
        state.server_state == ServerState::Leader || state.vote_ref().is_committed() && is_recent
    });
    is_led.await.unwrap_or(false)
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
    /// The number of the last part that was stored.
    number: u64,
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
        let mut receiving = match self.parts.lock().entry(part.group) {
            Entry::Occupied(current) if current.get().transfer == part.transfer => {
                if part.number <= current.get().number {
                    // The answer to this part was lost.
                    return Ok(None);
                }
                Receiving { number: part.number, ..current.remove() }
            }
            previous if part.number == 0 => {
                if let Entry::Occupied(previous) = previous {
                    drop(previous.remove());
                }
                tracing::info!(%group, from = caller.name, "receiving a snapshot");
                Receiving { transfer: part.transfer, number: 0, receiver: self.store.receive_snapshot(group) }
            }
            _ => return Err(PARTS_MISSING.to_owned()),
        };
        let SnapshotPart { chunk, install, .. } = part;
        let written = task::blocking(move || {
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
