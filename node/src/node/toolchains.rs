//! Connects this node's toolchains to the cluster: peers share the packages, and kept versions decide what is collected.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use protocol::toolchain::CondaPackage;
use tokio::{runtime::Handle, sync::watch, time::timeout};
use whisp_base::{background::loops, backoff::Backoff, task::boxed};
use whisp_cluster::blobs::{
    SharedBlobs,
    packages::{PackageOrigin, PackageReader},
};
use whisp_containers::backend::toolchains::{PackageSource, Toolchains};
use whisp_entities::collect::{KeptToolchains, ReferenceIndex};

/// Interval between repairs and between collections while the kept toolchains stay the same.
const PERIOD: Duration = Duration::from_secs(10);
/// The interval between repairs while packages stay missing.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));

/// A node whose backend has no `toolchains` still keeps packages for its peers.
pub(super) fn start(toolchains: Option<&Arc<Toolchains>>, index: &ReferenceIndex, blobs: &SharedBlobs, on: &Handle) {
    let mut kept = index.kept_toolchains();
    kept.mark_changed();
    if let Some(toolchains) = toolchains {
        let reader = blobs.share_packages(Box::new(Downloads(Arc::clone(toolchains))));
        toolchains.set_peers(Arc::new(ClusterPackages(reader)));
        let toolchains = Arc::clone(toolchains);
        loops::TOOLCHAIN_COLLECTION.spawn(on, kept.clone(), move |kept| collect(Arc::clone(&toolchains), kept));
    }
    loops::TOOLCHAIN_REPAIR.spawn(on, blobs.clone(), move |blobs| repair(blobs, kept.clone()));
}

/// The kept toolchains after their next change, or after `wait`. `None` once the node stops.
async fn next(kept: &mut watch::Receiver<KeptToolchains>, wait: Duration) -> KeptToolchains {
    if let Ok(changed) = timeout(wait, kept.changed()).await {
        changed.ok()?;
    }
    kept.wait_for(Option::is_some).await.ok()?.clone()
}

async fn collect(toolchains: Arc<Toolchains>, mut kept: watch::Receiver<KeptToolchains>) {
    while let Some(pins) = next(&mut kept, PERIOD).await {
        toolchains.collect(&pins).await;
    }
}

async fn repair(blobs: SharedBlobs, mut kept: watch::Receiver<KeptToolchains>) {
    let (mut wait, mut backoff) = (PERIOD, BACKOFF);
    while let Some(pins) = next(&mut kept, wait).await {
        let is_complete = blobs.keep_toolchains(&pins).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to check the packages of toolchains");
            false
        });
        if is_complete {
            (wait, backoff) = (PERIOD, BACKOFF);
        } else {
            wait = backoff.next_delay();
        }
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

#[boxed]
impl PackageSource for ClusterPackages {
    async fn fetch(&self, package: &CondaPackage, into: &Path) -> Result<(), String> {
        self.0.copy(package, into).await.map_err(|error| error.to_string())
    }
}
