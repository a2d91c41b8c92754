//! Group snapshots for backups. The leader holds a point-in-time snapshot while any node reads it in chunks.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::peer::{
    copy::{CopyChunk, CopyPlace, OpenCopy, ReadCopy},
    leader::NotDone,
};
use raft_store::{GroupId, Raft, SnapshotData};
use tokio::{runtime::Handle, time::Instant};
use whisp_base::task::{self, boxed};

use super::{
    Groups, PROPOSE_TIMEOUT, ProposeError,
    leader::{LeaderCall, linearizable},
};

/// A snapshot that is not read for this long is dropped, because it pins disk space as the state changes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for reading one chunk from a peer.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a backup snapshot could not be read.
#[derive(Debug, thiserror::Error)]
#[error("failed to read the backup snapshot of {group}: {cause}")]
pub struct CopyError {
    group: GroupId,
    cause: String,
}

/// A point-in-time snapshot of a group.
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
    #[boxed]
    pub async fn next_chunk(&self) -> Result<Option<Vec<u8>>, CopyError> {
        let CopyPlace { node, copy, .. } = self.place;
        let chunk = if node == self.groups.node() {
            self.groups.backup_snapshots().read(copy).await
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
    /// Opens a snapshot of `group` that includes every acknowledged write.
    ///
    /// # Errors
    /// [`ProposeError`] if the group has no leader.
    #[boxed]
    pub async fn copy(&self, group: GroupId) -> Result<GroupCopy, ProposeError> {
        let shard = match group {
            GroupId::Meta => None,
            GroupId::Shard(shard) => Some(shard),
        };
        let place = self.ask(&OpenCopy { shard }, PROPOSE_TIMEOUT).await?;
        Ok(GroupCopy { groups: self.clone(), group, place })
    }
}

/// The backup snapshots open on this node, by id.
#[derive(Clone, Default)]
pub(crate) struct BackupSnapshots(Arc<Mutex<HashMap<u64, Arc<Mutex<OpenSnapshot>>>>>);

struct OpenSnapshot {
    data: SnapshotData,
    read: Instant,
}

impl BackupSnapshots {
    /// Starts serving chunk reads from peers.
    pub fn serve(&self, groups: &Groups) {
        let backup_snapshots = self.clone();
        groups.peers().serve(&Handle::current(), move |_, call: ReadCopy| {
            let backup_snapshots = backup_snapshots.clone();
            async move { backup_snapshots.read(call.copy).await }
        });
    }

    fn keep(&self, data: SnapshotData) -> u64 {
        let copy = rand::random();
        self.0.lock().insert(copy, Arc::new(Mutex::new(OpenSnapshot { data, read: Instant::now() })));
        copy
    }

    async fn read(&self, copy: u64) -> Result<Option<CopyChunk>, String> {
        let kept = self.0.lock().get(&copy).cloned().ok_or("snapshot expired after being idle")?;
        let read = task::blocking(move || {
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

    /// Drops the snapshot `copy` when it becomes idle. Returns once it is gone.
    async fn forget_idle(self, copy: u64) {
        // One that is locked is being read.
        let is_idle =
            |kept: &Arc<Mutex<OpenSnapshot>>| kept.try_lock().is_some_and(|kept| kept.read.elapsed() >= IDLE_TIMEOUT);
        loop {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            let mut backup_snapshots = self.0.lock();
            if backup_snapshots.get(&copy).is_none_or(is_idle) {
                backup_snapshots.remove(&copy);
                return;
            }
        }
    }
}

impl LeaderCall for OpenCopy {
    type Done = CopyPlace;

    const WRITES: bool = false;

    fn group(&self) -> GroupId {
        self.shard.map_or(GroupId::Meta, GroupId::Shard)
    }

    async fn lead(&self, groups: &Groups, raft: Raft) -> Result<CopyPlace, NotDone> {
        linearizable(groups.reads(), self.group(), &raft).await?;
        let snapshot = raft.get_snapshot().await.map_err(|error| NotDone::Failed(error.to_string()))?;
        // A leader has applied an entry, so it should have a snapshot.
        let Some(snapshot) = snapshot else { return Err(NotDone::Unknown) };
        let copy = groups.backup_snapshots().keep(snapshot.snapshot);
        let (backup_snapshots, stopped) = (groups.backup_snapshots().clone(), groups.stopped());
        task::spawn(async move {
            stopped.run_until_cancelled(backup_snapshots.forget_idle(copy)).await;
        });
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
        let (backup_snapshots, began) = (BackupSnapshots::default(), Instant::now());
        let copy = backup_snapshots.keep(snapshot.snapshot);
        let forgotten = tokio::spawn(backup_snapshots.clone().forget_idle(copy));
        tokio::time::sleep(IDLE_TIMEOUT / 2).await;
        assert!(backup_snapshots.read(copy).await.expect("it is kept").is_some());
        forgotten.await.expect("no panic");
        assert!(began.elapsed() >= 2 * IDLE_TIMEOUT, "the first look found it in use");
        assert!(backup_snapshots.read(copy).await.is_err());
    }
}
