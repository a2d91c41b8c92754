//! Measures the records on this node's disk while it is low, and reports the namespaces that exceed their share.

use std::{cmp::Reverse, collections::HashSet, time::Duration};

use futures_util::future::join_all;
use protocol::{
    EntityName,
    level::FeatureLevel,
    peer::{Lane, PeerCall},
};
use raft_store::{Space, StoreError};
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{Instant, sleep},
};
use whisp_base::{
    background::{blocking, loops},
    task,
};
use whisp_cluster::raft::Groups;
use whisp_containers::disk_space::DiskLevels;
use whisp_transport::liveness::Members;

use super::{DiskShares, Excess};

const LOG_TARGET: &str = "node::activations::disk_shares";

const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const LOW_DISK_INTERVAL: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The records are measured again once the disk has lost this much, or after [`REMEASURE_INTERVAL`].
const REMEASURE_BYTES: u64 = 8 << 20;
const REMEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two measurements is at least this many times as long as one takes.
const PAUSE_FACTOR: u32 = 10;
/// A report names this many namespaces at most, and the functions of the first few.
const MAX_NAMESPACES: usize = 1000;
const MAX_DETAILED: usize = 10;
const MAX_FUNCTIONS: usize = 3;

#[derive(Serialize, Deserialize)]
struct ReportExcesses(Vec<Excess>);

impl PeerCall for ReportExcesses {
    const ID: u16 = 310;
    const LANE: Lane = Lane::Invocations;
    type Answer = ();
}

struct Monitor {
    groups: Groups,
    members: Members,
    shares: DiskShares,
    latest: Option<Measurement>,
    compaction: Option<JoinHandle<()>>,
}

struct Measurement {
    excesses: Vec<Excess>,
    free_bytes: u64,
    ended: Instant,
    duration: Duration,
}

/// What a disk has left for records.
#[derive(Debug, Clone, Copy)]
struct Room {
    free_bytes: u64,
    /// With less free space, the writes of all namespaces are refused.
    margin_bytes: u64,
}

/// Starts monitoring and answering other nodes. Both end when `groups` shut down.
pub(crate) fn start(groups: Groups, members: Members, shares: DiskShares, runtime: &Handle) {
    let served = shares.clone();
    groups.peers().serve(runtime, move |caller, ReportExcesses(excesses)| {
        if let Some(node) = caller.node {
            served.add(node, excesses);
        }
        std::future::ready(())
    });
    let stopped = groups.stopped();
    let monitor = Monitor { groups, members, shares, latest: None, compaction: None };
    let monitoring = loops::DISK_SHARES.supervise_with(monitor, |monitor| Box::pin(monitor.run()));
    runtime.spawn(stopped.run_until_cancelled_owned(monitoring));
}

impl Monitor {
    async fn run(&mut self) {
        loop {
            self.shares.remove_expired();
            self.compact_deleted_records();
            let room = Room::of_low_disk(self.groups.store().space());
            match room {
                Some(room) => self.check(room).await,
                None => self.latest = None,
            }
            sleep(if room.is_some() { LOW_DISK_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    }

    fn compact_deleted_records(&mut self) {
        if self.groups.store().has_deleted_records() && self.compaction.as_ref().is_none_or(JoinHandle::is_finished) {
            let store = self.groups.store().clone();
            self.compaction = Some(task::spawn(blocking(move || store.compact_deleted_records())));
        }
    }

    async fn check(&mut self, room: Room) {
        if self.latest.as_ref().is_none_or(|latest| latest.is_outdated(room)) {
            self.measure(room).await;
        }
        let Some(latest) = self.latest.as_ref().filter(|latest| !latest.excesses.is_empty()) else { return };
        let report = ReportExcesses(latest.excesses.clone());
        self.shares.add(self.groups.node(), report.0.clone());
        // A short disk takes no new work and soon stops replicating, so it must not restrict peers that have room.
        if !self.groups.store().space().was_short() {
            let (peers, live) = (self.groups.peers().clone(), self.members.live());
            // The next round repeats a report that is lost. An earlier release does not know the call.
            task::spawn(async move {
                join_all(live.iter().map(|member| peers.call(member.node, &report, CALL_TIMEOUT))).await;
            });
        }
    }

    async fn measure(&mut self, room: Room) {
        let (groups, began) = (self.groups.clone(), Instant::now());
        let excesses = blocking(move || find_excesses(&groups, room)).await.unwrap_or_else(|error| {
            tracing::error!(target: LOG_TARGET, %error, "failed to measure the records of namespaces");
            Vec::new()
        });
        let known: HashSet<EntityName> = self.shares.excesses().into_iter().map(|(_, it)| it.namespace).collect();
        for Excess { namespace, bytes, share_bytes, .. } in excesses.iter().filter(|it| !known.contains(&it.namespace))
        {
            tracing::warn!(
                target: LOG_TARGET,
                %namespace,
                records_mb = bytes >> 20,
                share_mb = share_bytes >> 20,
                "the disk is low: new records of the namespace lose their logs and large results"
            );
        }
        let (ended, duration) = (Instant::now(), began.elapsed());
        self.latest = Some(Measurement { excesses, free_bytes: room.free_bytes, ended, duration });
    }
}

impl Measurement {
    fn is_outdated(&self, room: Room) -> bool {
        let (age, lost_bytes) = (self.ended.elapsed(), self.free_bytes.saturating_sub(room.free_bytes));
        age >= self.duration * PAUSE_FACTOR && (age >= REMEASURE_INTERVAL || lost_bytes >= REMEASURE_BYTES)
    }
}

impl Room {
    fn of_low_disk(space: &Space) -> Option<Self> {
        let (free_bytes, min_free_bytes) = (space.last_free_bytes(), space.min_free_bytes());
        let is_low = min_free_bytes > 0 && free_bytes < DiskLevels::new(min_free_bytes).reclaim();
        is_low.then(|| Self { free_bytes, margin_bytes: space.margin_bytes() })
    }

    /// The floor keeps small namespaces unaffected when other files fill the disk.
    fn share_bytes(self) -> u64 {
        (self.free_bytes.saturating_sub(self.margin_bytes) / 2).max(self.margin_bytes / 4)
    }

    fn is_critical(self) -> bool {
        self.free_bytes < self.margin_bytes + self.margin_bytes / 2
    }
}

/// Blocks. A shard without a replica on this node reads as empty.
fn find_excesses(groups: &Groups, room: Room) -> Result<Vec<Excess>, StoreError> {
    let (share_bytes, is_critical) = (room.share_bytes(), room.is_critical());
    let mut excesses: Vec<Excess> = Vec::new();
    for shard in groups.shards().map(|shard| groups.store().shard(shard)) {
        if shard.level()? >= FeatureLevel::V7 {
            let large = shard.record_sizes()?.into_iter().filter(|(_, bytes)| *bytes > share_bytes);
            let excess =
                |(namespace, bytes)| Excess { namespace, bytes, share_bytes, is_critical, functions: Vec::new() };
            excesses.extend(large.map(excess));
        }
    }
    excesses.sort_by_key(|excess| Reverse(excess.bytes));
    excesses.truncate(MAX_NAMESPACES);
    for excess in excesses.iter_mut().take(MAX_DETAILED) {
        let sizes = groups.store().shard(groups.shard_of(&excess.namespace)).record_sizes_by_name(&excess.namespace)?;
        excess.functions = sizes.into_iter().map(|(name, bytes)| (name.to_string(), bytes)).collect();
        excess.functions.sort_by_key(|(_, bytes)| Reverse(*bytes));
        excess.functions.truncate(MAX_FUNCTIONS);
    }
    Ok(excesses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_shrinks_with_the_free_space_to_a_quarter_of_the_margin() {
        let at = |free_bytes| {
            let room = Room { free_bytes, margin_bytes: 256 };
            (room.share_bytes(), room.is_critical())
        };
        assert_eq!([1280, 512, 384, 383, 0].map(at), [(512, false), (128, false), (64, false), (64, true), (64, true)]);
    }
}
