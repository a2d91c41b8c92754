//! Online backup: streams a point-in-time snapshot of each group in turn.

use std::{
    io,
    time::{Duration, Instant},
};

use bytes::Bytes;
use protocol::{FullyQualifiedName, ShardId, entity::SemVer, level::FeatureLevel};
use raft_store::{
    GroupId,
    backup::{About, Part, Writer},
};
use tokio::sync::{mpsc, oneshot};
use whisp_admin_api::BackupSelection;
use whisp_base::task;
use whisp_cluster::{
    blobs::{ShareError, SharedBlobs},
    raft::{
        Groups, PROPOSE_TIMEOUT, ProposeError,
        backup_snapshots::{CopyError, GroupCopy},
    },
};
use whisp_entities::{EntityError, auth::DataKey};

use super::code::{self, Blob, References, ToolchainPackage};

/// Number of parts buffered for the client.
const BUFFERED_PARTS: usize = 4;
/// Rate limit in bytes per second before compression, so that a backup does not saturate disk or network.
const RATE: f64 = (64 << 20) as f64;
/// Timeout for confirming the feature level. It outlasts an election, so that one does not waste a finished backup.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(10);

/// What a backup is taken from.
#[derive(Clone)]
pub struct Source {
    pub groups: Groups,
    pub blobs: SharedBlobs,
    pub key: DataKey,
}

/// A backup in progress.
pub(crate) struct Stream {
    pub bytes: mpsc::Receiver<Bytes>,
    /// Whether it is complete, after the last bytes.
    pub(super) outcome: oneshot::Receiver<Result<(), TakeError>>,
}

/// Why a backup was aborted.
#[derive(Debug, thiserror::Error)]
pub(super) enum TakeError {
    #[error(
        "shard {0} does not answer (`--offline` saves a replica that is left; `--without-shards` omits its data): {1}"
    )]
    Shard(ShardId, ProposeError),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error(transparent)]
    Entity(#[from] EntityError),
    #[error("failed to read the code of {action} (update or delete the action): {cause}")]
    Code { action: FullyQualifiedName, cause: ShareError },
    #[error(
        "failed to read the code of version {version} of {action} (run `whisp action history /{action} --delete {version}`): {cause}"
    )]
    EarlierCode { action: FullyQualifiedName, version: SemVer, cause: ShareError },
    #[error(
        "failed to read the toolchain {toolchain} (see `whisp status`, or take a backup without toolchains): {cause}"
    )]
    Toolchain { toolchain: String, cause: ShareError },
    #[error("failed to read a blob: {0}")]
    Read(#[from] io::Error),
    #[error("the cluster was finalized during the backup; run the backup again")]
    LevelChanged,
    #[error("failed to confirm the feature level: {0}")]
    Level(ProposeError),
    #[error("client disconnected")]
    Disconnected,
}

impl Source {
    /// Starts streaming a backup that includes all acknowledged writes. The last part says whether it is complete.
    /// Dropping the stream aborts it. Omitted shards are empty after a restore.
    ///
    /// # Errors
    /// [`ProposeError`] if the cluster has no leader.
    pub(crate) async fn stream(&self, selection: BackupSelection, taken_ms: u64) -> Result<Stream, ProposeError> {
        // Read before the first snapshot and after the last: if both reads agree, all snapshots have this level.
        let level = self.level(PROPOSE_TIMEOUT).await?;
        let meta = self.groups.copy(GroupId::Meta).await?;
        let ((out, bytes), (report, outcome)) = (mpsc::channel(BUFFERED_PARTS), oneshot::channel());
        let (writer, first) = Writer::begin_at(level, &About { taken_ms, data_key: self.key.bytes() });
        let mut task = BackupTask { source: self.clone(), level, writer, out, began: Instant::now(), bytes: 0.0 };
        task::spawn(async move {
            let outcome = task.all(first, &meta, &selection).await;
            let last = match &outcome {
                Ok(()) => Part::End,
                Err(error) => {
                    tracing::warn!(%error, "backup aborted");
                    Part::BrokenOff(error.to_string())
                }
            };
            // Both fail only if nobody listens.
            let _ = task.part(last).await;
            let _ = report.send(outcome);
        });
        Ok(Stream { bytes, outcome })
    }

    /// The cluster's current feature level.
    async fn level(&self, timeout: Duration) -> Result<FeatureLevel, ProposeError> {
        // The level cannot rise above the newest while this binary is a member.
        if self.groups.feature_level() < FeatureLevel::NEWEST {
            self.groups.up_to_date(timeout).await?;
        }
        Ok(self.groups.feature_level())
    }
}

struct BackupTask {
    source: Source,
    /// The version in the backup's header.
    level: FeatureLevel,
    writer: Writer,
    out: mpsc::Sender<Bytes>,
    began: Instant,
    bytes: f64,
}

impl BackupTask {
    async fn all(&mut self, first: Vec<u8>, meta: &GroupCopy, selection: &BackupSelection) -> Result<(), TakeError> {
        self.send(first).await?;
        let retention = self.source.blobs.retain();
        let mut references = References::default();
        while let Some(chunk) = meta.next_chunk().await? {
            references.add_chunk(&chunk)?;
            self.state(meta, chunk).await?;
        }
        // Copy blobs early: peers keep an unreferenced blob only for minutes.
        for Blob { code, mut actions } in references.blobs.into_values() {
            let bytes = self.source.blobs.read_once(&code).await.map_err(|cause| match actions.swap_remove(0) {
                (action, None) => TakeError::Code { action, cause },
                (action, Some(version)) => TakeError::EarlierCode { action, version, cause },
            })?;
            for part in code::parts(code.sha256, code.size, &bytes[..]) {
                self.part(part?).await?;
            }
        }
        if selection.toolchains {
            for (sha256, package) in references.packages {
                self.package(sha256, package).await?;
            }
        }
        drop(retention);
        // One shard at a time, because an open snapshot pins disk space on its node.
        for shard in self.source.groups.shards().filter(|shard| !selection.without_shards.contains(&shard.0)) {
            let copy = self.source.groups.copy(GroupId::Shard(shard)).await;
            let copy = copy.map_err(|cause| TakeError::Shard(shard, cause))?;
            while let Some(chunk) = copy.next_chunk().await? {
                self.state(&copy, chunk).await?;
            }
        }
        if self.source.level(LEVEL_TIMEOUT).await.map_err(TakeError::Level)? != self.level {
            return Err(TakeError::LevelChanged);
        }
        Ok(())
    }

    async fn package(&mut self, sha256: [u8; 32], package: ToolchainPackage) -> Result<(), TakeError> {
        let ToolchainPackage { package, mut needed_by } = package;
        let file = match (self.source.blobs.open_package(&package).await, needed_by.pop_first()) {
            (Ok(file), _) => file,
            (Err(cause), Some(toolchain)) => return Err(TakeError::Toolchain { toolchain, cause }),
            (Err(error), None) => {
                tracing::warn!(package = package.path, %error, "the backup omits a package that only builds need");
                return Ok(());
            }
        };
        let mut parts = code::parts(sha256, package.size, file);
        loop {
            let (part, rest) = task::blocking(move || (parts.next(), parts)).await.map_err(io::Error::other)?;
            let Some(part) = part else { return Ok(()) };
            self.part(part?).await?;
            parts = rest;
        }
    }

    async fn state(&mut self, copy: &GroupCopy, chunk: Vec<u8>) -> Result<(), TakeError> {
        let (group, index) = copy.position();
        self.part(Part::State { group, index, chunk }).await
    }

    async fn part(&mut self, part: Part) -> Result<(), TakeError> {
        self.bytes += match &part {
            Part::State { chunk, .. } => chunk.len() as f64,
            Part::Code(code) => code.chunk.len() as f64,
            Part::End | Part::BrokenOff(_) => 0.0,
        };
        let mut writer = self.writer.clone();
        let encode = move || (writer.part(&part), writer);
        let (bytes, writer) = task::blocking(encode).await.map_err(io::Error::other)?;
        self.writer = writer;
        self.send(bytes).await
    }

    async fn send(&mut self, bytes: Vec<u8>) -> Result<(), TakeError> {
        self.out.send(bytes.into()).await.map_err(|_| TakeError::Disconnected)?;
        let ahead = Duration::from_secs_f64(self.bytes / RATE).saturating_sub(self.began.elapsed());
        tokio::time::sleep(ahead).await;
        Ok(())
    }
}
