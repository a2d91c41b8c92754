//! Whole groups, read by any node for a backup. A group's leader keeps its state as it was at one moment, while it is read.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::peer::{
    copy::{CopyChunk, CopyPlace, OpenCopy, ReadCopy},
    leader::NotDone,
};
use raft_store::{GroupId, Raft, SnapshotData};
use tokio::{runtime::Handle, time::Instant};

use super::{
    Groups, PROPOSE_TIMEOUT, ProposeError,
    leader::{LeaderCall, linearizable},
};

/// Who has not read on for so long has given up. What is kept for readers takes room on the disk, as the state changes.
const IDLE: Duration = Duration::from_secs(60);
/// Patience with a node that reads a chunk.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a copy has no more to read.
#[derive(Debug, thiserror::Error)]
#[error("failed to read the backup snapshot of {group}: {cause}")]
pub struct CopyError {
    group: GroupId,
    cause: String,
}

/// A group as it was at one moment.
pub struct GroupCopy {
    groups: Groups,
    group: GroupId,
    place: CopyPlace,
}

impl GroupCopy {
    /// The group's number, and the last entry that is applied in the copy.
    pub fn position(&self) -> (u32, u64) {
        (self.group.number(), self.place.index)
    }

    /// The next chunk of its snapshot, `None` after the last.
    ///
    /// # Errors
    /// [`CopyError`]: another copy has to be read from its beginning.
    pub async fn next_chunk(&self) -> Result<Option<Vec<u8>>, CopyError> {
        let CopyPlace { node, copy, .. } = self.place;
        let chunk = if node == self.groups.node() {
            self.groups.copies().read(copy).await
        } else {
            let answer = self.groups.peers().call(node, &ReadCopy { copy }, READ_TIMEOUT).await;
            answer.unwrap_or_else(|error| Err(format!("node {node}: {error}")))
        };
        chunk
            .map(|chunk| chunk.map(|CopyChunk { chunk }| chunk))
            .map_err(|cause| CopyError { group: self.group, cause })
    }
}

impl Groups {
    /// The state of `group`, with everything that was answered before.
    ///
    /// # Errors
    /// [`ProposeError`] if nobody leads it for now.
    pub async fn copy(&self, group: GroupId) -> Result<GroupCopy, ProposeError> {
        let shard = match group {
            GroupId::Meta => None,
            GroupId::Shard(shard) => Some(shard),
        };
        let place = self.ask(&OpenCopy { shard }, PROPOSE_TIMEOUT).await?;
        Ok(GroupCopy { groups: self.clone(), group, place })
    }
}

/// What this node keeps for readers, by the number that each was given.
#[derive(Clone, Default)]
pub(crate) struct Copies(Arc<Mutex<HashMap<u64, Arc<Mutex<Kept>>>>>);

struct Kept {
    data: SnapshotData,
    read: Instant,
}

impl Copies {
    /// Answers other nodes that read, from now on.
    pub fn serve(&self, groups: &Groups) {
        let copies = self.clone();
        groups.peers().serve(&Handle::current(), move |_, call: ReadCopy| {
            let copies = copies.clone();
            async move { copies.read(call.copy).await }
        });
    }

    fn keep(&self, data: SnapshotData) -> u64 {
        let copy = rand::random();
        self.0.lock().insert(copy, Arc::new(Mutex::new(Kept { data, read: Instant::now() })));
        copy
    }

    async fn read(&self, copy: u64) -> Result<Option<CopyChunk>, String> {
        let kept = self.0.lock().get(&copy).cloned().ok_or("snapshot expired after being idle")?;
        let read = tokio::task::spawn_blocking(move || {
            let mut kept = kept.lock();
            let chunk = kept.data.next_chunk();
            kept.read = Instant::now();
            chunk
        });
        let chunk = read.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        if chunk.is_none() {
            self.0.lock().remove(&copy);
        }
        Ok(chunk.map(|chunk| CopyChunk { chunk }))
    }

    /// Ends once `copy` is read or given up.
    async fn forget_idle(self, copy: u64) {
        // One that is locked is being read.
        let is_idle = |kept: &Arc<Mutex<Kept>>| kept.try_lock().is_some_and(|kept| kept.read.elapsed() >= IDLE);
        loop {
            tokio::time::sleep(IDLE).await;
            let mut copies = self.0.lock();
            if copies.get(&copy).is_none_or(is_idle) {
                copies.remove(&copy);
                return;
            }
        }
    }
}

impl LeaderCall for OpenCopy {
    type Done = CopyPlace;

    fn group(&self) -> GroupId {
        self.shard.map_or(GroupId::Meta, GroupId::Shard)
    }

    async fn lead(&self, groups: &Groups, raft: Raft) -> Result<CopyPlace, NotDone> {
        linearizable(groups.reads(), &raft).await?;
        let snapshot = raft.get_snapshot().await.map_err(|error| NotDone::Failed(error.to_string()))?;
        // Whoever leads has applied an entry.
        let Some(snapshot) = snapshot else { return Err(NotDone::Unknown) };
        let copy = groups.copies().keep(snapshot.snapshot);
        let (copies, stopped) = (groups.copies().clone(), groups.stopped());
        tokio::spawn(async move { stopped.run_until_cancelled(copies.forget_idle(copy)).await });
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        Ok(CopyPlace { node: groups.node(), copy, index })
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
    use raft_store::{Options, Store};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_stays_while_it_is_read_and_no_longer() {
        let dir = tempfile::tempdir().expect("a folder");
        let store = Store::open(dir.path(), Options::default()).expect("a fresh store");
        let mut machine = store.state_machine(GroupId::Meta, Arc::new(()));
        let snapshot = machine.get_snapshot_builder().await.build_snapshot().await.expect("a snapshot");
        let (copies, began) = (Copies::default(), Instant::now());
        let copy = copies.keep(snapshot.snapshot);
        let forgotten = tokio::spawn(copies.clone().forget_idle(copy));
        tokio::time::sleep(IDLE / 2).await;
        assert!(copies.read(copy).await.expect("it is kept").is_some());
        forgotten.await.expect("no panic");
        assert!(began.elapsed() >= 2 * IDLE, "the first look found it in use");
        assert!(copies.read(copy).await.is_err());
    }
}
