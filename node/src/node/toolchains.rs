//! Connects this node's toolchains to the cluster: peers share the packages, and kept versions decide what is collected.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use protocol::toolchain::{CondaPackage, PinnedToolchain};
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{Instant, sleep, timeout},
};
use whisp_base::task;
use whisp_cluster::blobs::{
    SharedBlobs,
    packages::{PackageOrigin, PackageReader},
};
use whisp_containers::backend::toolchains::{PackageSource, Toolchains};
use whisp_entities::Entities;

/// The shortest interval between two looks at the stored versions.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// After a scan, the next waits this many times as long (up to [`MAX_BACKOFF`]), which bounds the cost of steady writes.
const SCAN_PAUSE_FACTOR: u32 = 100;
/// Interval between repairs and between collections while the kept toolchains stay the same.
const PERIOD: Duration = Duration::from_secs(10);
/// The interval between repairs doubles up to this while packages stay missing.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// `None` until the first scan.
type Kept = Option<Arc<Vec<PinnedToolchain>>>;

/// A node whose backend has no `toolchains` still keeps packages for its peers.
pub(super) fn start(toolchains: Option<&Arc<Toolchains>>, entities: &Entities, blobs: &SharedBlobs, on: &Handle) {
    let (sender, kept) = watch::channel(None);
    if let Some(toolchains) = toolchains {
        let reader = blobs.share_packages(Box::new(Downloads(Arc::clone(toolchains))));
        toolchains.set_peers(Arc::new(ClusterPackages(reader)));
        task::spawn_on(on, collect(Arc::clone(toolchains), kept.clone()));
    }
    task::spawn_on(on, repair(blobs.clone(), kept));
    task::spawn_on(on, scan(entities.clone(), sender));
}

async fn scan(entities: Entities, kept: watch::Sender<Kept>) {
    loop {
        let began = Instant::now();
        let scanned = entities.kept_toolchains().await;
        let pause = (began.elapsed() * SCAN_PAUSE_FACTOR).clamp(SCAN_INTERVAL, MAX_BACKOFF);
        match scanned {
            Ok(pins) => {
                kept.send_if_modified(|known| known.replace(Arc::clone(&pins)) != Some(pins));
                sleep(pause).await;
            }
            Err(error) => {
                tracing::warn!(%error, "failed to list the toolchains of stored versions; collecting none");
                kept.send_replace(None);
                sleep(MAX_BACKOFF).await;
            }
        }
    }
}

/// The kept toolchains after their next change, or after `wait`. `None` once the node stops.
async fn next(kept: &mut watch::Receiver<Kept>, wait: Duration) -> Kept {
    if let Ok(changed) = timeout(wait, kept.changed()).await {
        changed.ok()?;
    }
    kept.wait_for(Option::is_some).await.ok()?.clone()
}

async fn collect(toolchains: Arc<Toolchains>, mut kept: watch::Receiver<Kept>) {
    while let Some(pins) = next(&mut kept, PERIOD).await {
        toolchains.collect(&pins).await;
    }
}

async fn repair(blobs: SharedBlobs, mut kept: watch::Receiver<Kept>) {
    let (mut wait, mut backoff) = (PERIOD, SCAN_INTERVAL);
    while let Some(pins) = next(&mut kept, wait).await {
        let is_complete = blobs.keep_toolchains(&pins).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to check the packages of toolchains");
            false
        });
        wait = if is_complete { PERIOD } else { backoff };
        backoff = if is_complete { SCAN_INTERVAL } else { (2 * backoff).min(MAX_BACKOFF) };
    }
}

struct Downloads(Arc<Toolchains>);

impl PackageOrigin for Downloads {
    fn file<'a>(&'a self, package: &'a CondaPackage) -> BoxFuture<'a, Result<PathBuf, String>> {
        Box::pin(async move {
            self.0.fetch_packages(std::slice::from_ref(package)).await.map_err(|error| error.to_string())?;
            let file = self.0.packages().path(&package.sha256);
            file.ok_or_else(|| format!("{} was removed right after its download", package.path))
        })
    }
}

struct ClusterPackages(PackageReader);

#[async_trait]
impl PackageSource for ClusterPackages {
    async fn fetch(&self, package: &CondaPackage, into: &Path) -> Result<(), String> {
        self.0.copy(package, into).await.map_err(|error| error.to_string())
    }
}
