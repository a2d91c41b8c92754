//! The part of `whisp cluster verify` that covers code: a voter verifies every blob's checksum and repairs what it can.

use std::{sync::Arc, time::Duration};

use protocol::{
    NodeId,
    peer::blobs::{CompleteBlobs, RenewBlob},
};
use tokio::time::{sleep, timeout};
use whisp_base::task::boxed;

use super::{Cluster, SharedBlobs, blocking, missing::Hashes, repair::Check, serve::REPAIR_IN_PROGRESS};
use crate::entities::references::package_blobs;

/// Interval between requests to a voter that is busy with another repair.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);

impl SharedBlobs {
    /// The number of blobs that are missing or damaged on `node` even after a repair; 0 if it does not vote.
    ///
    /// # Errors
    /// Why the check did not finish `within` that time.
    #[boxed]
    pub async fn verify_on(&self, node: NodeId, within: Duration) -> Result<usize, String> {
        let Some(cluster) = self.cluster.as_ref().filter(|cluster| cluster.voters().contains(&node)) else {
            return Ok(0);
        };
        let verification = Verification { cluster, node, call_timeout: within };
        let outcome = timeout(within, verification.run()).await;
        outcome.map_err(|_| "timed out; increase --timeout".to_owned())?
    }
}

struct Verification<'c> {
    cluster: &'c Arc<Cluster>,
    node: NodeId,
    call_timeout: Duration,
}

impl Verification<'_> {
    async fn run(&self) -> Result<usize, String> {
        let defective = self.defective(self.referenced().await?).await?;
        if defective.is_empty() {
            return Ok(0);
        }
        self.repair().await?;
        // A repair does not fetch the code of versions that were deleted meanwhile.
        let mut needed = self.referenced().await?;
        needed.retain(|sha256| defective.contains(sha256));
        Ok(self.defective(needed).await?.len())
    }

    async fn referenced(&self) -> Result<Vec<[u8; 32]>, String> {
        let named = self.cluster.named().await.map_err(|error| error.to_string())?;
        let toolchains = self.cluster.toolchains().await.map_err(|error| error.to_string())?;
        let packages = package_blobs(toolchains.iter().filter(|pin| pin.at_runtime));
        Ok(named.into_keys().chain(packages.into_keys()).collect())
    }

    async fn defective(&self, blobs: Vec<[u8; 32]>) -> Result<Hashes, String> {
        let mut defective = Hashes::new();
        for sha256 in blobs {
            if !self.is_intact(sha256).await? {
                defective.insert(sha256);
            }
        }
        Ok(defective)
    }

    /// A renewal verifies the checksum, and marks a damaged file for the next repair.
    async fn is_intact(&self, sha256: [u8; 32]) -> Result<bool, String> {
        if self.node == self.cluster.voters.here() {
            let local = self.cluster.local.clone();
            return blocking(move || local.renew(&sha256).unwrap_or(false)).await.map_err(|error| error.to_string());
        }
        let answer = self.cluster.peers.call(self.node, &RenewBlob { sha256 }, self.call_timeout).await;
        answer.map_err(|error| error.to_string())
    }

    /// An incomplete repair is no error here: the caller counts what is left, and the node's status has the cause.
    async fn repair(&self) -> Result<(), String> {
        if self.node == self.cluster.voters.here() {
            let _ = self.cluster.complete(Check::Whole).await;
            return Ok(());
        }
        let request = CompleteBlobs { applied: self.cluster.catalog.applied() };
        loop {
            let answer = self.cluster.peers.call(self.node, &request, self.call_timeout).await;
            match answer.map_err(|error| error.to_string())? {
                Err(cause) if cause == REPAIR_IN_PROGRESS => sleep(BUSY_INTERVAL).await,
                _ => return Ok(()),
            }
        }
    }
}
