//! Blob repair: a voter fetches the referenced blobs that it lacks, periodically and on the leader's request.

use std::{
    sync::{Arc, OnceLock, Weak, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use protocol::{NodeId, peer::blobs::CompleteBlobs};
use tokio::time::{Instant, MissedTickBehavior, interval};
use whisp_base::{clock, task::boxed};

use super::{
    Cluster, Groups, NotGiven, ShareError, SharedBlobs, blocking,
    missing::{Hashes, MissingCode},
};
use crate::{
    blobs::files::{DAMAGED, Listed, NamedCode},
    entities::{EntityError, references::package_blobs},
};

/// Interval between checks whether this node is a voter.
const VOTER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between repairs.
const PERIOD: Duration = Duration::from_secs(3600);
/// Delay after an incomplete repair.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Interval between repairs that verify checksums.
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Files verified or written this recently are skipped, because the leader repeats its request during a long repair.
const RECENT: Duration = Duration::from_secs(3600);
/// How long the leader of `meta` waits for a future voter's repair before it continues with other work.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(5);
/// Files checked or fetched concurrently.
const CONCURRENCY: usize = 4;

/// How thoroughly a file is verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// Check its existence and size.
    Length,
    /// Verify its checksum and restart its retention period, unless that was done recently.
    Whole,
    /// Like `Whole`, however recently that was done.
    Checksum,
}

impl Check {
    /// Whether `file`, which should have `size` bytes, counts as intact without being read.
    pub fn trusts(self, file: &Listed, size: u64) -> bool {
        let is_trusted = match self {
            Self::Length => file.modified != DAMAGED,
            Self::Whole => clock::system_now().duration_since(file.modified).is_ok_and(|age| age < RECENT),
            Self::Checksum => false,
        };
        is_trusted && file.size == size
    }
}

/// Why this node does not have all code that actions reference.
#[derive(Debug, thiserror::Error)]
pub enum Incomplete {
    #[error("failed to list referenced code blobs: {0}")]
    Unknown(#[from] EntityError),
    /// Peers may still have the blobs. `cause`: the error for one of them.
    #[error("{missing} code blobs are missing, {fetched} were fetched: {cause}")]
    Missing { missing: u64, fetched: u64, cause: ShareError },
}

/// Repairs a voter's blobs at startup, on promotion, after a failed read and every hour, until `cluster` is dropped.
pub(super) async fn run(cluster: Weak<Cluster>) {
    let mut ticks = interval(VOTER_POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut voted = false;
    let mut due = Instant::now();
    let mut whole = due + SCRUB_INTERVAL;
    loop {
        ticks.tick().await;
        let Some(cluster) = cluster.upgrade() else { return };
        let votes = cluster.is_voter();
        let has_become = votes && !voted;
        voted = votes;
        if votes && cluster.health.missing().is_some() {
            due = due.min(Instant::now() + RETRY_DELAY);
        }
        let is_urgent = has_become || votes && cluster.health.has_unreadable();
        if Instant::now() < due && !is_urgent {
            continue;
        }
        due = Instant::now() + PERIOD;
        if !votes {
            cluster.release().await;
            continue;
        }
        let look = if Instant::now() < whole { Check::Length } else { Check::Whole };
        match cluster.complete(look).await {
            Ok(fetched) => {
                if fetched > 0 {
                    tracing::info!(fetched, "fetched missing code blobs from peers");
                }
                if look == Check::Whole {
                    whole = Instant::now() + SCRUB_INTERVAL;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "code blob repair is incomplete; retrying later");
                due = Instant::now() + RETRY_DELAY;
            }
        }
    }
}

/// Makes `node` fetch all referenced blobs, before it is promoted or other voters leave. Runs on the leader of `meta`,
/// which has applied every acknowledged write; `own` is its blob store. Returns false if `node` is not done yet.
#[boxed]
pub async fn prepare(groups: Groups, own: Arc<OnceLock<SharedBlobs>>, node: NodeId) -> bool {
    let complete = CompleteBlobs { applied: groups.store().meta().applied() };
    let answer = match own.get() {
        _ if node != groups.node() => groups.peers().call(node, &complete, PREPARE_TIMEOUT).await,
        Some(own) => Ok(own.complete().await.map_err(|error| error.to_string())),
        None => Ok(Err("blob replication has not started on this node".to_owned())),
    };
    let cause = match answer {
        Ok(Ok(fetched)) => {
            tracing::info!(%node, fetched, "node has all code blobs and is eligible to vote");
            return true;
        }
        Ok(Err(cause)) => cause,
        Err(error) => error.to_string(),
    };
    tracing::debug!(%node, cause, "node does not have all code blobs yet");
    false
}

fn is_lost(error: &ShareError) -> bool {
    matches!(error, ShareError::NotGiven(NotGiven { lost: true, .. }))
}

impl Cluster {
    /// Fetches the referenced blobs that are missing locally, and returns their number.
    pub(super) async fn complete(self: &Arc<Self>, look: Check) -> Result<u64, Incomplete> {
        let _alone = self.completing.lock().await;
        let suspects = self.health.take_suspects();
        let checks = stream::iter(self.named().await?).map(|(sha256, size)| {
            let look = if suspects.contains(&sha256) { Check::Checksum } else { look };
            async move { (sha256, self.have(sha256, size, look).await) }
        });
        let mut checks = checks.buffer_unordered(CONCURRENCY);
        let (mut fetched, mut failures) = (0, Vec::new());
        while let Some((sha256, outcome)) = checks.next().await {
            match outcome {
                Ok(came) => fetched += u64::from(came),
                Err(error) => failures.push((sha256, error)),
            }
        }
        self.report(&failures).await?;
        // `keep_toolchains` checks the lengths of packages, and reports the missing ones.
        if look != Check::Length {
            let packages = package_blobs(&self.toolchains().await?);
            for (sha256, size) in packages {
                match self.have(sha256, size, look).await {
                    Ok(came) => fetched += u64::from(came),
                    Err(error) => failures.push((sha256, error)),
                }
            }
        }
        failures.retain(|(_, error)| !is_lost(error));
        let missing = failures.len() as u64;
        match failures.pop() {
            None => Ok(fetched),
            Some((_, cause)) => Err(Incomplete::Missing { missing, fetched, cause }),
        }
    }

    /// The referenced code and dependency layers.
    pub(super) async fn named(&self) -> Result<NamedCode, EntityError> {
        let catalog = Arc::clone(&self.catalog);
        blocking(move || catalog.named()).await?
    }

    /// Publishes the blobs that a repair failed to fetch, and logs a loss unless the previous repair found the same.
    async fn report(&self, failures: &[([u8; 32], ShareError)]) -> Result<(), EntityError> {
        let Some((_, worst)) = failures.iter().max_by_key(|(sha256, error)| (is_lost(error), *sha256)) else {
            self.health.set_missing(None);
            return Ok(());
        };
        let blobs: Hashes = failures.iter().map(|(sha256, _)| *sha256).collect();
        let is_known = self.health.missing().is_some_and(|known| known.is_lost && known.blobs == blobs);
        for (_, error) in failures {
            if is_lost(error) && !is_known {
                tracing::error!(%error, "action code is lost; upload the action again");
            }
        }
        let (catalog, wanted) = (Arc::clone(&self.catalog), blobs.clone());
        let versions = blocking(move || catalog.versions_using(&wanted)).await??;
        let missing = MissingCode { blobs, is_lost: is_lost(worst), cause: worst.to_string(), versions };
        self.health.set_missing(Some(missing));
        Ok(())
    }

    /// Ensures that this node stores the blob durably. Returns true if it had to be downloaded.
    pub(super) async fn have(self: &Arc<Self>, sha256: [u8; 32], size: u64, look: Check) -> Result<bool, ShareError> {
        let cluster = Arc::clone(self);
        let here = blocking(move || {
            let is_trusted = cluster.local.look(&sha256).is_some_and(|file| look.trusts(&file, size));
            // An unreadable file counts as missing.
            if is_trusted || cluster.local.renew(&sha256).unwrap_or(false) {
                return Ok(true);
            }
            if cluster.catalog.is_short() {
                return Err(ShareError::NoSpace);
            }
            // The cached copy may be absent or torn. A disk error occurs again in the download.
            if cluster.local.import(&sha256, &cluster.cache.files().path(&sha256)).is_err() {
                return Ok(false);
            }
            cluster.cache.forget(&sha256);
            Ok(true)
        });
        if here.await?? {
            return Ok(false);
        }
        if !self.has_others() {
            return Err(NotGiven { sha256, causes: "the cluster has no other node".to_owned(), lost: true }.into());
        }
        let local = self.local.clone();
        let (upload, path) = blocking(move || local.begin_upload()).await??;
        if let Err(error) = self.download_file(sha256, size, &path).await {
            // There may be no file yet, and the collector removes what is left.
            let _ = blocking(move || std::fs::remove_file(path)).await;
            return Err(error.into());
        }
        let local = self.local.clone();
        blocking(move || local.finish(&upload, &sha256)).await??;
        self.repaired.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }

    /// Moves a former voter's blobs to the cache, a day after their last renewal.
    async fn release(self: &Arc<Self>) {
        // A node that does not know the voters yet may be one.
        if self.voters.voters().is_empty() {
            return;
        }
        let Some(now) = clock::trusted_system_now() else { return };
        let cluster = Arc::clone(self);
        let released = blocking(move || cluster.cache.take_over(&cluster.local, now));
        if let Ok(Err(error)) = released.await {
            tracing::warn!(%error, "failed to move code blobs of a former voter to the cache");
        }
    }
}
