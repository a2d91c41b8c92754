//! Measures the records on this node's disk while it is low, and reports the namespaces that exceed their share.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use futures_util::future::join_all;
use protocol::{
    EntityName, ShardId,
    level::FeatureLevel,
    peer::{Call, PeerCall},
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

const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const LOW_DISK_INTERVAL: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The records are measured again once the disk has lost this much, or after [`REMEASURE_INTERVAL`].
const REMEASURE_BYTES: u64 = 8 << 20;
const REMEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two measurements is at least this many times as long as one takes.
const PAUSE_FACTOR: u32 = 10;
const MIN_RELEASED_BYTES: u64 = 16 << 20;
/// A report names this many namespaces at most, and the functions of the first few.
const MAX_NAMESPACES: usize = 1000;
const MAX_DETAILED: usize = 10;
const MAX_FUNCTIONS: usize = 3;

#[derive(Serialize, Deserialize)]
struct ReportExcesses(Vec<Excess>);

impl PeerCall for ReportExcesses {
    const CALL: Call = Call::REPORT_EXCESSES;
    type Answer = ();
}

struct Monitor {
    groups: Groups,
    members: Members,
    shares: DiskShares,
    latest: Option<Measurement>,
    compaction: Option<JoinHandle<()>>,
    /// The most bytes of payloads that each shard has had since their last compaction.
    payload_peaks: HashMap<ShardId, u64>,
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
    /// With less free space, the state of no namespace can grow. That is the first refusal on a disk that fills.
    state_bytes: u64,
}

/// Starts monitoring and answering other nodes. Both end when `groups` shut down.
pub fn start(groups: Groups, members: Members, shares: DiskShares, runtime: &Handle) {
    let served = shares.clone();
    groups.peers().serve(runtime, move |caller, ReportExcesses(excesses)| {
        if let Some(node) = caller.node {
            served.add(node, excesses);
        }
        std::future::ready(())
    });
    let stopped = groups.stopped();
    let monitor = Monitor { groups, members, shares, latest: None, compaction: None, payload_peaks: HashMap::new() };
    let monitoring = loops::DISK_SHARES.supervise_with(monitor, |monitor| Box::pin(monitor.run()));
    runtime.spawn(stopped.run_until_cancelled_owned(monitoring));
}

impl Monitor {
    async fn run(&mut self) {
        loop {
            self.shares.remove_expired();
            self.compact_deleted();
            let room = Room::of_low_disk(self.groups.store().space());
            match room {
                Some(room) => self.check(room).await,
                None => self.latest = None,
            }
            sleep(if room.is_some() { LOW_DISK_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    }

    fn compact_deleted(&mut self) {
        if self.groups.store().has_deleted() && self.compaction.as_ref().is_none_or(JoinHandle::is_finished) {
            let store = self.groups.store().clone();
            self.compaction = Some(task::spawn(blocking(move || store.compact_deleted())));
        }
    }

    /// A compaction rewrites the payloads that remain, so it waits until a good part of them has ended.
    fn release_payloads(&mut self, payload_bytes: Vec<(ShardId, u64)>) {
        for (shard, bytes) in payload_bytes {
            let peak = self.payload_peaks.entry(shard).or_default();
            *peak = bytes.max(*peak);
            if *peak - bytes >= MIN_RELEASED_BYTES.max(*peak / 4) {
                self.groups.store().shard(shard).release_payloads();
                *peak = bytes;
            }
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
        let survey = blocking(move || Survey::take(&groups, room)).await.unwrap_or_else(|error| {
            tracing::error!(%error, "failed to measure the records of namespaces");
            Survey::default()
        });
        let Survey { excesses, payload_bytes } = survey;
        self.release_payloads(payload_bytes);
        let known: HashSet<EntityName> = self.shares.excesses().into_iter().map(|(_, it)| it.namespace).collect();
        for Excess { namespace, bytes, share_bytes, .. } in excesses.iter().filter(|it| !known.contains(&it.namespace))
        {
            tracing::warn!(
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
        let levels = DiskLevels::new(min_free_bytes);
        let is_low = min_free_bytes > 0 && free_bytes < levels.reclaim();
        is_low.then(|| Self { free_bytes, margin_bytes: space.margin_bytes(), state_bytes: levels.state })
    }

    /// The floor keeps small namespaces unaffected when other files fill the disk.
    fn share_bytes(self) -> u64 {
        (self.free_bytes.saturating_sub(self.state_bytes.max(self.margin_bytes)) / 2).max(self.margin_bytes / 4)
    }

    fn is_critical(self) -> bool {
        self.free_bytes < self.margin_bytes + self.margin_bytes / 2
    }
}

#[derive(Default)]
struct Survey {
    /// The largest first.
    excesses: Vec<Excess>,
    payload_bytes: Vec<(ShardId, u64)>,
}

impl Survey {
    /// Blocks. A shard without a replica on this node reads as empty.
    fn take(groups: &Groups, room: Room) -> Result<Self, StoreError> {
        let (share_bytes, is_critical) = (room.share_bytes(), room.is_critical());
        let mut survey = Self::default();
        for (shard, reader) in groups.shards().map(|shard| (shard, groups.store().shard(shard))) {
            if reader.level()? < FeatureLevel::OLDEST_SERVED {
                continue;
            }
            let (mut sizes, mut queued) = (reader.record_sizes()?, BTreeMap::<EntityName, u64>::new());
            for (namespace, _, bytes) in reader.payload_sizes()? {
                *sizes.entry(namespace.clone()).or_default() += bytes;
                *queued.entry(namespace).or_default() += bytes;
            }
            survey.payload_bytes.push((shard, queued.values().sum()));
            for (namespace, bytes) in sizes.into_iter().filter(|(_, bytes)| *bytes > share_bytes) {
                let queued_bytes = queued.get(&namespace).copied().unwrap_or(0);
                let functions = Vec::new();
                survey.excesses.push(Excess { namespace, bytes, queued_bytes, share_bytes, is_critical, functions });
            }
        }
        survey.excesses.sort_by_key(|excess| Reverse(excess.bytes));
        survey.excesses.truncate(MAX_NAMESPACES);
        for excess in survey.excesses.iter_mut().take(MAX_DETAILED) {
            excess.functions = largest_functions(groups, &excess.namespace)?;
        }
        Ok(survey)
    }
}

fn largest_functions(groups: &Groups, namespace: &EntityName) -> Result<Vec<(String, u64)>, StoreError> {
    let reader = groups.store().shard(groups.shard_of(namespace));
    let mut sizes = reader.record_sizes_by_name(namespace)?;
    for (_, name, bytes) in reader.payload_sizes()?.into_iter().filter(|(owner, ..)| owner == namespace) {
        *sizes.entry(name).or_default() += bytes;
    }
    let mut functions: Vec<(String, u64)> = sizes.into_iter().map(|(name, bytes)| (name.to_string(), bytes)).collect();
    functions.sort_by_key(|(_, bytes)| Reverse(*bytes));
    functions.truncate(MAX_FUNCTIONS);
    Ok(functions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<ReportExcesses>();
    }

    #[test]
    fn the_share_shrinks_with_the_free_space_to_a_quarter_of_the_margin() {
        let at = |free_bytes| {
            let room = Room { free_bytes, margin_bytes: 256, state_bytes: 1024 };
            (room.share_bytes(), room.is_critical())
        };
        assert_eq!([1280, 1200, 384, 383, 0].map(at), [(128, false), (88, false), (64, false), (64, true), (64, true)]);
    }
}
