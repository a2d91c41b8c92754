//! Removes the files and blobs of replaced and deleted versions.

use std::{collections::HashSet, sync::Arc, time::Duration};

use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use whisp_apps::sites::Sites;
use whisp_base::{background::loops, task};
use whisp_containers::backend::process::disk_stores::DiskStores;
use whisp_entities::{
    Entities, EntityError,
    collect::{BlobCollector, CodeReferences, LOW_DISK_RESCAN, ReferenceIndex},
};

const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// After a round, the next waits this many times as long, which bounds the cost of listing many files.
const PAUSE_FACTOR: u32 = 100;
/// Removing blobs needs a quorum, for which the other steps of reclaiming must not wait.
const BLOB_WAIT: Duration = Duration::from_secs(1);

/// How long obsolete files stay after their last use.
struct Retention {
    code: Duration,
    installations: Duration,
    /// Open pages still load the assets of a replaced site.
    sites: Duration,
}

const NORMAL: Retention = Retention {
    code: Duration::from_secs(60),
    installations: Duration::from_secs(600),
    sites: Duration::from_secs(600),
};
const LOW_DISK: Retention =
    Retention { code: Duration::ZERO, installations: Duration::ZERO, sites: Duration::from_secs(10) };
/// A backup through another node may still read the blobs of its snapshot.
const BLOB_RETENTION: Duration = Duration::from_secs(600);

pub(super) struct GarbageCollector {
    index: ReferenceIndex,
    stores: DiskStores,
    sites: Sites,
    installations: Mutex<Installations>,
    blobs: Arc<Mutex<BlobCollector>>,
}

#[derive(Default)]
struct Installations {
    /// Those of the current versions at the last update.
    current: HashSet<String>,
    /// Cached installations that a version has named and no current one names. Those that none has named are still
    /// useful: they belong to compiled projects, which have no layer, or to failed builds.
    obsolete: HashSet<String>,
}

impl Installations {
    fn update(&mut self, references: &CodeReferences, cached: HashSet<String>) {
        let (current, mut others): (HashSet<_>, HashSet<_>) =
            cached.into_iter().partition(|key| references.installations.contains(key));
        let named = [&self.obsolete, &self.current, &references.earlier_installations];
        others.retain(|key| named.iter().any(|keys| keys.contains(key)));
        *self = Self { current, obsolete: others };
    }
}

impl GarbageCollector {
    pub fn new(entities: Entities, index: ReferenceIndex, stores: DiskStores, sites: Sites) -> Self {
        let blobs = Arc::new(Mutex::new(BlobCollector::new(entities, index.clone())));
        Self { index, stores, sites, installations: Mutex::default(), blobs }
    }

    /// Removes what has outlived its normal retention. Never returns.
    pub async fn run(self: Arc<Self>) {
        let mut pause = MIN_INTERVAL;
        loop {
            sleep(pause).await;
            let began = Instant::now();
            self.remove_files(self.index.references().await, &NORMAL).await;
            self.blobs.lock().await.collect(BLOB_RETENTION).await;
            pause = (began.elapsed() * PAUSE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
        }
    }

    pub async fn remove_files_now(&self) {
        self.remove_files(self.index.scanned_within(LOW_DISK_RESCAN).await, &LOW_DISK).await;
    }

    pub async fn remove_blobs_now(&self) {
        let Ok(mut blobs) = Arc::clone(&self.blobs).try_lock_owned() else { return };
        // After a timeout, the task continues.
        let collect = async move { _ = loops::GARBAGE.isolate(&"unreferenced blobs", blobs.collect_now()).await };
        let _ = timeout(BLOB_WAIT, task::spawn(collect)).await;
    }

    async fn remove_files(&self, references: Result<Arc<CodeReferences>, EntityError>, retention: &Retention) {
        let references = match references {
            Ok(references) => references,
            Err(error) => {
                tracing::warn!(%error, "failed to list the code of current versions");
                return;
            }
        };
        let mut installations = self.installations.lock().await;
        installations.update(&references, self.stores.installation_keys());
        self.stores.remove_obsolete_code(&references.current_code, retention.code).await;
        self.stores.remove_installations(&installations.obsolete, retention.installations).await;
        self.sites.remove_obsolete(&references.current_code, retention.sites).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(letters: &str) -> HashSet<String> {
        letters.chars().map(String::from).collect()
    }

    #[test]
    fn an_installation_is_obsolete_once_its_versions_are_replaced_or_deleted() {
        let mut installations = Installations::default();
        let mut obsolete = |current: &str, earlier: &str, cached: &str| {
            let mut code = CodeReferences::default();
            (code.installations, code.earlier_installations) = (keys(current), keys(earlier));
            installations.update(&code, keys(cached));
            installations.obsolete.clone()
        };
        assert_eq!(obsolete("a", "ab", "abc"), keys("b"));
        assert_eq!(obsolete("", "", "abc"), keys("ab"), "the app is deleted");
        assert_eq!(obsolete("a", "", "ac"), keys(""), "it is deployed again");
    }
}
