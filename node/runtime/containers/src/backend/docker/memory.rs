//! Measures a container's memory and changes its limit.

use std::io;

use bollard::{Docker, models::ContainerUpdateBody, query_parameters::StatsOptionsBuilder};
use futures_util::TryStreamExt;

use super::engine::{Call, Engine};
use crate::backend::Footprint;

/// A Linux bridge has 1,023 ports.
const MAX_CONTAINERS: u64 = 1000;
/// The shim and the engine's state, which are outside the container's cgroup.
const OVERHEAD: u64 = 12 << 20;

pub(super) async fn footprint(engine: &Engine, name: &str) -> io::Result<Footprint> {
    // Without `one_shot`, the engine waits a second for another sample.
    let (name, options) = (name.to_owned(), StatsOptionsBuilder::new().stream(false).one_shot(true).build());
    let stats = |docker: Docker| async move { std::pin::pin!(docker.stats(&name, Some(options))).try_next().await };
    let stats = engine.call(Call::Stats, stats).await.map_err(io::Error::other)?;
    let usage = stats.and_then(|stats| stats.memory_stats?.usage).filter(|usage| *usage > 0);
    let usage = usage.ok_or_else(|| io::Error::other("the Docker engine reports no memory usage"))?;
    Ok(Footprint { memory: usage + OVERHEAD, max_containers: MAX_CONTAINERS })
}

pub(super) async fn set_limit(engine: &Engine, name: &str, bytes: u64) -> io::Result<()> {
    let (name, limit) = (name.to_owned(), Some(i64::try_from(bytes).unwrap_or(i64::MAX)));
    let body = ContainerUpdateBody { memory: limit, memory_swap: limit, ..ContainerUpdateBody::default() };
    let update = |docker: Docker| async move { docker.update_container(&name, body).await };
    engine.call(Call::Update, update).await.map_err(io::Error::other)
}
