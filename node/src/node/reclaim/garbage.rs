//! Removes the files and blobs of replaced and deleted versions. The store is scanned only after it has changed.

use std::{collections::HashSet, sync::Arc, time::Duration};

use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use whisp_base::task;
use whisp_containers::backend::process::disk_stores::DiskStores;
use whisp_entities::{
    Entities,
    collect::{BlobCollector, CurrentCode},
};
use whisp_invoke::sites::Sites;

use super::LOG_TARGET;

const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// After a round, the next waits this many times as long, which bounds the cost of steady writes to a large store.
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
    entities: Entities,
    stores: DiskStores,
    sites: Sites,
    references: Mutex<References>,
    blobs: Arc<Mutex<BlobCollector>>,
}

#[derive(Default)]
struct References {
    current: CurrentCode,
    /// Cached installations that a version has named and no current one names. Those that none has named are still
    /// useful: they belong to compiled projects, which have no layer, or to failed builds.
    obsolete_installations: HashSet<String>,
}

impl References {
    fn update(&mut self, current: CurrentCode, mut cached_installations: HashSet<String>) {
        let named = [&self.obsolete_installations, &self.current.installations, &current.earlier_installations];
        cached_installations.retain(|key| named.iter().any(|keys| keys.contains(key)));
        self.obsolete_installations = &cached_installations - &current.installations;
        self.current = current;
    }
}

impl GarbageCollector {
    pub fn new(entities: Entities, stores: DiskStores, sites: Sites) -> Self {
        let blobs = Arc::new(Mutex::new(BlobCollector::new(entities.clone())));
        Self { entities, stores, sites, references: Mutex::default(), blobs }
    }

    /// Removes what has outlived its normal retention. Never returns.
    pub async fn run(self: Arc<Self>) {
        let mut pause = MIN_INTERVAL;
        loop {
            sleep(pause).await;
            let began = Instant::now();
            self.remove_files(&NORMAL).await;
            self.blobs.lock().await.collect(BLOB_RETENTION).await;
            pause = (began.elapsed() * PAUSE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
        }
    }

    pub async fn remove_files_now(&self) {
        self.remove_files(&LOW_DISK).await;
    }

    pub async fn remove_blobs_now(&self) {
        let Ok(mut blobs) = Arc::clone(&self.blobs).try_lock_owned() else { return };
        // After a timeout, the task continues.
        let _ = timeout(BLOB_WAIT, task::spawn(async move { blobs.collect_now().await })).await;
    }

    async fn remove_files(&self, retention: &Retention) {
        let mut references = self.references.lock().await;
        if !references.current.is_up_to_date(&self.entities) {
            match CurrentCode::scan(&self.entities).await {
                Ok(current) => references.update(current, self.stores.installation_keys()),
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, %error, "failed to list the code of current versions");
                    return;
                }
            }
        }
        self.stores.remove_obsolete_code(&references.current.hashes, retention.code).await;
        self.stores.remove_installations(&references.obsolete_installations, retention.installations).await;
        self.sites.remove_obsolete(&references.current.hashes, retention.sites).await;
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
        let mut references = References::default();
        let mut obsolete = |current: &str, earlier: &str, cached: &str| {
            let mut code = CurrentCode::default();
            (code.installations, code.earlier_installations) = (keys(current), keys(earlier));
            references.update(code, keys(cached));
            references.obsolete_installations.clone()
        };
        assert_eq!(obsolete("a", "ab", "abc"), keys("b"));
        assert_eq!(obsolete("", "", "abc"), keys("ab"), "the app is deleted");
        assert_eq!(obsolete("a", "", "ac"), keys(""), "it is deployed again");
    }
}
