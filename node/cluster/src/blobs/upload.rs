//! Code goes to the voters before the action that names it is proposed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use protocol::{
    NodeId,
    peer::blobs::{PART, RenewBlob, StoreBlobPart},
};
use tokio::{
    sync::{
        OwnedSemaphorePermit,
        mpsc::{self, error::SendError},
    },
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{Cluster, ShareError, store_in};

const LOG_TARGET: &str = "node::cluster::blobs::upload";

/// A voter that has not said by then whether it has the code does not count: a write without a majority is refused within
/// two seconds.
const ASK: Duration = Duration::from_millis(1500);
/// For one part; the last one is answered after a sync of all.
const SEND: Duration = Duration::from_secs(5);
/// Who stores code is answered by then: it may take as long as the body that brought it.
const WITHIN: Duration = Duration::from_secs(60);
/// Once a majority has the code, the others have as long again as that took, and this: the next code may wait for the memory.
const REST: Duration = Duration::from_secs(2);
/// How long this node may take to hear of a change of the voters that refused its write.
const HEAR: Duration = Duration::from_secs(2);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// One copy for all voters.
struct Upload {
    sha256: [u8; 32],
    code: Bytes,
    _room: OwnedSemaphorePermit,
}

impl Cluster {
    /// Answers the voters once a majority has the code.
    pub(super) async fn store(self: &Arc<Self>, sha256: [u8; 32], code: Bytes) -> Result<Vec<NodeId>, ShareError> {
        let voters = self.voters();
        if voters == [self.voters.here()] {
            store_in(&self.local, sha256, code).await?;
            return Ok(voters);
        }
        // Beside the code: what each voter is being sent, as a part and as the bytes of a call.
        let parts = 2 * voters.len() * code.len().min(PART);
        let deadline = Instant::now() + WITHIN;
        let Ok(room) = timeout_at(deadline, self.uploads.reserve(code.len() + parts)).await else {
            let causes = format!("timed out after {WITHIN:?} waiting for upload memory");
            return Err(ShareError::NoMajority { have: 0, of: voters.len(), causes });
        };
        let began = Instant::now();
        let upload = Arc::new(Upload { sha256, code, _room: room });
        let (told, mut outcomes) = mpsc::channel(voters.len().max(1));
        for voter in voters.iter().copied() {
            let (cluster, upload, told) = (Arc::clone(self), Arc::clone(&upload), told.clone());
            self.on.spawn(async move {
                let late = async {
                    told.closed().await;
                    sleep_until(deadline.min(Instant::now() + began.elapsed() + REST)).await;
                };
                let outcome = tokio::select! {
                    outcome = cluster.send(&upload, voter) => outcome,
                    () = late => Err("upload timed out".to_owned()),
                };
                drop(upload);
                if let Err(SendError((_, Err(cause)))) = told.send((voter, outcome)).await {
                    tracing::warn!(target: LOG_TARGET, node = %voter, %cause, "failed to upload code blob to voter; it will fetch the blob if an action references it");
                }
            });
        }
        drop((upload, told));

        let majority = voters.len() / 2 + 1;
        let mut have = 0;
        let mut causes = Vec::new();
        while voters.len() - causes.len() >= majority {
            match timeout_at(deadline, outcomes.recv()).await {
                Ok(Some((_, Ok(())))) => have += 1,
                Ok(Some((voter, Err(cause)))) => causes.push(format!("node {voter}: {cause}")),
                // The runtime ends.
                Ok(None) => return Err(ShareError::Stopping),
                Err(_elapsed) => {
                    causes.push(format!("remaining voters timed out after {WITHIN:?}"));
                    break;
                }
            }
            if have == majority {
                return Ok(voters);
            }
        }
        Err(ShareError::NoMajority { have, of: voters.len(), causes: causes.join("; ") })
    }

    pub(super) async fn voters_other_than(&self, asked: &[NodeId]) -> bool {
        let deadline = Instant::now() + HEAR;
        while self.voters() == asked {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(LOOK_AGAIN).await;
        }
        true
    }

    /// Has `voter` store the code. `Err`: why it has not.
    async fn send(&self, upload: &Upload, voter: NodeId) -> Result<(), String> {
        let Upload { sha256, code, .. } = upload;
        if voter == self.voters.here() {
            return store_in(&self.local, *sha256, code.clone()).await.map_err(|error| error.to_string());
        }
        let has_it = self.peers.call(voter, &RenewBlob { sha256: *sha256 }, ASK).await;
        if has_it.map_err(|error| error.to_string())? {
            return Ok(());
        }
        let id = *uuid::Uuid::new_v4().as_bytes();
        let mut sent = 0;
        loop {
            let end = code.len().min(sent + PART);
            let is_last = end == code.len();
            let part = StoreBlobPart {
                upload: id,
                offset: sent as u64,
                chunk: code[sent..end].to_vec(),
                sha256: is_last.then_some(*sha256),
            };
            self.peers.call(voter, &part, SEND).await.map_err(|error| error.to_string())??;
            if is_last {
                return Ok(());
            }
            sent = end;
        }
    }
}
