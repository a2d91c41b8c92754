//! Decides when a container is so near one of its limits that it must be replaced.
//!
//! A function may fill a resource on purpose, for example with a model. Its new container would do the same, so after a
//! success only growth since the first call counts.
//!
//! A check takes about ten system calls, so frequent calls skip most of them. The faster a resource grows and the less of it is
//! free, the fewer are skipped.

use std::{
    fmt,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use whisp_sandbox::{Level, ResourceGauges, ResourceLevels};

/// No check is skipped this long after the last one. It bounds how long a leak that begins late goes unnoticed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The calls between two checks may use up this fraction of what is free, at the recent rate.
const STEP_DIVISOR: u64 = 4;
/// Growth is a leak once this many checks in a row have seen about the same. A few lazily loaded models are none.
const STEADY_CHECKS: u32 = 4;
/// The peak is read at most this often, which keeps it off the path of frequent calls.
const PEAK_INTERVAL: Duration = Duration::from_millis(10);
/// That interval after a quick call.
const QUICK_PEAK_INTERVAL: Duration = Duration::from_millis(250);
/// A resource is near its limit if no more than this fraction of it is free.
const NEAR_DIVISOR: u64 = 10;
/// Errors after which a resource may look free: a function can remove its partial file, and a JVM's heap is smaller than
/// its container.
const SIGNS: [(&str, Resource); 3] = [
    ("ENOSPC", Resource::ScratchBytes),
    ("o space left on device", Resource::ScratchBytes),
    ("java.lang.OutOfMemoryError", Resource::Memory),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resource {
    ScratchBytes,
    ScratchFiles,
    Threads,
    Descriptors,
    Memory,
}

/// A resource that a container has nearly used up. It reads like "62 of 64 MB of its scratch space".
#[derive(Debug, Clone, Copy)]
pub struct Exhaustion {
    resource: Resource,
    level: Level,
}

impl Exhaustion {
    /// Whether the resource belongs to the sandbox, so that another fork in it would lack it too.
    pub fn is_of_sandbox(self) -> bool {
        matches!(self.resource, Resource::ScratchBytes | Resource::ScratchFiles | Resource::Threads)
    }
}

impl fmt::Display for Exhaustion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.resource.describe(self.level))
    }
}

#[derive(Debug)]
pub struct Vitals {
    gauges: ResourceGauges,
    state: Mutex<Readings>,
}

#[derive(Debug, Default)]
struct Readings {
    /// Exists from the end of the first call.
    trend: Option<Trend>,
    peak: Option<(Instant, Option<u64>)>,
}

/// How a container's resources have grown. The arrays are in the order of [`Resource::ALL`].
#[derive(Debug)]
struct Trend {
    /// The levels after the first call.
    baseline: ResourceLevels,
    latest: ResourceLevels,
    checked: Instant,
    /// The calls since the latest check, and their number at which the next is due.
    calls: u64,
    due_calls: u64,
    growths: [Growth; Resource::ALL.len()],
}

#[derive(Debug, Default)]
struct Growth {
    /// The recent growth per call. It decays instead of dropping, because a gauge may lag.
    rate: u64,
    /// The checks in a row that have seen about that rate.
    steady_checks: u32,
}

impl Growth {
    /// Adds the `growth` per call since the last check. Returns it if it is a leak, and otherwise 0.
    fn observe(&mut self, growth: u64) -> u64 {
        let is_steady = growth.max(self.rate) <= 2 * growth.min(self.rate);
        self.steady_checks = if is_steady { self.steady_checks.saturating_add(1) } else { 1 };
        self.rate = growth.max(self.rate / 2);
        if self.steady_checks >= STEADY_CHECKS { growth } else { 0 }
    }
}

impl Vitals {
    pub(crate) fn new(gauges: ResourceGauges) -> Self {
        Self { gauges, state: Mutex::default() }
    }

    /// The most memory that the container has used since its start, in bytes.
    pub fn peak_memory(&self, was_quick: bool, now: Instant) -> Option<u64> {
        let interval = if was_quick { QUICK_PEAK_INTERVAL } else { PEAK_INTERVAL };
        let peak = &mut self.state.lock().peak;
        if peak.is_none_or(|(read, _)| now >= read + interval) {
            *peak = Some((now, self.gauges.peak_memory().max(peak.and_then(|(_, bytes)| bytes))));
        }
        peak.and_then(|(_, bytes)| bytes)
    }

    /// What the container has nearly used up. `error` is that of its call.
    pub fn exhausted(&self, error: Option<&str>, now: Instant) -> Option<Exhaustion> {
        let trend = &mut self.state.lock().trend;
        let is_due = trend.as_mut().is_none_or(|trend| trend.count_call(now));
        if error.is_none() && !is_due {
            return None;
        }
        let mut levels = self.gauges.levels();
        levels.threads = error.and_then(|_| self.gauges.shared_threads()).or(levels.threads);
        trend.get_or_insert_with(|| Trend::new(levels, now)).check(levels, error, now)
    }
}

impl Trend {
    fn new(levels: ResourceLevels, now: Instant) -> Self {
        Self { baseline: levels, latest: levels, checked: now, calls: 0, due_calls: 0, growths: Default::default() }
    }

    /// Returns whether a check is due.
    fn count_call(&mut self, now: Instant) -> bool {
        self.calls += 1;
        self.calls >= self.due_calls || now >= self.checked + CHECK_INTERVAL
    }

    /// Also plans the next check. The distance at most doubles, so a new container is checked often.
    fn check(&mut self, levels: ResourceLevels, error: Option<&str>, now: Instant) -> Option<Exhaustion> {
        let mut leaks = [0; Resource::ALL.len()];
        self.due_calls = 2 * self.calls;
        for ((resource, growth), leak) in Resource::ALL.into_iter().zip(&mut self.growths).zip(&mut leaks) {
            let Some((level, before)) = resource.level(&levels).zip(resource.level(&self.latest)) else { continue };
            *leak = growth.observe(level.used.saturating_sub(before.used).div_ceil(self.calls.max(1)));
            let safe_calls = free(level).checked_div(growth.rate * STEP_DIVISOR).unwrap_or(u64::MAX);
            self.due_calls = self.due_calls.min(safe_calls);
        }
        (self.latest, self.checked, self.calls) = (levels, now, 0);
        find_exhausted(&levels, &self.baseline, leaks, error)
    }
}

fn free(level: Level) -> u64 {
    level.limit.saturating_sub(level.used)
}

/// `leaks` has the steady growth of each resource per call.
fn find_exhausted(
    levels: &ResourceLevels,
    baseline: &ResourceLevels,
    leaks: [u64; Resource::ALL.len()],
    error: Option<&str>,
) -> Option<Exhaustion> {
    let near = Resource::ALL.into_iter().zip(leaks).find_map(|(resource, leak)| {
        // A large leak would step over the last tenth.
        let is_near = |level: &Level| free(*level) <= (level.limit / NEAR_DIVISOR).max(leak + leak / 2);
        let level = resource.level(levels).filter(is_near)?;
        let has_grown = resource.level(baseline).is_none_or(|first| free(level) <= free(first) / 2);
        // A lack of memory does not fail a call: it kills the process.
        let may_be_cause = error.is_some() && resource != Resource::Memory;
        (has_grown || may_be_cause).then_some(Exhaustion { resource, level })
    });
    near.or_else(|| {
        let (_, resource) = SIGNS.into_iter().find(|(sign, _)| error.is_some_and(|error| error.contains(sign)))?;
        Some(Exhaustion { resource, level: resource.level(levels)? })
    })
}

impl Resource {
    const ALL: [Self; 5] = [Self::ScratchBytes, Self::ScratchFiles, Self::Threads, Self::Descriptors, Self::Memory];

    fn level(self, levels: &ResourceLevels) -> Option<Level> {
        match self {
            Self::ScratchBytes => levels.scratch_bytes,
            Self::ScratchFiles => levels.scratch_files,
            Self::Threads => levels.threads,
            Self::Descriptors => levels.descriptors,
            Self::Memory => levels.memory,
        }
    }

    fn describe(self, Level { used, limit }: Level) -> String {
        match self {
            Self::ScratchBytes => format!("{} of {} MB of its scratch space", used >> 20, limit >> 20),
            Self::ScratchFiles => format!("{used} of the {limit} files that its scratch space can hold"),
            Self::Threads => format!("{used} of its {limit} processes and threads"),
            Self::Descriptors => format!("{used} of its {limit} file descriptors"),
            Self::Memory => format!("{} of {} MB of its memory", used >> 20, limit >> 20),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn megabytes(used: u64) -> Option<Level> {
        Some(Level { used: used << 20, limit: 100 << 20 })
    }

    /// Runs 2,000 calls of `call_ms` each, after which `used` MB are in use. Returns the use at the replacement, if there is
    /// one, and the number of checks.
    fn replacement(call_ms: u64, used: impl Fn(u64) -> u64) -> (Option<u64>, u32) {
        let levels = |call| ResourceLevels { memory: megabytes(used(call)), ..ResourceLevels::default() };
        let start = Instant::now();
        let (mut trend, mut checks) = (Trend::new(levels(0), start), 0);
        let found = (1..2000).find(|call| {
            let now = start + Duration::from_millis(call * call_ms);
            let is_due = trend.count_call(now);
            checks += u32::from(is_due);
            is_due && trend.check(levels(*call), None, now).is_some()
        });
        (found.map(&used), checks)
    }

    #[test]
    fn a_leak_is_caught_below_the_limit_and_steady_calls_skip_most_checks() {
        for (call_ms, leak, first_call) in [(10, 2, 0), (0, 1, 0), (0, 7, 0), (1, 19, 0), (10, 2, 1000)] {
            let (used, _) = replacement(call_ms, |call| 10 + call.saturating_sub(first_call) * leak);
            assert!(used.is_some_and(|used| (70..100).contains(&used)), "{leak} MB per call: {used:?}");
        }
        let (used, _) = replacement(10, |call| 10 + call / 5 * 8);
        assert!(used.is_some_and(|used| used < 100), "a gauge that lags: {used:?}");
        assert_eq!(replacement(10, |call| 30 + call.min(2) * 24).0, None, "three models");
        let (used, checks) = replacement(1, |call| if call == 0 { 10 } else { 80 });
        assert!(used.is_none() && checks < 40, "{used:?} after {checks} checks");
    }

    #[test]
    fn growth_to_a_limit_counts_and_a_full_start_only_after_a_failure() {
        let (failed, no_space) = (Some("KeyError"), Some("[Errno 28] No space left on device"));
        for (first, now, error, of_scratch, of_memory) in [
            (10, 89, None, false, false),
            (10, 90, None, true, true),
            (92, 95, None, false, false),
            (92, 96, None, true, true),
            (100, 100, None, true, true),
            (92, 92, failed, true, false),
            (10, 89, failed, false, false),
            (60, 60, no_space, true, false),
            (60, 70, Some("java.lang.OutOfMemoryError: Java heap space"), false, true),
        ] {
            let scratch = |used| ResourceLevels { scratch_bytes: megabytes(used), ..ResourceLevels::default() };
            let memory = |used| ResourceLevels { memory: megabytes(used), ..ResourceLevels::default() };
            let expected = |is_exhausted: bool, what| is_exhausted.then(|| format!("{now} of 100 MB of its {what}"));
            let found = |now, first| find_exhausted(&now, &first, Default::default(), error).map(|it| it.to_string());
            assert_eq!(found(scratch(now), scratch(first)), expected(of_scratch, "scratch space"));
            assert_eq!(found(memory(now), memory(first)), expected(of_memory, "memory"));
        }
    }
}
