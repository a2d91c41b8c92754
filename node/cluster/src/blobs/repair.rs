//! A voter has all code that actions name: what it misses it fetches, by itself and when it is told.

use std::{
    sync::{Arc, OnceLock, Weak, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use protocol::{NodeId, peer::blobs::CompleteBlobs};
use tokio::time::{Instant, MissedTickBehavior, interval};
use whisp_base::clock;

use super::{Cluster, Groups, NotGiven, ShareError, SharedBlobs, blocking, store_in};
use crate::{
    blobs::files::{Listed, NamedCode},
    entities::EntityError,
};

const LOG_TARGET: &str = "node::cluster::blobs::repair";

/// How often a node asks itself whether it votes.
const VOTES: Duration = Duration::from_secs(1);
/// Between two looks at the files of a voter.
const PERIOD: Duration = Duration::from_secs(3600);
/// The same after one that found what nobody gave.
const AGAIN: Duration = Duration::from_secs(60);
/// Between two that read all files.
const WHOLE: Duration = Duration::from_secs(24 * 3600);
/// A file that was read or written so recently is not read again: who has much code is told several times before all is there.
const RECENT: Duration = Duration::from_secs(3600);
/// The leader of `meta` waits so long for a node that is to vote, then looks at its other work first.
const PREPARED: Duration = Duration::from_secs(5);
/// Files looked at or fetched at once.
const AT_ONCE: usize = 4;

/// How a file is looked at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Look {
    /// It is there and has its length.
    Length,
    /// It has its hash, or had it a while ago; then its 24 hours begin anew.
    Whole,
}

/// Why this node does not have all code that actions name.
#[derive(Debug, thiserror::Error)]
pub enum Incomplete {
    #[error("failed to list referenced code blobs: {0}")]
    Unknown(#[from] EntityError),
    /// Others may have them. `cause`: why one of them is missing.
    #[error("{missing} code blobs are missing, {fetched} were fetched: {cause}")]
    Missing { missing: u64, fetched: u64, cause: ShareError },
}

/// Has a voter look for what it misses: at start, when it has become one, and every hour. Ends with the cluster.
pub(super) async fn run(cluster: Weak<Cluster>) {
    let mut ticks = interval(VOTES);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut voted = false;
    let mut due = Instant::now();
    let mut whole = due + WHOLE;
    loop {
        ticks.tick().await;
        let Some(cluster) = cluster.upgrade() else { return };
        let votes = cluster.is_voter();
        let has_become = votes && !voted;
        voted = votes;
        if Instant::now() < due && !has_become {
            continue;
        }
        due = Instant::now() + PERIOD;
        if !votes {
            cluster.release().await;
            continue;
        }
        let look = if Instant::now() < whole { Look::Length } else { Look::Whole };
        match cluster.complete(look).await {
            Ok(fetched) => {
                if fetched > 0 {
                    tracing::info!(target: LOG_TARGET, fetched, "fetched missing code blobs from peers");
                }
                if look == Look::Whole {
                    whole = Instant::now() + WHOLE;
                }
            }
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "code blob repair is incomplete; retrying later");
                due = Instant::now() + AGAIN;
            }
        }
    }
}

/// Has `node` fetch all code that actions name by now: before it becomes a voter, or others cease to be some. This node, which shares
/// its code by `own`, leads `meta`, so it has applied every write that was answered. False: it has not done so yet.
pub async fn prepare(groups: Groups, own: Arc<OnceLock<SharedBlobs>>, node: NodeId) -> bool {
    let complete = CompleteBlobs { applied: groups.store().meta().applied() };
    let answer = match own.get() {
        _ if node != groups.node() => groups.peers().call(node, &complete, PREPARED).await,
        Some(own) => Ok(own.complete().await.map_err(|error| error.to_string())),
        None => Ok(Err("blob replication has not started on this node".to_owned())),
    };
    let cause = match answer {
        Ok(Ok(fetched)) => {
            tracing::info!(target: LOG_TARGET, %node, fetched, "node has all code blobs and is eligible to vote");
            return true;
        }
        Ok(Err(cause)) => cause,
        Err(error) => error.to_string(),
    };
    tracing::debug!(target: LOG_TARGET, %node, cause, "node does not have all code blobs yet");
    false
}

impl Cluster {
    /// Fetches what actions name and is not here, and answers how many files that were.
    pub(super) async fn complete(self: &Arc<Self>, look: Look) -> Result<u64, Incomplete> {
        let _alone = self.completing.lock().await;
        let catalog = Arc::clone(&self.catalog);
        let named: NamedCode = match blocking(move || catalog.named()).await {
            Ok(named) => named?,
            Err(error) => return Err(EntityError::from(error).into()),
        };
        let looked = stream::iter(named).map(|(sha256, size)| self.have(sha256, size, look));
        let mut looked = looked.buffer_unordered(AT_ONCE);
        let (mut fetched, mut missing, mut cause) = (0, 0, None);
        while let Some(outcome) = looked.next().await {
            match outcome {
                Ok(came) => fetched += u64::from(came),
                Err(ShareError::NotGiven(error)) if error.lost => {
                    tracing::error!(target: LOG_TARGET, %error, "action code is lost; upload the action again");
                }
                Err(error) => {
                    missing += 1;
                    cause = Some(error);
                }
            }
        }
        match cause {
            None => Ok(fetched),
            Some(cause) => Err(Incomplete::Missing { missing, fetched, cause }),
        }
    }

    /// Sees to it that this node keeps code that is `size` bytes long. True: it was missing or damaged.
    async fn have(self: &Arc<Self>, sha256: [u8; 32], size: u64, look: Look) -> Result<bool, ShareError> {
        let cluster = Arc::clone(self);
        let here = blocking(move || {
            let is_kept = match look {
                Look::Length => cluster.local.look(&sha256).is_some_and(|file| file.size == size),
                Look::Whole => {
                    let was_whole = |file: Listed| {
                        let age = clock::now().duration_since(file.modified);
                        file.size == size && age.is_ok_and(|age| age < RECENT)
                    };
                    // One that cannot be read is as good as none.
                    cluster.local.look(&sha256).is_some_and(was_whole) || cluster.local.renew(&sha256).unwrap_or(false)
                }
            };
            if is_kept {
                return Ok(true);
            }
            if cluster.catalog.is_short() {
                return Err(ShareError::NoSpace);
            }
            let Some(copy) = cluster.cache.read(&sha256) else { return Ok(false) };
            cluster.local.store(&sha256, &copy)?;
            cluster.cache.forget(&sha256);
            Ok(true)
        });
        if here.await?? {
            return Ok(false);
        }
        let code = match self.has_others() {
            true => self.download(sha256, size, &self.repairs).await?,
            false => return Err(NotGiven { sha256, causes: "the cluster has no other node".to_owned(), lost: true }.into()),
        };
        store_in(&self.local, sha256, code).await?;
        self.repaired.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }

    /// What this node kept as a voter becomes copies that it may forget, a day after it was last told to keep them.
    async fn release(self: &Arc<Self>) {
        // A node that does not know the voters yet may be one.
        if self.voters.voters().is_empty() {
            return;
        }
        let cluster = Arc::clone(self);
        let released = blocking(move || cluster.cache.take_over(&cluster.local, clock::now()));
        if let Ok(Err(error)) = released.await {
            tracing::warn!(target: LOG_TARGET, %error, "failed to move code blobs of a former voter to the cache");
        }
    }
}
