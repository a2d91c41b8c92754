//! Explains why work gets no container, and remembers a lack of memory for `whisp status`. All such texts are made here.

mod response;
mod usage;
mod wait_reasons;

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{ActivationId, ByteSize, FullyQualifiedName};
use whisp_admin_api::{Audience, MemoryUsage};
use whisp_containers::{AcquireError, PoolSpec, Pools, spec::WaitCause};
use whisp_entities::auth::Generations;

pub use self::response::no_container;
pub use self::wait_reasons::WaitReasons;
use crate::open_streams::OpenStreams;

/// A wait for memory that lasts this long is reported like a refusal. An eviction takes less.
const LONG_WAIT: Duration = Duration::from_secs(3);
/// How long a shortage is reported after its end, so that a scrape sees it.
const RETENTION: Duration = Duration::from_secs(60);
/// However many calls are refused, the pools are visited only once in this time.
const SNAPSHOT_LIFETIME: Duration = Duration::from_millis(250);
/// Web actions and sequences do not take their entries, so the oldest are dropped.
const MAX_TIMEOUTS: usize = 1024;

/// A container that the node does not admit.
#[derive(Debug, Clone)]
pub struct Shortage {
    pub action: FullyQualifiedName,
    needed: ByteSize,
    obstacle: Obstacle,
}

#[derive(Debug, Clone)]
enum Obstacle {
    Waiting(WaitCause, Arc<MemoryUsage>),
    TooLarge { largest: ByteSize },
}

impl Shortage {
    /// A clause without its subject.
    pub fn cause(&self, audience: Audience<'_>) -> String {
        let needs = format!("needs {} MB of memory", self.needed.as_mib());
        let (cause, usage) = match &self.obstacle {
            Obstacle::TooLarge { largest } => {
                return format!("{needs}, but the node has at most {} MB for a container", largest.as_mib());
            }
            Obstacle::Waiting(cause, usage) => (cause, usage),
        };
        let mut lacks = format!("{needs}, but the node has {} MB", usage.total >> 20);
        let uses = usage.describe(audience);
        if !uses.is_empty() {
            lacks = format!("{lacks} and uses {}", uses.join(", "));
        }
        match cause {
            WaitCause::Cpu => "waits for a free core, and its time limit has not begun".to_owned(),
            WaitCause::Instances => "waits because its limit `instances` allows no further container".to_owned(),
            WaitCause::Memory => lacks,
            WaitCause::ServerReserve => {
                format!("{lacks}; the rest is reserved for servers, or for an earlier task or worker")
            }
            WaitCause::ChildReserve => {
                format!("{lacks}; the rest is reserved for the calls that running actions may make")
            }
            WaitCause::Deadlock => {
                format!(
                    "is in a deadlock with its callers, which hold the memory or the instances that it waits for: it {lacks}"
                )
            }
        }
    }

    /// Sentences with the cause and the remedy. `subject` is the beginning, such as "The worker".
    pub fn explain(&self, subject: &str, audience: Audience<'_>) -> String {
        let cause = self.cause(audience);
        let limits = match self.obstacle {
            Obstacle::Waiting(WaitCause::Cpu | WaitCause::Instances, _) => return format!("{subject} {cause}."),
            Obstacle::TooLarge { .. } => "its memory limit",
            Obstacle::Waiting(WaitCause::ServerReserve, _) => "the memory limits of actions, apps, tasks or workers",
            Obstacle::Waiting(..) => "the memory limits of apps and actions",
        };
        format!("{subject} {cause}. Lower {limits}, or have an operator raise the node's --memory.")
    }

    /// Whether more memory would help. A queue for cores or instances is no problem of the node.
    fn is_of_memory(&self) -> bool {
        !matches!(self.obstacle, Obstacle::Waiting(WaitCause::Cpu | WaitCause::Instances, _))
    }

    fn is_deadlock(&self) -> bool {
        matches!(self.obstacle, Obstacle::Waiting(WaitCause::Deadlock, _))
    }
}

/// The latest shortage of memory, and when it was seen.
#[derive(Default)]
struct LatestShortage(Mutex<Option<(Instant, Shortage)>>);

impl LatestShortage {
    fn record(&self, shortage: &Shortage) {
        let now = Instant::now();
        let previous = self.0.lock().replace((now, shortage.clone()));
        if previous
            .is_none_or(|(at, earlier)| now >= at + RETENTION || shortage.is_deadlock() && !earlier.is_deadlock())
        {
            let cause = shortage.cause(Audience::Operator);
            tracing::warn!(action = %shortage.action, cause, "short of memory for containers");
        }
    }

    fn recent(&self, now: Instant) -> Option<Shortage> {
        self.0.lock().clone().filter(|(at, _)| now < *at + RETENTION).map(|(_, shortage)| shortage)
    }
}

struct Snapshot {
    taken: Instant,
    usage: Arc<MemoryUsage>,
    /// The bytes that no container in use holds.
    available: u64,
    /// The pools that wait, since when and for what. Deadlocks are first, and then the longest waits.
    waiting: Vec<(Instant, WaitCause, Arc<PoolSpec>)>,
}

impl Snapshot {
    fn shortage(&self, spec: &PoolSpec, cause: WaitCause) -> Shortage {
        let is_reserve = matches!(cause, WaitCause::ServerReserve | WaitCause::ChildReserve);
        let cause = if is_reserve && self.available < spec.memory.bytes() { WaitCause::Memory } else { cause };
        let obstacle = Obstacle::Waiting(cause, Arc::clone(&self.usage));
        Shortage { action: spec.id.action.clone(), needed: spec.memory, obstacle }
    }

    fn waits(&self, at_least: Duration) -> impl Iterator<Item = (&PoolSpec, Shortage)> {
        let long = self.waiting.iter().filter(move |(since, ..)| *since + at_least <= self.taken);
        long.map(|(_, cause, spec)| (&**spec, self.shortage(spec, *cause)))
    }
}

/// Finds out why this node's pools wait or refuse.
pub struct Shortages {
    pools: Pools,
    generations: Generations,
    pub streams: Arc<OpenStreams>,
    snapshot: Mutex<Option<Arc<Snapshot>>>,
    latest: LatestShortage,
    /// Blocking calls that have timed out in the queue, and are about to get 202.
    timeouts: Mutex<VecDeque<(ActivationId, Shortage)>>,
}

impl Shortages {
    pub(crate) fn new(pools: Pools, generations: Generations, streams: Arc<OpenStreams>) -> Self {
        Self {
            pools,
            generations,
            streams,
            snapshot: Mutex::default(),
            latest: LatestShortage::default(),
            timeouts: Mutex::default(),
        }
    }

    pub(crate) fn add_timeout(&self, id: ActivationId, shortage: Shortage) {
        let mut timeouts = self.timeouts.lock();
        timeouts.push_front((id, shortage));
        timeouts.truncate(MAX_TIMEOUTS);
    }

    pub(crate) fn take_timeout(&self, id: ActivationId) -> Option<Shortage> {
        let mut timeouts = self.timeouts.lock();
        let index = timeouts.iter().position(|(known, _)| *known == id)?;
        timeouts.remove(index).map(|(_, shortage)| shortage)
    }

    /// Records and returns the shortage for which `spec` was refused. `None` if `error` has another cause.
    pub fn memory_refusal(&self, spec: &PoolSpec, error: &AcquireError) -> Option<Shortage> {
        let shortage = match *error {
            AcquireError::TooLarge { needed, largest } => {
                Shortage { action: spec.id.action.clone(), needed, obstacle: Obstacle::TooLarge { largest } }
            }
            // Built-in actions need no memory, and a slow start can miss a deadline too.
            AcquireError::Full | AcquireError::Deadline if spec.memory.bytes() > 0 => {
                let snapshot = self.memory_snapshot();
                let own = snapshot.waiting.iter().find(|(.., waiting)| waiting.id == spec.id);
                let is_short = snapshot.available < spec.memory.bytes()
                    || snapshot.waiting.iter().any(|(_, cause, _)| *cause == WaitCause::Memory);
                snapshot.shortage(spec, own.map(|(_, cause, _)| *cause).or(is_short.then_some(WaitCause::Memory))?)
            }
            _ => return None,
        };
        if shortage.is_of_memory() {
            self.latest.record(&shortage);
        }
        Some(shortage)
    }

    /// The shortage of a pool that `is_wanted`, if it has waited for `at_least`.
    pub fn memory_wait(&self, at_least: Duration, is_wanted: impl Fn(&PoolSpec) -> bool) -> Option<Shortage> {
        let snapshot = self.pools.has_queue().then(|| self.memory_snapshot())?;
        snapshot.waits(at_least).find(|(spec, _)| is_wanted(spec)).map(|(_, shortage)| shortage)
    }

    /// The latest refusal or long wait, if it is recent. Each load report calls this, so no long wait is missed.
    pub(crate) fn recent_shortage(&self) -> Option<Shortage> {
        if self.pools.has_queue()
            && let Some((_, shortage)) = self.memory_snapshot().waits(LONG_WAIT).find(|(_, it)| it.is_of_memory())
        {
            self.latest.record(&shortage);
        }
        self.latest.recent(Instant::now())
    }

    pub(crate) fn memory_usage(&self) -> MemoryUsage {
        Arc::unwrap_or_clone(self.take_memory_snapshot().usage)
    }

    fn memory_snapshot(&self) -> Arc<Snapshot> {
        let mut cached = self.snapshot.lock();
        cached.take_if(|snapshot| snapshot.taken.elapsed() >= SNAPSHOT_LIFETIME);
        Arc::clone(cached.get_or_insert_with(|| Arc::new(self.take_memory_snapshot())))
    }

    fn take_memory_snapshot(&self) -> Snapshot {
        let report = self.pools.memory_report();
        let usage = Arc::new(usage::summarize(&report, |app| self.streams.of(app) > 0));
        let available = report.total.saturating_sub(report.pools.iter().map(|pool| pool.busy).sum());
        let waiting =
            report.pools.into_iter().filter_map(|pool| pool.wait.map(|(since, cause)| (since, cause, pool.spec)));
        let mut waiting: Vec<(Instant, WaitCause, Arc<PoolSpec>)> = waiting.collect();
        waiting.sort_by_key(|(since, cause, _)| (*cause != WaitCause::Deadlock, *since));
        Snapshot { taken: Instant::now(), usage, available, waiting }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_forgotten_after_the_retention() {
        let (shortages, before) = (LatestShortage::default(), Instant::now());
        let action = FullyQualifiedName::parse("a/f").unwrap();
        shortages.record(&Shortage {
            action,
            needed: ByteSize(2),
            obstacle: Obstacle::TooLarge { largest: ByteSize(1) },
        });
        assert!(shortages.recent(before + RETENTION / 2).is_some());
        assert!(shortages.recent(Instant::now() + RETENTION).is_none());
    }
}
