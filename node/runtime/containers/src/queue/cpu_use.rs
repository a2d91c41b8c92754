//! Learns how much CPU an action's calls want, from samples of its containers.
//!
//! A call's *demand* is its number of runnable threads. Unlike CPU time, demand does not fall when the cores are busy, and
//! processes outside the containers do not add to it.

use std::time::{Duration, Instant};

use super::{Pool, containers::Leased};
use crate::cpu_meter::{CpuSample, SAMPLE_INTERVAL};

/// A call that computes is sampled at least this often, so that its permit ends soon after it begins to wait.
const MAX_INTERVAL_RUNNING: Duration = Duration::from_millis(250);
/// A call that sleeps is sampled less often, because a node can have thousands of them.
const MAX_INTERVAL_ASLEEP: Duration = Duration::from_secs(2);
/// Calls that take less CPU time need no permit: queueing them would cost more than it saves.
const PERMIT_CPU: Duration = Duration::from_millis(10);
/// Starts that take less CPU time are bounded well enough by `containers.creations`.
const SHORT_START: Duration = Duration::from_millis(150);
/// A call loses its permit once it has slept this much longer than twice the usual time. One sample would be too few.
const SLEEP_TOLERANCE: Duration = Duration::from_millis(40);
/// A start that takes longer, as for an image pull, stops counting against other actions.
const START_TOLERANCE: Duration = Duration::from_secs(1);
/// An action is usually short if its calls take less CPU time than this.
const SHORT_CALL_CPU: Duration = Duration::from_millis(250);

/// The samples of one call, or of a container's initialization.
#[derive(Debug, Default)]
pub(crate) struct CpuTrace {
    began: Option<Instant>,
    latest: Option<(Instant, CpuSample)>,
    asleep: Duration,
    awake: Duration,
    thread_seconds: f32,
}

/// What an action's earlier calls took.
#[derive(Debug, Default)]
pub(crate) struct CpuHistory {
    /// The node's cores, or `None` if the action's containers are not measured.
    cores: Option<f32>,
    /// The latest lease had no meter.
    pub lacks_meter: bool,
    /// The moving average of the calls. It is `None` until a call has ended.
    usual: Option<CallProfile>,
    start_cpu_time: Duration,
    /// A running call has taken much more than `usual`.
    pub is_outdated: bool,
}

#[derive(Debug, Clone, Copy)]
struct CallProfile {
    used: Duration,
    asleep: Duration,
    /// How long the call would have taken on free cores.
    duration: Duration,
}

/// The cores that an action's calls want.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CpuLoad {
    /// The load that counts against the action's own calls.
    pub own: f32,
    /// The load that counts against other actions. Once the [`START_TOLERANCE`] has passed, it omits the starts that
    /// wait for something other than a core.
    pub for_others: f32,
}

impl CpuTrace {
    pub fn beginning(now: Instant) -> Self {
        Self { began: Some(now), ..Self::default() }
    }

    pub fn add(&mut self, sample: CpuSample, now: Instant) {
        // The sample may be that of the container's previous call.
        let Some(elapsed) = self.sampled_until().and_then(|previous| now.checked_duration_since(previous)) else {
            return;
        };
        self.latest = Some((now, sample));
        self.thread_seconds += sample.runnable_threads * elapsed.as_secs_f32();
        if self.is_asleep() {
            self.asleep += elapsed;
        } else {
            self.awake += elapsed;
        }
    }

    pub fn is_asleep(&self) -> bool {
        self.latest.is_none_or(|(_, sample)| sample.runnable_threads == 0.0)
    }

    /// Samples become rarer as a call goes on. A short call that takes its usual time gets none.
    pub fn next_sample(&self, history: &CpuHistory) -> Option<Instant> {
        let longest = if self.is_asleep() { MAX_INTERVAL_ASLEEP } else { MAX_INTERVAL_RUNNING };
        let interval = match history.usual {
            Some(usual) if self.latest.is_none() && !history.needs_permit() => {
                (2 * usual.duration).clamp(SAMPLE_INTERVAL, MAX_INTERVAL_RUNNING)
            }
            _ => ((self.asleep + self.awake) / 4).min(longest),
        };
        Some(self.sampled_until()? + interval)
    }

    fn sampled_until(&self) -> Option<Instant> {
        self.latest.map(|(at, _)| at).or(self.began)
    }

    fn profile(&self, used: Duration, cores: f32, now: Instant) -> CallProfile {
        let elapsed = self.began.map_or(Duration::ZERO, |began| now.saturating_duration_since(began));
        // A container may also have worked between its calls.
        let used = used.min(elapsed.mul_f32(cores));
        if self.awake.is_zero() {
            return CallProfile { used, asleep: elapsed.saturating_sub(used), duration: elapsed };
        }
        let threads = (self.thread_seconds / self.awake.as_secs_f32()).clamp(0.01, cores);
        let asleep = elapsed.mul_f32(self.asleep.div_duration_f32(self.asleep + self.awake));
        CallProfile { used, asleep, duration: asleep + used.div_f32(threads) }
    }
}

impl CpuHistory {
    pub fn new(cores: Option<f32>) -> Self {
        Self { cores, ..Self::default() }
    }

    pub fn is_measured(&self) -> bool {
        self.cores.is_some() && !self.lacks_meter
    }

    /// An unknown action is assumed to compute.
    pub fn needs_permit(&self) -> bool {
        self.is_measured() && self.current().is_none_or(|usual| usual.used >= PERMIT_CPU)
    }

    pub fn has_costly_start(&self) -> bool {
        self.start_cpu_time >= SHORT_START
    }

    pub fn observe_start(&mut self, used: Duration) {
        self.start_cpu_time = used;
    }

    pub fn observe_call(&mut self, trace: &CpuTrace, used: Duration, now: Instant) {
        let Some(cores) = self.cores else { return };
        let call = trace.profile(used, cores, now);
        let usual = self.usual.unwrap_or(call);
        let average = |part: fn(CallProfile) -> Duration| (3 * part(usual) + part(call)) / 4;
        self.usual = Some(CallProfile {
            used: average(|profile| profile.used),
            asleep: average(|profile| profile.asleep),
            duration: average(|profile| profile.duration),
        });
    }

    /// Distrusts the history while one of the `running` calls contradicts it.
    pub fn compare<'a, C: 'a>(&mut self, running: impl Iterator<Item = &'a Leased<C>>) {
        let Some(usual) = self.usual else { return };
        let mut samples = running.filter(|leased| leased.is_initialized).filter_map(|leased| leased.cpu.latest);
        let limit = 2 * usual.used.max(PERMIT_CPU);
        self.is_outdated = samples.any(|(_, sample)| sample.runnable_threads > 0.0 && sample.used > limit);
    }

    fn current(&self) -> Option<CallProfile> {
        self.usual.filter(|_| !self.is_outdated)
    }

    /// The mean demand of a call.
    fn demand(&self) -> f32 {
        match self.current() {
            None => 1.0,
            Some(usual) if usual.used < PERMIT_CPU => 0.0,
            Some(usual) => usual.used.div_duration_f32(usual.duration),
        }
    }

    /// Whether a call sleeps in a way that its action's mean demand does not cover.
    fn is_waiting<C>(&self, leased: &Leased<C>) -> bool {
        let usual = self.current().filter(|_| !leased.has_called()).map_or(Duration::ZERO, |usual| usual.asleep);
        leased.cpu.is_asleep() && leased.cpu.asleep > 2 * usual + SLEEP_TOLERANCE
    }
}

impl<C, W> Pool<C, W> {
    /// Whether the next call is expected to be short, or is the first of an action that the node does not know.
    pub fn may_be_short(&self) -> bool {
        self.cpu.usual.map_or(self.committed() == 0, |usual| usual.used < SHORT_CALL_CPU)
    }

    /// The greater of the measured and the expected demand. The expectation covers calls that sleep before they compute.
    pub fn cpu_load(&self, now: Instant) -> CpuLoad {
        let history = &self.cpu;
        if !history.is_measured() {
            return CpuLoad::default();
        }
        let demand = history.demand();
        let start_demand = if history.has_costly_start() { demand.max(1.0) } else { demand };
        // Containers that wait for their code would all begin to compute at once, so they keep their permits.
        let calls_wait = !history.needs_permit()
            || self.containers.leased().any(|leased| leased.is_initialized && history.is_waiting(leased));
        let (mut measured, mut expected) = (0.0, 0.0);
        let mut assumed =
            self.containers.pending().min(self.lanes.len().div_ceil(self.spec.slots)) as f32 * start_demand;
        for leased in self.containers.leased() {
            let threads = leased.cpu.latest.map(|(_, sample)| sample.runnable_threads);
            match (leased.is_initialized, history.is_waiting(leased)) {
                (true, false) => {
                    measured += threads.unwrap_or(demand);
                    expected += demand;
                }
                (false, false) => {
                    measured += start_demand;
                    expected += start_demand;
                }
                (false, true) if !calls_wait => assumed += start_demand,
                (_, true) => {}
            }
        }
        let running = f32::max(measured, expected);
        let is_recent = self.last_admission.is_some_and(|at| now < at + START_TOLERANCE);
        CpuLoad { own: running + assumed, for_others: if is_recent { running + assumed } else { running } }
    }
}
