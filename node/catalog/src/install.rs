//! Installs and updates the catalog in one conditional write, which `plan` computes. Every node may try; one succeeds.

mod plan;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use protocol::{
    command::{MetaKey, MetaTxn},
    level::{Feature, FeatureLevel},
};
use raft_store::{MetaChange, StoreError};
use tokio::{runtime::Handle, sync::Notify, task::JoinError};
use whisp_base::{clock, task::boxed};
use whisp_cluster::{
    documents::DocumentError,
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError},
};

pub use self::plan::Deleted;
use self::plan::{Edition, Installed, Plan};
use crate::packages;

const LOG_TARGET: &str = "node::catalog";

/// How long startup waits. It has just reached a quorum, so this expires only if the quorum is lost again.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum InstallError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("the disk is almost full")]
    NoSpace,
}

/// Brings the stored catalog up to this binary's. Returns when that is done, or else leaves it to a task on `runtime`:
/// if the cluster is not finalized, or the write does not commit soon.
#[boxed]
pub async fn install(groups: &Groups, deleted: Deleted, runtime: &Handle) {
    let is_finalized = groups.require(Feature::Feeds).is_ok();
    let (groups, stopped) = (groups.clone(), groups.stopped());
    let task = runtime.spawn(stopped.run_until_cancelled_owned(async move {
        finalized(&groups).await;
        let mut backoff = MIN_BACKOFF;
        while let Err(error) = reconcile(&groups, deleted).await {
            tracing::warn!(target: LOG_TARGET, %error, "failed to install the built-in packages; retrying");
            tokio::time::sleep(backoff).await;
            backoff = (2 * backoff).min(MAX_BACKOFF);
        }
    }));
    if is_finalized {
        // The task continues after a timeout, and logs its own failures.
        let _ = tokio::time::timeout(STARTUP_TIMEOUT, task).await;
    }
}

/// Waits until the cluster's feature level allows the catalog.
async fn finalized(groups: &Groups) {
    if groups.require(Feature::Feeds).is_ok() {
        return;
    }
    let changed = Arc::new(Notify::new());
    let notify = Arc::clone(&changed);
    groups.observe_meta(move |changes| {
        let may_raise_level = |change: &MetaChange| match change {
            MetaChange::Put { key: MetaKey::Setting(name), .. } => name == FeatureLevel::SETTING,
            other => matches!(other, MetaChange::Reset),
        };
        if changes.iter().any(may_raise_level) {
            notify.notify_one();
        }
    });
    while groups.require(Feature::Feeds).is_err() {
        changed.notified().await;
    }
}

async fn reconcile(groups: &Groups, deleted: Deleted) -> Result<(), InstallError> {
    // A lagging replica can only show an older installation, so an ordinary restart needs no peer.
    if deleted == Deleted::Keep && read_plan(groups, deleted).await?.is_none() {
        return Ok(());
    }
    loop {
        groups.up_to_date(PROPOSE_TIMEOUT).await?;
        let Some(Plan { txn: MetaTxn { conditions, ops }, skipped }) = read_plan(groups, deleted).await? else {
            return Ok(());
        };
        if groups.store().space().is_short() {
            return Err(InstallError::NoSpace);
        }
        if let Some(revision) = groups.write_if(conditions, ops).await? {
            tracing::info!(target: LOG_TARGET, "installed the built-in packages");
            if !skipped.is_empty() {
                let names = skipped.join(" ");
                tracing::warn!(target: LOG_TARGET, names, "kept the operator's changes to /whisk.system");
            }
            return Ok(groups.applied(revision.0, PROPOSE_TIMEOUT).await?);
        }
    }
}

async fn read_plan(groups: &Groups, deleted: Deleted) -> Result<Option<Plan>, InstallError> {
    let groups = groups.clone();
    let read = tokio::task::spawn_blocking(move || -> Result<_, InstallError> {
        let (installed, meta) = (groups.document::<Installed>(plan::KEY)?, groups.store().meta());
        let read = |key: &MetaKey| Ok(meta.get(key)?.map(|stored| (stored.revision, stored.value)));
        plan::plan(&Edition::new(release(), &packages::ALL), installed, deleted, clock::unix_ms(), read)
    });
    read.await?
}

fn release() -> [u32; 3] {
    [env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR"), env!("CARGO_PKG_VERSION_PATCH")]
        .map(|number| number.parse().unwrap_or(u32::MAX))
}
