//! Taking a backup while the cluster serves: group after group, each as it is at one moment.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use protocol::{
    FullyQualifiedName, ShardId,
    entity::action::CodeRef,
    peer::blobs::{PART, StoreBlobPart},
};
use raft_store::{
    GroupId,
    backup::{About, Part, Writer},
};
use tokio::sync::mpsc;
use whisp_base::clock;
use whisp_cluster::{
    blobs::{ShareError, SharedBlobs},
    raft::{
        Groups, ProposeError,
        backup_snapshots::{CopyError, GroupCopy},
    },
};

use crate::{
    auth::DataKey,
    entities::{EntityError, collect::code_file},
};

/// Parts that wait for who takes them.
const AHEAD: usize = 4;
/// Bytes per second, so that a backup takes nobody's disk and network.
const RATE: f64 = (64 << 20) as f64;

/// What a backup is taken from.
#[derive(Clone)]
pub struct Source {
    pub groups: Groups,
    pub blobs: SharedBlobs,
    pub key: DataKey,
}

/// Why a backup came to no end.
#[derive(Debug, thiserror::Error)]
enum TakeError {
    #[error("shard {0} does not answer (`--without-shards` leaves out what is lost for good): {1}")]
    Shard(ShardId, ProposeError),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error(transparent)]
    Entity(#[from] EntityError),
    #[error("the code of {action} cannot be read, give it other code or delete it: {cause}")]
    Code { action: FullyQualifiedName, cause: ShareError },
    #[error("nobody takes it any more")]
    Left,
}

impl Source {
    /// Begins a backup with all that was answered before. Its bytes come as they are taken; the last part says whether it is
    /// whole. Once nobody takes them it ends. It is `without` these shards, which are empty after a restore.
    ///
    /// # Errors
    /// [`ProposeError`] if the cluster has no leader.
    pub async fn backup(&self, without: Vec<ShardId>) -> Result<mpsc::Receiver<Bytes>, ProposeError> {
        let taken_ms = clock::unix_ms();
        let meta = self.groups.copy(GroupId::Meta).await?;
        let (out, taken) = mpsc::channel(AHEAD);
        let (writer, first) = Writer::begin(&About { taken_ms, data_key: self.key.bytes() });
        let mut taking = Taking { source: self.clone(), writer, out, began: Instant::now(), bytes: 0.0 };
        tokio::spawn(async move {
            let last = match taking.all(first, &meta, &without).await {
                Ok(()) => Part::End,
                Err(error) => {
                    tracing::warn!(%error, "a backup was broken off");
                    Part::BrokenOff(error.to_string())
                }
            };
            // Who has left need not know.
            let _ = taking.part(&last).await;
        });
        Ok(taken)
    }
}

struct Taking {
    source: Source,
    writer: Writer,
    out: mpsc::Sender<Bytes>,
    began: Instant,
    bytes: f64,
}

impl Taking {
    async fn all(&mut self, first: Vec<u8>, meta: &GroupCopy, without: &[ShardId]) -> Result<(), TakeError> {
        self.send(first).await?;
        // Each with an action that names it.
        let mut files: HashMap<[u8; 32], (CodeRef, FullyQualifiedName)> = HashMap::new();
        while let Some(chunk) = meta.next_chunk().await? {
            for (name, entity) in raft_store::entities_in(&chunk).map_err(EntityError::from)? {
                files.extend(code_file(&name, &entity)?.map(|code| (code.sha256, (code, name))));
            }
            self.state(meta, chunk).await?;
        }
        // Soon: a file stays for a day after the last action that named it.
        for (code, action) in files.values() {
            let read = self.source.blobs.read_once(code).await;
            self.code(code, read.map_err(|cause| TakeError::Code { action: action.clone(), cause })?).await?;
        }
        // One after the other, because what is kept to be read takes room on the disk of its node.
        for shard in self.source.groups.shards().filter(|shard| !without.contains(shard)) {
            let copy = self.source.groups.copy(GroupId::Shard(shard)).await;
            let copy = copy.map_err(|cause| TakeError::Shard(shard, cause))?;
            while let Some(chunk) = copy.next_chunk().await? {
                self.state(&copy, chunk).await?;
            }
        }
        Ok(())
    }

    async fn state(&mut self, copy: &GroupCopy, chunk: Vec<u8>) -> Result<(), TakeError> {
        let (group, index) = copy.position();
        self.part(&Part::State { group, index, chunk }).await
    }

    async fn code(&mut self, code: &CodeRef, bytes: Bytes) -> Result<(), TakeError> {
        let upload = *uuid::Uuid::new_v4().as_bytes();
        let mut offset = 0;
        for chunk in bytes.chunks(PART) {
            let end = offset + chunk.len();
            let sha256 = (end == bytes.len()).then_some(code.sha256);
            let part = StoreBlobPart { upload, offset: offset as u64, chunk: chunk.to_vec(), sha256 };
            self.part(&Part::Code(part)).await?;
            offset = end;
        }
        Ok(())
    }

    async fn part(&mut self, part: &Part) -> Result<(), TakeError> {
        let bytes = self.writer.part(part);
        self.send(bytes).await
    }

    async fn send(&mut self, bytes: Vec<u8>) -> Result<(), TakeError> {
        self.bytes += bytes.len() as f64;
        self.out.send(bytes.into()).await.map_err(|_| TakeError::Left)?;
        let ahead = Duration::from_secs_f64(self.bytes / RATE).saturating_sub(self.began.elapsed());
        tokio::time::sleep(ahead).await;
        Ok(())
    }
}
