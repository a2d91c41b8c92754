//! Installs and updates the catalog in one conditional write, which `plan` computes. Every node may try; one succeeds.

mod plan;
#[cfg(test)]
mod tests;

use std::time::Duration;

use protocol::command::{MetaKey, MetaTxn};
use raft_store::StoreError;
use tokio::runtime::Handle;
use whisp_base::{
    background::{self, loops},
    backoff::Backoff,
    clock,
    task::boxed,
};
use whisp_cluster::{
    documents::DocumentError,
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError},
};

pub use self::plan::Deleted;
use self::plan::{Edition, Installed, Plan};
use crate::packages;

/// How long startup waits. It has just reached a quorum, so this expires only if the quorum is lost again.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));

#[derive(Debug, thiserror::Error)]
enum InstallError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the disk is almost full")]
    NoSpace,
}

/// Brings the stored catalog up to this binary's. Returns when that is done, or else leaves it to a task on `runtime`
/// if the write does not commit soon.
#[boxed]
pub async fn install(groups: &Groups, deleted: Deleted, runtime: &Handle) {
    let task = loops::CATALOG.spawn(runtime, groups.clone(), move |groups| async move {
        groups.stopped().run_until_cancelled(insist(&groups, deleted)).await;
    });
    // The task continues after a timeout, and logs its own failures.
    let _ = tokio::time::timeout(STARTUP_TIMEOUT, task).await;
}

async fn insist(groups: &Groups, deleted: Deleted) {
    let mut backoff = BACKOFF;
    while let Err(error) = reconcile(groups, deleted).await {
        tracing::warn!(%error, "failed to install the built-in packages; retrying");
        backoff.sleep().await;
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
            tracing::info!("installed the built-in packages");
            if !skipped.is_empty() {
                let names = skipped.join(" ");
                tracing::warn!(names, "kept the operator's changes to /whisk.system");
            }
            return Ok(groups.applied(revision.0, PROPOSE_TIMEOUT).await?);
        }
    }
}

async fn read_plan(groups: &Groups, deleted: Deleted) -> Result<Option<Plan>, InstallError> {
    let groups = groups.clone();
    let read = background::blocking(move || -> Result<_, InstallError> {
        let (installed, meta) = (groups.document::<Installed>(plan::KEY)?, groups.store().meta());
        let read = |key: &MetaKey| Ok(meta.get(key)?.map(|stored| (stored.revision, stored.value)));
        plan::plan(&Edition::new(release(), &packages::ALL), installed, deleted, clock::unix_ms(), read)
    });
    read.await
}

fn release() -> [u32; 3] {
    [env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR"), env!("CARGO_PKG_VERSION_PATCH")]
        .map(|number| number.parse().unwrap_or(u32::MAX))
}
