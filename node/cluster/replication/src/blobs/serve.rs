//! Handlers for blob requests from peers.

use std::{sync::Arc, time::Duration};

use protocol::peer::{
    PeerCall,
    blobs::{BlobPart, CompleteBlobs, PART, ReadBlobPart, RenewBlob, StoreBlobPart},
};
use tokio::time::{Instant, sleep};

use super::{Cluster, blocking, repair::Check};

/// Timeout for applying `meta` up to the caller's index.
const CATCH_UP: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The refusal of [`CompleteBlobs`] that callers may retry. All releases use this text.
pub(super) const REPAIR_IN_PROGRESS: &str = "code blob repair is already in progress";

pub(super) fn serve(cluster: &Arc<Cluster>) {
    answer(cluster, || false, renew);
    answer(cluster, stopping, store_part);
    answer(cluster, || None, read_part);
    answer(cluster, stopping, complete);
}

/// Answers calls of type `C` by `work`, or by `ended` once the node has stopped sharing code.
fn answer<C: PeerCall, A: Future<Output = C::Answer> + Send + 'static>(
    cluster: &Arc<Cluster>,
    ended: fn() -> C::Answer,
    work: fn(Arc<Cluster>, C) -> A,
) {
    // `Cluster` owns `Peers`, so a strong reference would form a cycle.
    let weak = Arc::downgrade(cluster);
    cluster.peers.serve(&cluster.on, move |_caller, call: C| {
        let cluster = weak.upgrade();
        async move {
            match cluster {
                Some(cluster) => work(cluster, call).await,
                None => ended(),
            }
        }
    });
}

fn stopping<T>() -> Result<T, String> {
    Err("the node is stopping".to_owned())
}

async fn renew(cluster: Arc<Cluster>, call: RenewBlob) -> bool {
    match blocking(move || cluster.local.renew(&call.sha256)).await {
        Ok(Ok(renewed)) => renewed,
        Ok(Err(error)) => {
            tracing::warn!(%error, "failed to renew code blob");
            false
        }
        Err(_) => false,
    }
}

async fn store_part(cluster: Arc<Cluster>, part: StoreBlobPart) -> Result<(), String> {
    let stored = blocking(move || {
        if cluster.catalog.is_short() {
            return Err("the disk is almost full".to_owned());
        }
        let written = cluster.local.write_part(&part.upload, part.offset, &part.chunk);
        let finished = written.and_then(|()| match &part.sha256 {
            Some(sha256) => cluster.local.finish(&part.upload, sha256),
            None => Ok(()),
        });
        finished.map_err(|error| error.to_string())
    });
    stored.await.unwrap_or_else(|error| Err(error.to_string()))
}

async fn read_part(cluster: Arc<Cluster>, call: ReadBlobPart) -> Option<BlobPart> {
    let ReadBlobPart { sha256, offset } = call;
    let read = blocking(move || match cluster.local.read_part(&sha256, offset, PART) {
        Ok(None) => cluster.cache.read_part(&sha256, offset, PART),
        read => read,
    });
    match read.await.ok()? {
        Ok(chunk) => chunk.map(|chunk| BlobPart { chunk }),
        Err(error) => {
            tracing::warn!(%error, "failed to read code blob for a peer");
            None
        }
    }
}

async fn complete(cluster: Arc<Cluster>, call: CompleteBlobs) -> Result<u64, String> {
    // The leader retries after each timeout; do not queue those calls behind the running repair.
    if cluster.completing.try_lock().is_err() {
        return Err(REPAIR_IN_PROGRESS.to_owned());
    }
    let deadline = Instant::now() + CATCH_UP;
    while cluster.catalog.applied() < call.applied {
        if Instant::now() >= deadline {
            let applied = cluster.catalog.applied();
            return Err(format!("node applied only {applied} of {} entries within {CATCH_UP:?}", call.applied));
        }
        sleep(POLL_INTERVAL).await;
    }
    cluster.complete(Check::Whole).await.map_err(|error| error.to_string())
}
