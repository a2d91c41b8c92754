//! Explains why work gets no container memory, and remembers it for `whisp status`. All such texts are made here.

mod usage;

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{ActivationId, ByteSize, FullyQualifiedName};
use whisp_admin_api::{Audience, MemoryUsage};
use whisp_containers::{AcquireError, Need, PoolKey};

use crate::context::Context;

const LOG_TARGET: &str = "node::invoke::shortage";

/// A wait for memory that lasts this long is reported like a refusal. An eviction takes less.
const LONG_WAIT: Duration = Duration::from_secs(3);
/// How long a shortage is reported after its end, so that a scrape sees it.
const RETENTION: Duration = Duration::from_secs(60);
/// However many calls are refused, the pools are visited only once in this time.
const SNAPSHOT_LIFETIME: Duration = Duration::from_millis(250);
/// Web actions and sequences do not take their entries, so the oldest are dropped.
const MAX_TIMEOUTS: usize = 1024;

/// A container that does not fit.
#[derive(Debug, Clone)]
pub struct Shortage {
    pub action: FullyQualifiedName,
    needed: ByteSize,
    obstacle: Obstacle,
}

#[derive(Debug, Clone)]
enum Obstacle {
    Occupied(Arc<MemoryUsage>),
    TooLarge { largest: ByteSize },
}

impl Shortage {
    /// A clause without its subject.
    pub fn cause(&self, audience: Audience<'_>) -> String {
        let obstacle = match &self.obstacle {
            Obstacle::TooLarge { largest } => format!("at most {} MB for a container", largest.as_mib()),
            Obstacle::Occupied(usage) => {
                format!("{} MB and uses {}", usage.total >> 20, usage.describe(audience).join(", "))
            }
        };
        format!("needs {} MB of memory, but the node has {obstacle}", self.needed.as_mib())
    }

    /// Sentences with the cause and the remedy. `subject` is the beginning, such as "The worker".
    pub(crate) fn explain(&self, subject: &str, audience: Audience<'_>) -> String {
        let limits = match self.obstacle {
            Obstacle::TooLarge { .. } => "its memory limit",
            Obstacle::Occupied(_) => "the memory limits of apps and actions",
        };
        format!("{subject} {}. Lower {limits}, or have an operator raise the node's --memory.", self.cause(audience))
    }
}

#[derive(Default)]
pub(crate) struct Shortages {
    snapshot: Mutex<Option<Arc<Snapshot>>>,
    latest: Mutex<Option<(Instant, Shortage)>>,
    /// Blocking calls that have timed out in the queue, and are about to get 202.
    timeouts: Mutex<VecDeque<(ActivationId, Shortage)>>,
}

impl Shortages {
    pub fn add_timeout(&self, id: ActivationId, shortage: Shortage) {
        let mut timeouts = self.timeouts.lock();
        timeouts.push_front((id, shortage));
        timeouts.truncate(MAX_TIMEOUTS);
    }

    pub fn take_timeout(&self, id: ActivationId) -> Option<Shortage> {
        let mut timeouts = self.timeouts.lock();
        let index = timeouts.iter().position(|(known, _)| *known == id)?;
        timeouts.remove(index).map(|(_, shortage)| shortage)
    }

    fn record(&self, shortage: &Shortage) {
        let now = Instant::now();
        let previous = self.latest.lock().replace((now, shortage.clone()));
        if previous.is_none_or(|(at, _)| now >= at + RETENTION) {
            let cause = shortage.cause(Audience::Operator);
            tracing::warn!(target: LOG_TARGET, action = %shortage.action, cause, "short of memory for containers");
        }
    }

    fn recent(&self, now: Instant) -> Option<Shortage> {
        self.latest.lock().clone().filter(|(at, _)| now < *at + RETENTION).map(|(_, shortage)| shortage)
    }
}

struct Snapshot {
    taken: Instant,
    usage: Arc<MemoryUsage>,
    /// The bytes that no container in use holds.
    available: u64,
    /// The pools that wait for memory, and since when. The longest wait is first.
    waiting: Vec<(Instant, Arc<Need>)>,
}

impl Snapshot {
    fn shortage(&self, need: &Need) -> Shortage {
        let obstacle = Obstacle::Occupied(Arc::clone(&self.usage));
        Shortage { action: need.key.action.clone(), needed: need.memory, obstacle }
    }
}

impl Context {
    /// Records and returns the shortage for which `need` was refused. `None` if `error` has another cause.
    pub fn memory_refusal(&self, need: &Need, error: &AcquireError) -> Option<Shortage> {
        let shortage = match *error {
            AcquireError::TooLarge { needed, largest } => {
                Shortage { action: need.key.action.clone(), needed, obstacle: Obstacle::TooLarge { largest } }
            }
            // Built-in actions need no memory, and a slow start can miss a deadline too.
            AcquireError::Full | AcquireError::Deadline if need.memory.bytes() > 0 => {
                let snapshot = self.memory_snapshot();
                let is_short = snapshot.available < need.memory.bytes() || !snapshot.waiting.is_empty();
                is_short.then(|| snapshot.shortage(need))?
            }
            _ => return None,
        };
        self.shortages.record(&shortage);
        Some(shortage)
    }

    /// The shortage of a pool that `is_wanted`, if it has waited for memory for `at_least`.
    pub fn memory_wait(&self, at_least: Duration, is_wanted: impl Fn(&PoolKey) -> bool) -> Option<Shortage> {
        let snapshot = self.pools.may_lack_memory().then(|| self.memory_snapshot())?;
        let (since, need) = snapshot.waiting.iter().find(|(_, need)| is_wanted(&need.key))?;
        (*since + at_least <= snapshot.taken).then(|| snapshot.shortage(need))
    }

    /// The latest refusal or long wait, if it is recent. Each load report calls this, so no long wait is missed.
    pub fn recent_shortage(&self) -> Option<Shortage> {
        if let Some(shortage) = self.memory_wait(LONG_WAIT, |_| true) {
            self.shortages.record(&shortage);
        }
        self.shortages.recent(Instant::now())
    }

    pub fn memory_usage(&self) -> MemoryUsage {
        Arc::unwrap_or_clone(self.take_memory_snapshot().usage)
    }

    fn memory_snapshot(&self) -> Arc<Snapshot> {
        let mut cached = self.shortages.snapshot.lock();
        cached.take_if(|snapshot| snapshot.taken.elapsed() >= SNAPSHOT_LIFETIME);
        Arc::clone(cached.get_or_insert_with(|| Arc::new(self.take_memory_snapshot())))
    }

    fn take_memory_snapshot(&self) -> Snapshot {
        let report = self.pools.memory_report();
        let usage = Arc::new(usage::summarize(&report, |app| self.streams.of(app) > 0));
        let available = report.total.saturating_sub(report.pools.iter().map(|pool| pool.busy).sum());
        let waiting = report.pools.into_iter().filter_map(|pool| Some((pool.waits_since?, pool.need)));
        let mut waiting: Vec<(Instant, Arc<Need>)> = waiting.collect();
        waiting.sort_by_key(|(since, _)| *since);
        Snapshot { taken: Instant::now(), usage, available, waiting }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_forgotten_after_the_retention() {
        let (shortages, before) = (Shortages::default(), Instant::now());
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
