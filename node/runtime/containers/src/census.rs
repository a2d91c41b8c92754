//! Knows the pool of each container from its first use until its processes are gone. A pool forgets its containers
//! earlier, when it gives them up.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::{
    app::AppServer,
    spec::{PoolId, PoolSpec},
};

#[derive(Default)]
pub(crate) struct Census(Mutex<Vec<Weak<CensusEntry>>>);

/// The container counts for as long as this lives.
pub(crate) struct CensusEntry {
    spec: Arc<PoolSpec>,
    pub server: Option<Weak<AppServer>>,
    /// Cancelled by a purge, after which the container's template is not kept for another fork.
    pub purged: CancellationToken,
}

impl Census {
    pub fn register(&self, spec: Arc<PoolSpec>, server: Option<&Arc<AppServer>>) -> Arc<CensusEntry> {
        let entry =
            Arc::new(CensusEntry { spec, server: server.map(Arc::downgrade), purged: CancellationToken::new() });
        let mut entries = self.0.lock();
        if entries.len() == entries.capacity() {
            entries.retain(|entry| entry.strong_count() > 0);
        }
        entries.push(Arc::downgrade(&entry));
        entry
    }

    pub fn select(&self, is_wanted: impl Fn(&PoolId) -> bool) -> Vec<Arc<CensusEntry>> {
        self.0.lock().iter().filter_map(Weak::upgrade).filter(|entry| is_wanted(&entry.spec.id)).collect()
    }
}
