//! The referenced blobs that a voter lacks and has failed to repair, as `whisp status` reports them.

use std::{
    collections::{BTreeSet, HashSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{codec, entity::Entity};
use raft_store::MetaReader;
use tokio::time::{Instant, timeout};
use whisp_base::task::{self, boxed};

use super::{Cluster, SharedBlobs, repair::Check};
use crate::entities::{
    EntityError,
    references::{Referenced, unused_uploads},
};

/// How long [`SharedBlobs::refresh_missing`] waits for its check, which then continues in the background.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a check that took longer, so that frequent requests do not keep a node scanning all entities.
const PAUSE_AFTER_SLOW_CHECK: Duration = Duration::from_secs(10);

pub(super) type Hashes = HashSet<[u8; 32]>;

/// The blobs that were still missing or damaged after the last repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingCode {
    pub blobs: Hashes,
    /// Most voters lack one of the blobs, so another repair is unlikely to help.
    pub is_lost: bool,
    /// Why one of the blobs could not be fetched.
    pub cause: String,
    /// The versions of actions and apps that need the blobs, such as `team/shop 0.0.2`.
    pub versions: BTreeSet<String>,
}

/// What reads and repairs have found out about this node's blobs.
#[derive(Default)]
pub(super) struct Health {
    missing: Mutex<Option<Arc<MissingCode>>>,
    /// Blobs that could not be read since the last repair began.
    unreadable: Mutex<Hashes>,
    /// The earliest start of the next check on request. Locked during one.
    next_refresh: tokio::sync::Mutex<Option<Instant>>,
}

impl Health {
    pub fn missing(&self) -> Option<Arc<MissingCode>> {
        self.missing.lock().clone()
    }

    pub fn set_missing(&self, missing: Option<MissingCode>) {
        *self.missing.lock() = missing.map(Arc::new);
    }

    /// Requests a repair, unless one has already failed for this blob.
    pub fn note_unreadable(&self, sha256: [u8; 32]) {
        if self.missing().is_none_or(|missing| !missing.blobs.contains(&sha256)) {
            self.unreadable.lock().insert(sha256);
        }
    }

    pub fn has_unreadable(&self) -> bool {
        !self.unreadable.lock().is_empty()
    }

    /// The blobs whose size and age prove nothing, so that a repair must verify their checksums.
    pub fn take_suspects(&self) -> Hashes {
        let mut suspects = std::mem::take(&mut *self.unreadable.lock());
        if let Some(missing) = self.missing() {
            suspects.extend(missing.blobs.iter().copied());
        }
        suspects
    }
}

impl SharedBlobs {
    /// What the last repair left missing. `None` on a node that does not vote, since it need not keep any blob.
    pub fn missing(&self) -> Option<Arc<MissingCode>> {
        self.cluster.as_ref().filter(|cluster| cluster.is_voter())?.health.missing()
    }

    /// Updates [`Self::missing`] by a repair that checks the files' sizes. Waits for at most a second.
    #[boxed]
    pub async fn refresh_missing(&self) {
        let Some(cluster) = self.cluster.as_ref().filter(|cluster| cluster.is_voter()) else { return };
        let refresh = task::spawn_on(&cluster.on, Arc::clone(cluster).refresh());
        // After a timeout, the caller sees the previous result.
        let _ = timeout(REFRESH_TIMEOUT, refresh).await;
    }
}

impl Cluster {
    async fn refresh(self: Arc<Self>) {
        let Ok(mut next) = self.health.next_refresh.try_lock() else { return };
        let began = Instant::now();
        if next.is_some_and(|next| began < next) {
            return;
        }
        if let Err(error) = self.complete(Check::Length).await {
            tracing::warn!(%error, "code blob repair is incomplete");
        }
        *next = (began.elapsed() > REFRESH_TIMEOUT).then(|| Instant::now() + PAUSE_AFTER_SLOW_CHECK);
    }
}

/// The current and earlier versions of actions, and the unused uploads, that reference one of `blobs`.
pub(super) fn versions_using(meta: &MetaReader, blobs: &Hashes) -> Result<BTreeSet<String>, EntityError> {
    let mut versions = BTreeSet::new();
    for (namespace, unused) in unused_uploads(meta)? {
        if unused.0.keys().any(|hash| blobs.contains(&hash.0)) {
            versions.insert(format!("an unused upload of {namespace}"));
        }
    }
    meta.visit_entities_and_versions(&mut |_, value| {
        // An unreadable entity has already failed the repair, when it listed the blobs.
        if let Ok(Entity::Action(action)) = codec::decode(&value) {
            let mut referenced = Referenced::default();
            referenced.add(&action);
            if referenced.into_blobs().keys().any(|sha256| blobs.contains(sha256)) {
                versions.insert(format!("{} {}", action.fqn(), action.version));
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok(versions)
}
