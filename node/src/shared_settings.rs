//! Keeps this node's profile in the roster, and its running parts on the cluster's settings.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use whisp_base::{background::loops, live::LiveSetting};
use whisp_cluster::{
    membership::profile::{self, ProfileError},
    raft::{Groups, PROPOSE_TIMEOUT},
    roster::{NodeProfile, Roster, SettingValues},
};

use crate::config::{NodeConfig, maximums, shared};

type Listener = Box<dyn Fn(&NodeConfig) + Send>;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedSettings(Arc<Inner>);

struct Inner {
    own: Arc<NodeConfig>,
    declared: SettingValues,
    started: OnceLock<Arc<NodeConfig>>,
    state: Mutex<State>,
}

struct State {
    current: Arc<NodeConfig>,
    in_effect: SettingValues,
    listeners: Vec<Listener>,
}

impl SharedSettings {
    pub fn new(own: Arc<NodeConfig>) -> Self {
        let state = State { current: Arc::clone(&own), in_effect: SettingValues::new(), listeners: Vec::new() };
        Self(Arc::new(Inner {
            declared: shared::declared(&own),
            own,
            started: OnceLock::new(),
            state: Mutex::new(state),
        }))
    }

    pub fn profile(&self) -> NodeProfile {
        let awaits_restart = shared::awaiting_restart(&self.started(), &self.current());
        let NodeConfig { labels, containers, .. } = &*self.0.own;
        let memory_mb = if labels.role.runs_code() { containers.memory.as_mib() } else { 0 };
        NodeProfile { labels: labels.clone(), memory_mb, settings: self.0.declared.clone(), awaits_restart }
    }

    /// The configuration as of [`Self::register`], with which the node's parts start.
    pub fn started(&self) -> Arc<NodeConfig> {
        Arc::clone(self.0.started.get().unwrap_or(&self.0.own))
    }

    pub fn current(&self) -> Arc<NodeConfig> {
        Arc::clone(&self.0.state.lock().current)
    }

    pub fn in_effect(&self) -> SettingValues {
        self.0.state.lock().in_effect.clone()
    }

    /// What `select` makes of the current configuration, now and after every change.
    pub fn follow<T>(&self, select: impl Fn(&NodeConfig) -> T + Send + 'static) -> LiveSetting<T>
    where
        T: PartialEq + Send + Sync + 'static,
    {
        let setting = LiveSetting::from(select(&self.current()));
        let updated = setting.clone();
        self.listen(move |config| _ = updated.set(select(config)));
        setting
    }

    /// Calls `listener` now, and after the earlier listeners whenever the configuration may have changed.
    pub fn listen(&self, listener: impl Fn(&NodeConfig) + Send + 'static) {
        let mut state = self.0.state.lock();
        listener(&state.current);
        state.listeners.push(Box::new(listener));
    }

    /// Publishes the profile of a starting node that has caught up, and adopts the cluster's settings.
    pub async fn register(&self, groups: &Groups) -> Result<(), ProfileError> {
        // A node with a full disk cannot catch up. It serves what it can, and `run` publishes later.
        if !groups.store().space().is_full() {
            profile::publish(groups, &self.profile()).await?;
            // Only placement needs the applied write, and it follows the roster anyway.
            let _ = groups.up_to_date(PROPOSE_TIMEOUT).await;
        }
        self.adopt(groups)
    }

    /// Runs until the groups stop.
    pub async fn run(self, groups: Groups) {
        let mut changes = groups.watch_cluster();
        let forever = async {
            let mut seen = None;
            loop {
                changes.mark_unchanged();
                let now = Some((groups.roster(), groups.feature_level()));
                if now != seen {
                    seen = now;
                    let pass = || async {
                        self.adopt(&groups)?;
                        Ok(profile::publish(&groups, &self.profile()).await?)
                    };
                    loops::CLUSTER_SETTINGS.retry(pass).await;
                }
                // The sender lives as long as the groups.
                let _ = changes.changed().await;
            }
        };
        groups.stopped().run_until_cancelled(forever).await;
        // They may own handles to the groups, which would keep the store open.
        self.0.state.lock().listeners.clear();
    }

    fn adopt(&self, groups: &Groups) -> Result<(), ProfileError> {
        // The stored roster lacks this node until its first start at a level with a roster, and after it has left.
        let mut roster = Roster::clone(&groups.roster());
        roster.set_profile(groups.node(), self.profile());
        let mut current = shared::effective(&self.0.own, &roster, groups.node());
        // This changes only together with the roster.
        if let Some(largest_mb) = groups.largest_memory_mb()? {
            maximums::raise_implied(&mut current, largest_mb);
        }
        let current = Arc::new(current);
        let is_running = self.0.started.set(Arc::clone(&current)).is_err();
        let in_effect = shared::in_effect(&self.started(), &current, &roster);
        let mut state = self.0.state.lock();
        log_changes(if is_running { &state.in_effect } else { &self.0.declared }, &in_effect);
        state.listeners.iter().for_each(|listener| listener(&current));
        (state.current, state.in_effect) = (current, in_effect);
        Ok(())
    }
}

fn log_changes(before: &SettingValues, now: &SettingValues) {
    for (key, value) in now.iter().filter(|(key, value)| before.get(*key) != Some(value)) {
        tracing::info!(key, value, "using a setting of the cluster");
    }
    let is_dropped = |key: &&String| !now.contains_key(*key) && shared::Sharing::of(key) == shared::Sharing::Live;
    for key in before.keys().filter(is_dropped) {
        tracing::warn!(key, "no member sets this key any more, so it returns to its default");
    }
}
