//! The volatile status of the feeds that run on this node, and the call by which other nodes read it.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::peer::{Call, PeerCall};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_base::clock;
use whisp_cluster::raft::Groups;

use crate::metrics::SourceMetrics;

/// A connector may report any lag. This bound keeps the sum of a million of them within a gauge.
const MAX_LAG: u64 = 1 << 42;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    Active,
    Connecting,
    /// Waiting for its rules, a throttle, the backlog or a leader.
    Paused,
    /// Backing off after an error.
    Retrying,
    /// Its owner is blocked.
    Suspended,
    Disabled,
}

impl State {
    pub const ALL: [Self; 6] =
        [Self::Active, Self::Connecting, Self::Paused, Self::Retrying, Self::Suspended, Self::Disabled];

    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Connecting => "connecting",
            Self::Paused => "paused",
            Self::Retrying => "retrying",
            Self::Suspended => "suspended",
            Self::Disabled => "disabled",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Health {
    pub state: State,
    pub lag: Option<u64>,
    pub pause_reason: Option<String>,
    /// Its time in milliseconds since the epoch, and its text. Kept after the feed recovers.
    pub last_error: Option<(u64, String)>,
}

/// One feed's health. It counts in the gauges of its source until it is dropped.
pub(crate) struct Monitor {
    key: Arc<str>,
    metrics: Arc<SourceMetrics>,
    health: Mutex<Health>,
}

impl Monitor {
    pub fn active(&self) {
        self.update(|health| (health.state, health.pause_reason) = (State::Active, None));
    }

    pub fn connecting(&self) {
        self.update(|health| (health.state, health.pause_reason) = (State::Connecting, None));
    }

    /// The source reports that it is connected.
    pub fn connected(&self, lag: Option<u64>) {
        self.update(|health| {
            health.lag = lag.map(|lag| lag.min(MAX_LAG));
            if health.state != State::Paused {
                health.state = State::Active;
            }
        });
    }

    pub fn paused(&self, reason: String) {
        self.update(|health| (health.state, health.pause_reason) = (State::Paused, Some(reason)));
    }

    /// `error` holds no credentials. Only the first of consecutive errors is logged.
    pub fn failed(&self, error: String) {
        self.metrics.error();
        self.update(|health| {
            if health.state != State::Retrying {
                tracing::warn!(trigger = %self.key, ?error, "feed failed; retrying");
            }
            (health.state, health.pause_reason) = (State::Retrying, None);
            health.last_error = Some((clock::unix_ms(), error));
        });
    }

    fn update(&self, change: impl FnOnce(&mut Health)) {
        let mut health = self.health.lock();
        let before = (health.state, health.lag);
        change(&mut health);
        if before != (health.state, health.lag) {
            self.count(health.state, health.lag, 1);
            self.count(before.0, before.1, -1);
        }
    }

    fn count(&self, state: State, lag: Option<u64>, sign: i64) {
        self.metrics.feeds(state).inc_by(sign);
        self.metrics.lag.inc_by(sign * lag.unwrap_or(0).cast_signed());
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        let Health { state, lag, .. } = *self.health.get_mut();
        self.count(state, lag, -1);
    }
}

/// The monitors of this node by feed key. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Monitors(Arc<Mutex<HashMap<Arc<str>, Arc<Monitor>>>>);

/// Answered with one entry per key; `None` if that feed does not run on the node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GetHealth(pub Vec<String>);

impl PeerCall for GetHealth {
    const CALL: Call = Call::GET_HEALTH;
    type Answer = Vec<Option<Health>>;
}

impl Monitors {
    /// Answers other nodes until `groups` shut down.
    pub fn serve(groups: &Groups, runtime: &Handle) -> Self {
        let monitors = Self::default();
        let served = monitors.clone();
        groups.peers().serve(runtime, move |_, call: GetHealth| std::future::ready(served.health(&call)));
        monitors
    }

    pub fn add(&self, key: &Arc<str>, metrics: &Arc<SourceMetrics>, state: State) -> Arc<Monitor> {
        let health = Mutex::new(Health { state, lag: None, pause_reason: None, last_error: None });
        let monitor = Arc::new(Monitor { key: Arc::clone(key), metrics: Arc::clone(metrics), health });
        monitor.count(state, None, 1);
        self.0.lock().insert(Arc::clone(key), Arc::clone(&monitor));
        monitor
    }

    pub fn remove(&self, key: &str) {
        self.0.lock().remove(key);
    }

    /// The keys of the feeds whose health is `wanted`.
    pub fn matching(&self, wanted: impl Fn(&Health) -> bool) -> Vec<Arc<str>> {
        let all = self.0.lock();
        all.values().filter(|monitor| wanted(&monitor.health.lock())).map(|monitor| Arc::clone(&monitor.key)).collect()
    }

    pub fn health(&self, GetHealth(keys): &GetHealth) -> Vec<Option<Health>> {
        let all = self.0.lock();
        keys.iter().map(|key| all.get(key.as_str()).map(|monitor| monitor.health.lock().clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;
    use protocol::codec;

    use super::*;
    use crate::{metrics::Metrics, sources};

    #[test]
    fn gauges_follow_a_feed_until_it_is_dropped() {
        let all = Metrics::register(&mut Registry::default());
        let (metrics, monitors) = (all.of(sources::ALL[0]), Monitors::default());
        let gauges = || (State::ALL.map(|state| metrics.feeds(state).get()), metrics.lag.get());
        let monitor = monitors.add(&"a/b".into(), metrics, State::Connecting);
        assert_eq!(gauges(), ([0, 1, 0, 0, 0, 0], 0));
        monitor.paused("full".into());
        monitor.connected(Some(u64::MAX));
        assert_eq!(gauges(), ([0, 0, 1, 0, 0, 0], MAX_LAG.cast_signed()));
        monitor.failed("refused".into());
        monitor.connected(Some(7));
        assert_eq!(gauges(), ([1, 0, 0, 0, 0, 0], 7));
        let health = monitors.health(&GetHealth(vec!["a/b".into(), "a/c".into()]));
        assert_eq!(health[0].clone().unwrap().last_error.unwrap().1, "refused");
        assert_eq!(health[1], None);
        monitors.remove("a/b");
        drop(monitor);
        assert_eq!(gauges(), ([0; 6], 0));
    }

    #[test]
    fn health_has_its_frozen_bytes() {
        let health =
            Health { state: State::Disabled, lag: Some(1), pause_reason: None, last_error: Some((2, "e".into())) };
        let frozen = "01 05000000 01 0100000000000000 00 01 0200000000000000 0100000000000000 65";
        assert_eq!(hex::encode(codec::encode(&health)), frozen.replace(' ', ""));
    }
}
