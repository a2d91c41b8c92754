//! Deletes expired keys from the shards that this node leads, and measures their state.
//!
//! The leader finds the keys in its replica and names them in a write. A round that finds none sends nothing, so an idle
//! shard stays quiescent.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use protocol::{EntityName, ShardId};
use raft_store::{ShardReader, StoreError};
use whisp_base::{
    background::{self, loops::STATE_EXPIRY},
    clock,
    task::boxed,
};
use whisp_cluster::peer_clocks::is_clock_confirmed;

use super::{Kv, KvError, failed};

const INTERVAL: Duration = Duration::from_secs(10);

impl Kv {
    /// Runs until the node stops.
    #[boxed]
    pub async fn keep_reclaiming(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (mut keys, mut bytes) = (0, 0);
            for shard in self.groups.shards().filter(|shard| self.groups.leads(*shard)) {
                let round = async {
                    let sizes = self.read_replica(shard, |reader| reader.kv_sizes()).await?;
                    keys += sizes.iter().map(|(_, size)| size.keys).sum::<u64>();
                    bytes += sizes.iter().map(|(_, size)| size.charged_bytes()).sum::<u64>();
                    self.sweep(shard, sizes.into_iter().map(|(namespace, _)| (namespace, 0)).collect()).await
                };
                if let Err(error) = round.await {
                    tracing::warn!(%shard, %error, "failed to delete expired state; will try again");
                }
            }
            self.keys.set(keys as i64);
            self.bytes.set(bytes as i64);
        }
    }

    /// Serves the namespaces of `queue` round robin. Each has the time from which its scan continues, which skips the
    /// tombstones of earlier batches.
    async fn sweep(&self, shard: ShardId, mut queue: VecDeque<(EntityName, u64)>) -> Result<(), KvError> {
        let (began_ms, mut is_confirmed) = (clock::unix_ms(), false);
        while let Some((namespace, from_ms)) = queue.pop_front().filter(|_| self.groups.leads(shard)) {
            // If the clock was set back, a write would not delete the keys that were due at the beginning.
            let (name, now_ms) = (namespace.clone(), began_ms.min(clock::unix_ms()));
            let read = self.read_replica(shard, move |reader| reader.kv_expired(&name, from_ms, now_ms));
            let Some(expired) = STATE_EXPIRY.isolate(&namespace, read).await.transpose()? else { continue };
            let Some(&(last_ms, _)) = expired.last() else { continue };
            is_confirmed = is_confirmed || is_clock_confirmed(&self.groups).await;
            if !is_confirmed {
                tracing::warn!(%shard, "not deleting expired state: peers do not confirm the time");
                break;
            }
            let delete = self.reclaim(&namespace, expired.into_iter().map(|(_, key)| key).collect());
            if STATE_EXPIRY.isolate(&namespace, delete).await.transpose()?.is_some() {
                queue.push_back((namespace, last_ms));
            }
        }
        Ok(())
    }

    async fn read_replica<T: Send + 'static>(
        &self,
        shard: ShardId,
        read: impl FnOnce(ShardReader) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, KvError> {
        let reader = self.groups.store().shard(shard);
        background::blocking(move || read(reader)).await.map_err(failed)
    }
}
