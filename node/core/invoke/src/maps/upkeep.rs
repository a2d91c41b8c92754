//! Looks after the maps of the shards that this node leads. A round that finds nothing to do sends nothing, so an idle
//! shard stays quiescent.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::try_join_all;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use protocol::{
    ShardId,
    map::{Map, MapChange, MapUsage},
};
use raft_store::{ShardReader, StoreError};
use whisp_base::{
    background::{self, loops::MAPS},
    clock,
    metrics::list,
};
use whisp_cluster::{peer_clocks::is_clock_confirmed, raft::Groups};
use whisp_entities::{EntityError, holds::VersionHolds};

use super::{commit, limits::MapLimitSource};
use crate::{backlog::ACTION_GONE, context::Context};

const INTERVAL: Duration = Duration::from_secs(5);
/// While a map runs, so that it follows a change of its limits.
const RUNNING_INTERVAL: Duration = Duration::from_secs(1);
/// The most maps that one round deletes from a shard.
const EXPIRY_BATCH: u32 = 256;

struct Upkeep {
    groups: Groups,
    holds: VersionHolds,
    limits: Arc<MapLimitSource>,
    running: Gauge,
    bytes: Gauge,
}

pub(super) fn start(context: &Context, limits: Arc<MapLimitSource>, registry: &mut Registry) {
    let upkeep = Upkeep {
        groups: context.groups.clone(),
        holds: VersionHolds::new(context.entities.clone()),
        limits,
        running: Gauge::default(),
        bytes: Gauge::default(),
    };
    list::MAPS_RUNNING.register(registry, upkeep.running.clone());
    list::MAP_BYTES.register(registry, upkeep.bytes.clone());
    MAPS.spawn(&context.background, Arc::new(upkeep), Upkeep::run);
}

impl Upkeep {
    async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(if self.running.get() > 0 { RUNNING_INTERVAL } else { INTERVAL }).await;
            let mut usages = Vec::new();
            for shard in self.groups.shards().filter(|shard| self.groups.leads(*shard)) {
                if let Err(error) = self.visit(shard, &mut usages).await {
                    tracing::warn!(%shard, %error, "failed to look after maps; will try again");
                }
            }
            self.running.set(usages.iter().map(|usage| i64::from(usage.running)).sum());
            self.bytes.set(usages.iter().map(|usage| usage.bytes as i64).sum());
        }
    }

    /// Adds the usage of the shard's namespaces to `usages`.
    async fn visit(&self, shard: ShardId, usages: &mut Vec<MapUsage>) -> Result<(), EntityError> {
        let found = self.read(shard, ShardReader::map_usages).await?;
        if found.is_empty() {
            return Ok(());
        }
        usages.extend(found.into_iter().map(|(_, usage)| usage));
        self.delete_expired(shard).await?;
        let mut updated = BTreeSet::new();
        for map in self.read(shard, ShardReader::unfinished_maps).await? {
            if !updated.contains(&map.namespace) && self.update_limits(shard, &map).await? {
                updated.insert(map.namespace.clone());
            }
            if let Some(Err(error)) = MAPS.isolate(&map.id, self.stop_if_orphaned(&map)).await {
                tracing::warn!(map = %map.id, %error, "failed to check the action of a map; will try again");
            }
        }
        Ok(())
    }

    /// Gives the shard the current limits of the namespace of `map`. False for a run from level 5, which keeps its own.
    async fn update_limits(&self, shard: ShardId, map: &Map) -> Result<bool, EntityError> {
        let (reader, read) = (self.groups.store().shard(shard), map.clone());
        let Some(applied) = background::blocking(move || reader.map_limits(&read)).await? else { return Ok(false) };
        let current = self.limits.shared(&map.namespace).await?;
        if current != applied {
            commit(&self.groups, &map.namespace, map.id, MapChange::SetLimits(current)).await?;
        }
        Ok(true)
    }

    async fn delete_expired(&self, shard: ShardId) -> Result<(), EntityError> {
        let expired = self.read(shard, |reader| reader.expired_maps(clock::unix_ms(), EXPIRY_BATCH)).await?;
        if !expired.is_empty() && !is_clock_confirmed(&self.groups).await {
            tracing::warn!(%shard, "not deleting expired maps: peers do not confirm the time");
            return Ok(());
        }
        let mut deletions = Vec::new();
        for (namespace, id) in &expired {
            deletions.push(commit(&self.groups, namespace, *id, MapChange::Expire));
        }
        try_join_all(deletions).await.map(drop)
    }

    /// The next item to start would notice too, but there may be none for a long time.
    async fn stop_if_orphaned(&self, map: &Map) -> Result<(), EntityError> {
        if self.holds.resolve(&map.namespace, &map.held).await?.is_some() {
            return Ok(());
        }
        let stop = MapChange::Stop { run: map.run, error: Some(ACTION_GONE.to_owned()) };
        commit(&self.groups, &map.namespace, map.id, stop).await
    }

    async fn read<T: Send + 'static>(
        &self,
        shard: ShardId,
        read: fn(&ShardReader) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let reader = self.groups.store().shard(shard);
        background::blocking(move || read(&reader)).await
    }
}
