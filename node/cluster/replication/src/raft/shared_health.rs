//! The latest [`ClusterHealth`], which the health monitor writes and the rest of the node reads.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use protocol::NodeId;
use tokio::sync::{Notify, watch};
use whisp_base::clock::boot_now;

use super::Groups;
use crate::health::{ClusterHealth, DiskState};

pub(crate) struct SharedHealth {
    latest: watch::Sender<Arc<ClusterHealth>>,
    /// In seconds of the boot clock.
    valid_until: AtomicU64,
    /// Makes the monitor look at the followers before its next tick.
    pub refresh: Notify,
}

impl SharedHealth {
    pub fn new(here: NodeId) -> Self {
        let latest = watch::Sender::new(Arc::new(ClusterHealth::new(here)));
        Self { latest, valid_until: AtomicU64::new(u64::MAX), refresh: Notify::new() }
    }

    pub fn watch(&self) -> watch::Receiver<Arc<ClusterHealth>> {
        self.latest.subscribe()
    }

    /// Returns the previous health if it differs. The monitor must call again within `valid_for`.
    pub fn replace(&self, health: ClusterHealth, valid_for: Duration) -> Option<Arc<ClusterHealth>> {
        self.valid_until.store(boot_now().saturating_add(valid_for).as_secs(), Ordering::Relaxed);
        let has_changed = **self.latest.borrow() != health;
        has_changed.then(|| self.latest.send_replace(Arc::new(health)))
    }

    fn is_expired(&self, now: Duration) -> bool {
        now.as_secs() > self.valid_until.load(Ordering::Relaxed)
    }

    /// A frozen file system blocks the threads of the Raft runtime, and with them the monitor that would report it.
    fn at(&self, now: Duration) -> Arc<ClusterHealth> {
        let mut health = Arc::clone(&self.latest.borrow());
        if self.is_expired(now) {
            let health = Arc::make_mut(&mut health);
            health.reports.entry(health.here).or_default().disk = DiskState::Hanging;
        }
        health
    }
}

impl Groups {
    pub(crate) fn shared_health(&self) -> &SharedHealth {
        &self.0.health
    }

    /// Cheap, and asks no other node.
    pub fn health(&self) -> Arc<ClusterHealth> {
        self.0.health.at(boot_now())
    }

    /// Whether this node does not keep up with its groups, or lacks a link to a leader.
    pub fn is_unhealthy(&self) -> bool {
        self.0.health.is_expired(boot_now())
            || self.gossip().is_some_and(|members| members.own_conditions().is_unhealthy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monitor_that_stands_still_does_not_leave_its_node_healthy() {
        let (here, hour) = (NodeId(1), Duration::from_secs(3600));
        let shared = SharedHealth::new(here);
        assert_eq!(shared.at(boot_now() + 2 * hour).disk(here), DiskState::Working);
        shared.replace(ClusterHealth::new(here), hour);
        assert_eq!(shared.at(boot_now()).disk(here), DiskState::Working);
        assert_eq!(shared.at(boot_now() + 2 * hour).disk(here), DiskState::Hanging);
    }
}
