//! Keeps the versions that checks have built, so that the `PUT` which follows stores the same output without building.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::FullyQualifiedName;
use whisp_base::{mapped::MAX_IN_MEMORY, task};
use whisp_entities::resolved::ResolvedAction;

const LIFETIME: Duration = Duration::from_secs(30 * 60);
const MAX_VERSIONS: usize = 64;
const MAX_MEMORY_BYTES: u64 = 32 << 20;
/// A large output is a mapped file.
const MAX_DISK_BYTES: u64 = 1 << 30;

/// Oldest first, and at most one for each action.
#[derive(Clone, Default)]
pub(crate) struct CheckedBuilds(Arc<Mutex<VecDeque<Arc<ResolvedAction>>>>);

impl CheckedBuilds {
    pub fn insert(&self, version: Arc<ResolvedAction>) {
        self.take(&version.action.fqn());
        let (builds, expiring) = (self.clone(), Arc::downgrade(&version));
        task::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            builds.0.lock().retain(|version| !Arc::downgrade(version).ptr_eq(&expiring));
        });
        let mut versions = self.0.lock();
        versions.push_back(version);
        while !fit(&versions) {
            versions.pop_front();
        }
    }

    pub fn take(&self, name: &FullyQualifiedName) -> Option<Arc<ResolvedAction>> {
        let mut versions = self.0.lock();
        let index = versions.iter().position(|version| version.action.fqn() == *name)?;
        versions.remove(index)
    }
}

fn fit(versions: &VecDeque<Arc<ResolvedAction>>) -> bool {
    let archives = versions.iter().flat_map(|version| version.inline_code.iter().chain(&version.unstored_layer));
    let (small, large): (Vec<u64>, Vec<u64>) =
        archives.map(|bytes| bytes.len() as u64).partition(|size| *size <= MAX_IN_MEMORY);
    versions.len() <= MAX_VERSIONS
        && small.iter().sum::<u64>() <= MAX_MEMORY_BYTES
        && large.iter().sum::<u64>() <= MAX_DISK_BYTES
}
