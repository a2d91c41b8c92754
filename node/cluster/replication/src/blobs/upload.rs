//! Uploads a code blob to the voters before the action that references it is proposed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use protocol::{
    NodeId,
    peer::blobs::{PART, RenewBlob, StoreBlobPart},
};
use tokio::{
    sync::{
        OwnedSemaphorePermit,
        mpsc::{self, error::SendError},
    },
    time::{Instant, sleep, timeout},
};
use whisp_base::task;
use whisp_transport::peers::Transfer;

use super::{Cluster, ShareError, blocking, store_in};

/// Timeout for asking whether a voter has a small blob. A write without a majority must be refused within two seconds.
const RENEW_TIMEOUT: Duration = Duration::from_millis(1500);
/// A part fails after this long without progress. The last part includes an fsync of the whole file.
const PART_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the wait for memory, and for this node's own copy. Releases before 0.6 limit the whole upload to it.
pub(super) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The output of a build can be larger than any request, so it gets a timeout once for each part of this size.
const BYTES_PER_TIMEOUT: usize = 64 << 20;
/// The most time between storing or renewing a copy and the end of a successful upload. [`super::early`] relies on it.
pub const MAX_COPY_AGE: Duration = Duration::from_secs(10);
/// Once a majority has the blob, the other voters get the elapsed time again plus this. After that, they continue only
/// until another upload waits for memory.
const STRAGGLER_GRACE: Duration = Duration::from_secs(2);
const STRAGGLER_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for learning of the membership change that caused a write to be rejected.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// One copy for all voters.
struct Upload {
    sha256: [u8; 32],
    code: Content,
    _permit: OwnedSemaphorePermit,
}

/// Where the bytes of an upload are.
pub(super) enum Content {
    /// Or in a mapped file.
    Memory(Bytes),
    /// In this node's store, where they were just verified. Only one part per receiver is in memory.
    Stored { size: usize },
}

impl Content {
    fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::Stored { size } => *size,
        }
    }
}

/// `timeout` for a step that sends or hashes a blob of `size` bytes.
fn scaled(timeout: Duration, size: usize) -> Duration {
    timeout.saturating_mul(u32::try_from(size.div_ceil(BYTES_PER_TIMEOUT).max(1)).unwrap_or(u32::MAX))
}

fn upload_timeout(size: usize) -> Duration {
    scaled(UPLOAD_TIMEOUT, size)
}

/// A voter hashes its copy before it answers, which takes a busy machine seconds for a large blob.
fn renew_timeout(size: usize) -> Duration {
    const QUICKLY_HASHED: usize = 8 << 20;
    if size > QUICKLY_HASHED { scaled(2 * PART_TIMEOUT, size) } else { RENEW_TIMEOUT }
}

impl Cluster {
    /// Like [`Self::store`] for several blobs, none of whose copies is then older than [`MAX_COPY_AGE`].
    pub(super) async fn store_together(
        self: &Arc<Self>,
        blobs: &[([u8; 32], Bytes)],
        voters: &[NodeId],
    ) -> Result<(), ShareError> {
        let store_all = || {
            let mut uploads = Vec::new();
            for (sha256, bytes) in blobs {
                uploads.push(self.store(*sha256, Content::Memory(bytes.clone()), voters));
            }
            try_join_all(uploads)
        };
        let began = Instant::now();
        store_all().await?;
        if blobs.len() > 1 && began.elapsed() > MAX_COPY_AGE {
            let causes = format!("renewal timed out after {MAX_COPY_AGE:?}");
            let renewed = timeout(MAX_COPY_AGE, store_all()).await;
            renewed.map_err(|_| ShareError::NoMajority { have: 0, of: voters.len(), causes })??;
        }
        Ok(())
    }

    /// Returns once a majority of `voters` has stored the blob.
    pub(super) async fn store(
        self: &Arc<Self>,
        sha256: [u8; 32],
        code: Content,
        voters: &[NodeId],
    ) -> Result<(), ShareError> {
        if voters == [self.voters.here()] {
            let began = Instant::now();
            self.store_here(sha256, &code).await?;
            return self.renew_if_slow(began, sha256, &code, voters, 1).await;
        }
        // Each voter's current part is in memory twice: as a chunk and as an encoded call.
        let parts = 2 * voters.len() * code.len().min(PART);
        let whole = if matches!(code, Content::Memory(_)) { code.len() } else { 0 };
        let allowed = upload_timeout(code.len());
        let Ok(permit) = timeout(allowed, self.uploads.reserve(whole + parts)).await else {
            let causes = format!("timed out after {allowed:?} waiting for upload memory");
            return Err(ShareError::NoMajority { have: 0, of: voters.len(), causes });
        };
        let began = Instant::now();
        let upload = Arc::new(Upload { sha256, code, _permit: permit });
        let (sender, mut outcomes) = mpsc::channel(voters.len().max(1));
        for voter in voters.iter().copied() {
            let (cluster, upload, sender) = (Arc::clone(self), Arc::clone(&upload), sender.clone());
            task::spawn_on(&self.on, async move {
                let late = async {
                    sender.closed().await;
                    sleep(allowed.min(began.elapsed() + STRAGGLER_GRACE)).await;
                    while !cluster.uploads.is_exhausted() {
                        sleep(STRAGGLER_POLL_INTERVAL).await;
                    }
                };
                let outcome = tokio::select! {
                    outcome = cluster.send(upload.sha256, &upload.code, voter) => outcome,
                    () = late => Err("another upload needs the memory".to_owned()),
                };
                drop(upload);
                if let Err(SendError((_, Err(cause)))) = sender.send((voter, outcome)).await {
                    tracing::warn!(
                        node = %voter,
                        %cause,
                        "failed to upload code blob to voter; it will fetch the blob if an action references it"
                    );
                }
            });
        }
        drop(sender);

        let majority = voters.len() / 2 + 1;
        let mut holders = Vec::new();
        let mut causes = Vec::new();
        while voters.len() - causes.len() >= majority {
            match outcomes.recv().await {
                Some((voter, Ok(()))) => holders.push(voter),
                Some((voter, Err(cause))) => causes.push(format!("node {voter}: {cause}")),
                // The runtime ends.
                None => return Err(ShareError::Stopping),
            }
            if holders.len() == majority {
                return self.renew_if_slow(began, sha256, &upload.code, &holders, voters.len()).await;
            }
        }
        Err(ShareError::NoMajority { have: holders.len(), of: voters.len(), causes: causes.join("; ") })
    }

    /// Renews the copies on `holders`, a majority `of` the voters, if they may be older than [`MAX_COPY_AGE`].
    pub(super) async fn renew_if_slow(
        &self,
        began: Instant,
        sha256: [u8; 32],
        code: &Content,
        holders: &[NodeId],
        of: usize,
    ) -> Result<(), ShareError> {
        if began.elapsed() <= MAX_COPY_AGE {
            return Ok(());
        }
        let renewals = holders.iter().map(|&voter| async move {
            let renewed = timeout(MAX_COPY_AGE, self.send(sha256, code, voter)).await;
            let renewed = renewed.unwrap_or_else(|_| Err(format!("renewal timed out after {MAX_COPY_AGE:?}")));
            renewed.err().map(|cause| format!("node {voter}: {cause}"))
        });
        let causes: Vec<String> = join_all(renewals).await.into_iter().flatten().collect();
        if causes.is_empty() {
            return Ok(());
        }
        Err(ShareError::NoMajority { have: holders.len() - causes.len(), of, causes: causes.join("; ") })
    }

    pub(super) async fn voters_other_than(&self, asked: &[NodeId]) -> bool {
        let deadline = Instant::now() + MEMBERSHIP_TIMEOUT;
        while self.voters() == asked {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Has `voter` store the code. `Err`: why it has not.
    pub(super) async fn send(&self, sha256: [u8; 32], code: &Content, voter: NodeId) -> Result<(), String> {
        if voter == self.voters.here() {
            let allowed = upload_timeout(code.len());
            let stored = timeout(allowed, self.store_here(sha256, code)).await;
            let stored = stored.map_err(|_| format!("the disk did not store the blob within {allowed:?}"))?;
            return stored.map_err(|error| error.to_string());
        }
        let has_it = self.peers.transfer(voter, &RenewBlob { sha256 }, Transfer::new(renew_timeout(code.len()))).await;
        if has_it.map_err(|error| error.to_string())? {
            return Ok(());
        }
        let id = *uuid::Uuid::new_v4().as_bytes();
        let mut sent = 0;
        loop {
            let end = code.len().min(sent + PART);
            let is_last = end == code.len();
            let part = StoreBlobPart {
                upload: id,
                offset: sent as u64,
                chunk: self.chunk(sha256, code, sent).await?,
                sha256: is_last.then_some(sha256),
            };
            let allowed = if is_last { scaled(PART_TIMEOUT, code.len()) } else { PART_TIMEOUT };
            self.peers.transfer(voter, &part, Transfer::new(allowed)).await.map_err(|error| error.to_string())??;
            if is_last {
                return Ok(());
            }
            sent = end;
        }
    }

    async fn store_here(&self, sha256: [u8; 32], code: &Content) -> Result<(), ShareError> {
        match code {
            Content::Memory(bytes) => store_in(&self.local, sha256, bytes.clone()).await,
            Content::Stored { .. } => Ok(()),
        }
    }

    /// The part that begins at `offset`.
    async fn chunk(&self, sha256: [u8; 32], code: &Content, offset: usize) -> Result<Vec<u8>, String> {
        if let Content::Memory(bytes) = code {
            let part = bytes.slice(offset..bytes.len().min(offset + PART));
            return blocking(move || part.to_vec()).await.map_err(|error| error.to_string());
        }
        let local = self.local.clone();
        let read = blocking(move || local.read_part(&sha256, offset as u64, PART).map_err(ShareError::from)).await;
        let chunk = read.flatten().map_err(|error| error.to_string())?;
        chunk.ok_or_else(|| "the blob was removed during the upload".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_grow_only_for_large_blobs() {
        let seconds = [0, 48 << 20, 64 << 20, (64 << 20) + 1, 256 << 20].map(|size| upload_timeout(size).as_secs());
        assert_eq!(seconds, [60, 60, 60, 120, 240]);
        assert_eq!([8, 45, 100].map(|mib| renew_timeout(mib << 20).as_millis()), [1500, 10_000, 20_000]);
    }
}
