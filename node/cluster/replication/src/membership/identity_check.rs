//! Stops a process that must not act as the member in its data directory: a clone of a running member, or a member
//! whose disk was rolled back. Either could vote twice, or help to elect a leader that lacks committed entries.
//!
//! The process checks itself, with evidence from the other members: before it starts Raft and gossip, and again
//! whenever it is cut off. See decision 0041.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use protocol::{
    NodeId,
    cluster::NodeTable,
    peer::{Call, PeerCall, join::Greet},
};
use raft_store::{GroupId, Store, StoreError};
use serde::{Deserialize, Serialize};
use tokio::{runtime::Handle, sync::SetOnce};
use whisp_base::task::{self, boxed};
use whisp_transport::peers::{PeerError, Peers};

use crate::raft::{
    Groups,
    acknowledgements::{Acknowledged, Acknowledgements},
    group,
    leader::Leader,
};

/// A process that takes longer to identify itself counts as gone.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Includes the member's probe.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks before any member has answered, and between those of a node without a read lease.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// This file in the store keeps a rollback known after the members that noticed it have stopped.
const MARKER: &str = "outdated";

/// Why this process must exit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error(
        "node {node} is already running at {address}, so this data directory is a copy; to add this machine, start it \
         with an empty data directory and the command that `whisp token --join-command` prints on a member"
    )]
    Duplicate { node: NodeId, address: String },
    #[error(
        "node {0} has lost writes that it acknowledged, as after restoring a disk snapshot; if its newest data directory \
         still exists, use that; otherwise move this one aside, start the node with an empty data directory and the \
         command that `whisp token --join-command` prints on a member, and then run `whisp node remove {0}`"
    )]
    RolledBack(NodeId),
}

/// Asks for the random number that tells a process from others with the same data directory.
#[derive(Serialize, Deserialize)]
struct GetProcessId;

impl PeerCall for GetProcessId {
    const CALL: Call = Call::GET_PROCESS_ID;
    type Answer = u64;
}

/// Asks what a member knows about the caller's node.
#[derive(Serialize, Deserialize)]
struct GetEvidence {
    process_id: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Evidence {
    /// The address at which another process answers as that node.
    duplicate: Option<String>,
    acknowledged: Vec<Acknowledged>,
}

impl PeerCall for GetEvidence {
    const CALL: Call = Call::GET_EVIDENCE;
    type Answer = Evidence;
}

/// The check of this process. Cheap to clone.
#[derive(Clone)]
pub struct IdentityCheck(Arc<Inner>);

struct Inner {
    node: NodeId,
    process_id: u64,
    peers: Peers,
    store: Store,
    marker: PathBuf,
    has_witness: AtomicBool,
    rejection: SetOnce<Rejection>,
}

impl IdentityCheck {
    /// Starts to answer the members' calls on `runtime`. `store_dir` is the directory of `store`.
    pub fn new(node: NodeId, peers: &Peers, store: &Store, store_dir: &Path, runtime: &Handle) -> Self {
        let process_id: u64 = rand::random();
        let check = Self(Arc::new(Inner {
            node,
            process_id,
            peers: peers.clone(),
            store: store.clone(),
            marker: store_dir.join(MARKER),
            has_witness: AtomicBool::new(false),
            rejection: SetOnce::new(),
        }));
        peers.serve(runtime, move |_, GetProcessId| std::future::ready(process_id));
        // A strong reference would keep the store open after a failed start.
        let inner = Arc::downgrade(&check.0);
        peers.serve(runtime, move |_, acknowledged: Acknowledged| {
            std::future::ready(inner.upgrade().is_none_or(|inner| Self(inner).reject_if_lost(acknowledged)))
        });
        check
    }

    /// Checks with the members and `join` addresses that answer now. If the node has moved to `address`, tells the
    /// members, so that they reject a process that starts at the old one.
    ///
    /// # Errors
    /// [`Rejection`].
    #[boxed]
    pub async fn before_start(&self, address: &str, join: &[String]) -> Result<(), Rejection> {
        let Inner { node, process_id, peers, marker, .. } = &*self.0;
        if marker.exists() {
            return Err(Rejection::RolledBack(*node));
        }
        let table = self.table();
        // A node that has just joined has no past.
        let Some(registered) = table.get(*node).map(|entry| entry.address.clone()) else { return Ok(()) };
        if is_other_process(peers.call_at(*node, &registered, &GetProcessId, PROBE_TIMEOUT).await, *process_id) {
            return Err(Rejection::Duplicate { node: *node, address: registered });
        }
        let mut unknown = join.to_vec();
        unknown.retain(|other| other != address && table.members().all(|entry| entry.address != *other));
        self.ask(unknown).await;
        if let Some(rejection) = self.0.rejection.get() {
            return Err(rejection.clone());
        }
        if registered != address {
            // `Groups::announce` repeats a call that fails.
            let greet = Greet { address: address.to_owned() };
            join_all(self.others().into_iter().map(|other| peers.call(other, &greet, PROBE_TIMEOUT))).await;
        }
        Ok(())
    }

    /// Waits until a member has answered without evidence against this process, or this node leads. Call it before
    /// opening a session, with which a clone that started in isolation would end that of its original.
    #[boxed]
    pub async fn passed(&self, groups: &Groups) {
        let is_pending = || {
            let leads = matches!(groups.leader(GroupId::Meta), Leader::Here(_));
            !self.0.has_witness.load(Ordering::SeqCst) && !leads && !self.others().is_empty()
        };
        while is_pending() {
            self.ask(Vec::new()).await;
            if is_pending() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        if self.0.rejection.initialized() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until this process is rejected.
    #[boxed]
    pub async fn rejection(&self) -> Rejection {
        self.0.rejection.wait().await.clone()
    }

    /// Like [`Self::rejection`], and repeats the check without a read lease: a process that a copy has replaced gets no
    /// entries, and so loses its lease.
    #[boxed]
    pub async fn monitor(&self, groups: &Groups) -> Rejection {
        loop {
            if let Ok(rejection) = tokio::time::timeout(RECHECK_INTERVAL, self.rejection()).await {
                return rejection;
            }
            if !groups.reads().valid() {
                self.ask(Vec::new()).await;
            }
        }
    }

    /// Gets evidence from all members and from `addresses`, and rejects this process if any is against it.
    async fn ask(&self, addresses: Vec<String>) {
        let (peers, call) = (&self.0.peers, &GetEvidence { process_id: self.0.process_id });
        let members = self.others().into_iter().map(|node| peers.call(node, call, EVIDENCE_TIMEOUT));
        let seeds =
            addresses.into_iter().map(|seed| async move { peers.call_address(&seed, call, EVIDENCE_TIMEOUT).await });
        let (members, seeds) = tokio::join!(join_all(members), join_all(seeds));
        let has_witness = members.iter().any(has_answered);
        let evidence: Vec<Evidence> = members.into_iter().chain(seeds).flatten().collect();
        // A clone is usually outdated too, but its node must not be removed.
        if let Some(address) = evidence.iter().find_map(|evidence| evidence.duplicate.clone()) {
            return self.reject(Rejection::Duplicate { node: self.0.node, address });
        }
        if !evidence.iter().flat_map(|evidence| &evidence.acknowledged).any(|entry| self.reject_if_lost(*entry)) {
            self.0.has_witness.fetch_or(has_witness, Ordering::SeqCst);
        }
    }

    /// Returns whether this node has lost the entry.
    fn reject_if_lost(&self, Acknowledged { group, index }: Acknowledged) -> bool {
        let Some(group) = GroupId::of_number(group) else { return false };
        let has_lost = has_lost(&self.0.store, group, index).unwrap_or_else(|error| {
            tracing::error!(%group, %error, "failed to read the end of the log");
            false
        });
        if has_lost {
            tracing::error!(%group, index, "the log lacks an entry that this node acknowledged");
            let rejection = Rejection::RolledBack(self.0.node);
            if let Err(error) = fs::write(&self.0.marker, format!("{rejection}\n")) {
                tracing::error!(%error, "failed to mark the data directory as outdated");
            }
            self.reject(rejection);
        }
        has_lost
    }

    fn reject(&self, rejection: Rejection) {
        // The first reason stands. The process stops voting now, however long its exit takes.
        if self.0.rejection.set(rejection).is_ok() {
            let peers = self.0.peers.clone();
            task::spawn(async move { peers.stop().await });
        }
    }

    /// Empty on a disk error, which stops the groups too.
    fn table(&self) -> NodeTable {
        let table = group::setting::<NodeTable>(&self.0.store, NodeTable::SETTING).ok().flatten();
        table.map(|table| table.value).unwrap_or_default()
    }

    /// The other nodes with a known address. A removed one may still lead.
    fn others(&self) -> Vec<NodeId> {
        let peers = self.0.peers.report().into_iter().filter(|peer| peer.address.is_some());
        peers.map(|peer| NodeId(peer.node)).collect()
    }
}

fn has_lost(store: &Store, group: GroupId, index: u64) -> Result<bool, StoreError> {
    let last = store.last_log_id(group)?.map(|id| id.index);
    // A node deletes its replica on purpose when the shard moves away.
    Ok(last < Some(index) && store.left(group)?.is_none())
}

fn has_answered<T>(answer: &Result<T, PeerError>) -> bool {
    matches!(answer, Ok(_) | Err(PeerError::Unserved(_)))
}

/// The process `process_id` serves [`GetProcessId`], so one that does not is another.
fn is_other_process(answer: Result<u64, PeerError>, process_id: u64) -> bool {
    has_answered(&answer) && answer != Ok(process_id)
}

/// Answers the checks of other nodes.
pub(crate) fn serve_evidence(peers: &Peers, acknowledgements: &Acknowledgements) {
    let (directory, acknowledgements) = (peers.clone(), acknowledgements.clone());
    peers.serve(&Handle::current(), move |caller, GetEvidence { process_id }| {
        let (peers, acknowledgements) = (directory.clone(), acknowledgements.clone());
        async move {
            let Some(node) = caller.node else { return Evidence::default() };
            let holder = peers.call(node, &GetProcessId, PROBE_TIMEOUT).await;
            let duplicate = peers.address(node).filter(|_| is_other_process(holder, process_id));
            Evidence { duplicate, acknowledged: acknowledgements.of(node) }
        }
    });
}

/// Adopts the `address` that `node` has announced, unless it still answers at the known one.
pub(super) async fn follow_move(peers: Peers, node: NodeId, address: String) {
    let is_new = peers.address(node).as_ref() != Some(&address);
    if is_new && !has_answered(&peers.call(node, &GetProcessId, PROBE_TIMEOUT).await) {
        peers.learn(node, &address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<GetProcessId>();
        whisp_testkit::frozen::assert_call::<GetEvidence>();
        whisp_testkit::frozen::assert_call::<Acknowledged>();
    }
}
