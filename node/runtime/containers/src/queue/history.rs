//! What a node has observed of an action: how long it runs, what a start costs, and how often it is called.

use std::time::{Duration, Instant};

use crate::workload::Workload;

/// A call counts half after this long. Doubling a container's worth thus keeps it for as much longer.
const HALF_LIFE: Duration = Duration::from_secs(20 * 60);
/// Milliseconds of start time per megabyte below which a container counts as free to replace.
const CHEAP: f32 = 1.0 / 16.0;
/// A longer lease says nothing about an app's ordinary requests.
const MAX_SHORT_RUN: Duration = Duration::from_secs(8);
/// The longest run loses this fraction with each call. Long calls that are rarer than that leave gaps for other work anyway.
const LONGEST_RUN_DECAY: u32 = 256;

/// A request counts as a stream after this long, unless its app's requests usually take longer. Few pages take a second.
const STREAM_AGE: Duration = Duration::from_secs(1);
/// An unknown action is assumed to be short while others wait for its memory, and long if it wants to overtake them. Either
/// error then favours the work that has waited.
const UNKNOWN_HOLD_TIME: Duration = Duration::from_millis(100);
const UNKNOWN_RUN_TIME: Duration = Duration::from_millis(500);

/// For how long work is expected to hold a container. The variants are in increasing order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HoldTime {
    Timed(Duration),
    /// A task ends, but nobody knows when.
    UntilDone,
    /// A stream or a worker may never end.
    Indefinite,
}

impl HoldTime {
    pub fn timed(self) -> Option<Duration> {
        if let Self::Timed(time) = self { Some(time) } else { None }
    }

    /// What is expected to remain at a random moment.
    pub fn remainder(self) -> Self {
        self.timed().map_or(self, |time| Self::Timed(time / 2))
    }

    /// The rule for overtaking: work may go before a request that lacks memory if it ends within that request's `window`.
    pub fn ends_within(self, window: Self) -> bool {
        window == Self::Indefinite || self < window
    }
}

/// The timings of one lease.
#[derive(Debug, Clone, Copy)]
pub struct Observation {
    /// How long the container was held, apart from its initialization.
    pub run: Duration,
    /// The time that its creation and initialization took.
    pub start: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The moving average of the run times. It is `None` until a call has ended.
    pub mean_run: Option<Duration>,
    /// The longest run time, which decays with each call.
    longest_run: Duration,
    /// The run time of an ordinary request. It follows shorter runs at once and longer ones slowly, so that an app's
    /// streams hardly affect it.
    pub short_run: Option<Duration>,
    /// The duration of the fastest start. Slower starts are ignored, because they have competed for CPU.
    pub fastest_start: Duration,
    /// The duration of the first fork's start, which includes the top level. It is zero if the action does not fork.
    pub template_start: Duration,
    /// When the last lease ended.
    pub last_return: Option<Instant>,
    /// A moving average of the time between the ends of two leases. It is `None` until two leases have ended.
    pub mean_gap: Option<Duration>,
    /// The number of calls, decayed until `last_return`.
    decayed_calls: f32,
    /// The charge of the container that was paused last, in bytes.
    pub paused_bytes: Option<u64>,
}

impl History {
    pub fn observe(&mut self, Observation { run, start }: Observation, now: Instant) {
        self.mean_run = Some(self.mean_run.map_or(run, |average| (3 * average + run) / 4));
        self.longest_run = run.max(self.longest_run - self.longest_run / LONGEST_RUN_DECAY);
        if run <= MAX_SHORT_RUN {
            self.short_run = Some(self.short_run.map_or(run, |short| run.min(2 * short + Duration::from_millis(1))));
        }
        if self.last_return.is_none() || start < self.fastest_start {
            self.fastest_start = start;
        }
        let age = self.last_return.replace(now).map(|last| now.saturating_duration_since(last));
        self.mean_gap = age.map(|age| self.mean_gap.map_or(age, |average| (3 * average + age) / 4));
        let age = age.unwrap_or_default();
        self.decayed_calls = self.decayed_calls * (-age.div_duration_f32(HALF_LIFE)).exp2() + 1.0;
    }

    /// The hold time of a lease that has this `age`.
    pub fn hold_time(&self, workload: Workload, age: Duration) -> HoldTime {
        match (workload, self.run_time(workload, self.mean_run.unwrap_or(UNKNOWN_HOLD_TIME))) {
            (Workload::Function, HoldTime::Timed(usual)) => HoldTime::Timed(usual.max(age)),
            (Workload::Server, HoldTime::Timed(usual)) if age >= STREAM_AGE.max(2 * usual) => HoldTime::Indefinite,
            (_, usual) => usual,
        }
    }

    /// What is expected to remain of a lease that has this `age`, if it ends by itself. One that is overdue is expected to
    /// take as long again as it is late.
    pub fn remaining_time(&self, workload: Workload, age: Duration) -> Option<Duration> {
        self.hold_time(workload, age).timed()?;
        Some(self.hold_time(workload, Duration::ZERO).timed()?.abs_diff(age))
    }

    /// The hold time of work that would overtake a request which has `waited` so long. The estimate grows with that wait, up to
    /// the longest run that is known, because one long call among the overtakers would make the request wait all over again.
    pub fn next_hold_time(&self, workload: Workload, waited: Duration) -> HoldTime {
        let (usual, longest) = self.mean_run.map_or((UNKNOWN_RUN_TIME, Duration::MAX), |run| (run, self.longest_run));
        self.run_time(workload, usual.max(longest.min(waited / 4)))
    }

    fn run_time(&self, workload: Workload, of_function: Duration) -> HoldTime {
        match workload {
            Workload::Function => HoldTime::Timed(of_function),
            Workload::Server => HoldTime::Timed(self.short_run.unwrap_or(UNKNOWN_HOLD_TIME)),
            Workload::Task => HoldTime::UntilDone,
            Workload::Worker => HoldTime::Indefinite,
        }
    }

    /// The time that it takes to replace a container. The template of a pool ends with its last fork.
    pub fn restart(&self, is_last: bool) -> Duration {
        if is_last { self.fastest_start.max(self.template_start) } else { self.fastest_start }
    }

    /// How much later than under LRU a container of `bytes` is evicted. The order is that of frequency times start cost
    /// over size, in a form that does not change as time passes. Frequency only protects the action's last container,
    /// since the others serve overlapping calls.
    ///
    /// Source: "FaasCache" (ASPLOS 2021) for the priority; LRFU (Lee et al., 2001) for the decay.
    pub fn bonus(&self, bytes: u64, is_last: bool) -> Duration {
        let megabytes = (self.paused_bytes.unwrap_or(bytes) >> 20).max(1) as f32;
        let cost = (self.restart(is_last).as_secs_f32() * 1e3 / megabytes / CHEAP).max(1.0);
        let frequency = if is_last { self.decayed_calls.max(1.0) } else { 1.0 };
        HALF_LIFE.mul_f32((cost * frequency).log2())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_action_with_long_calls_overtakes_less_as_a_request_waits() {
        let ms = Duration::from_millis;
        for (longest, waited, expected) in [(2000, 0, 20), (2000, 4000, 1000), (20, 60_000, 20)] {
            let mut history = History::default();
            for run in std::iter::once(longest).chain([20; 60]) {
                history.observe(Observation { run: ms(run), start: ms(50) }, Instant::now());
            }
            let hold_time = history.next_hold_time(Workload::Function, ms(waited));
            assert_eq!(hold_time.timed().map(|time| time.as_millis()), Some(expected));
        }
    }
}
