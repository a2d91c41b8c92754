//! Replays a day of calls on one node, and counts the cold starts of Whisp's policy against a fixed keep-alive, which
//! charges every container its limit, evicts the least recently used and removes it after ten minutes.
//!
//! The decisions are those of the real scheduler; containers and time are simulated. The workload is synthetic. It
//! follows the Azure Functions trace in "Serverless in the Wild" (Shahrad et al., USENIX ATC 2020): 45% of functions
//! are called at most hourly and 81% at most once a minute, 29% by timers, and run times are log-normal.

#[path = "placement/random.rs"]
#[allow(dead_code, reason = "shared with the placement simulation")]
mod random;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use protocol::{ByteSize, EntityName, FullyQualifiedName, Revision};
use whisp_containers::{
    PoolId, PoolSpec, StartKind, Workload,
    admission::{Admission, StandaloneScheduler},
    config::{Limits, NO_IDLE_TIMEOUT},
    held::{ContainerId, Held, Share},
    queue::{Effect, Entry, Lane, Observation, Origin, PoolHandle, Request},
    spec::AdmissionTerms,
};

use self::random::Random;

/// Functions, and gigabytes for their containers.
const NODES: [(usize, u64); 3] = [(100, 2), (300, 2), (300, 6)];
const HOUR: Duration = Duration::from_secs(3600);
/// Quantiles of the mean time between calls, in seconds. The trace's busiest functions would need more than one node.
const INTERVALS: [(f64, f64); 4] = [(0.0, 7.0 * 86_400.0), (0.45, 3600.0), (0.81, 60.0), (1.0, 2.0)];

struct Function {
    spec: PoolSpec,
    interval: f64,
    is_timer: bool,
    run: f64,
    start: Duration,
    idle_bytes: u64,
    has_run: bool,
    next_tick: Option<Instant>,
}

/// A container is the number of its function.
#[derive(Debug, Clone, Copy)]
struct Container(usize);

impl Share for Container {
    fn split(self) -> (Self, Self) {
        (self, self)
    }

    fn join(self, _: Self) -> Self {
        self
    }
}

enum Event {
    Call(usize),
    Started(PoolHandle, ContainerId, usize),
    Finished(PoolHandle, Held<Container>, Duration),
    Tick(usize),
}

/// A waiter's function and run time.
type Call = (usize, Duration);

#[derive(Debug, Default)]
struct Counts {
    calls: u64,
    /// The first call of a function is cold under any policy, and not counted.
    cold: u64,
}

struct Node {
    scheduler: StandaloneScheduler<Container, Call, ()>,
    is_adaptive: bool,
    functions: Vec<Function>,
    events: BTreeMap<(Instant, u64), Event>,
    scheduled: u64,
    now: Instant,
    counts: Counts,
}

fn function(number: usize, count: usize, random: &mut Random) -> Function {
    let quantile = (number as f64 + 0.5) / count as f64;
    let upper = INTERVALS.partition_point(|(share, _)| *share < quantile);
    let ((from, longest), (to, shortest)) = (INTERVALS[upper - 1], INTERVALS[upper]);
    let interval = longest * (shortest / longest).powf((quantile - from) / (to - from));
    let id = PoolId {
        namespace: EntityName::new("guest").expect("a legal name"),
        action: FullyQualifiedName::parse(&format!("guest/{number}")).expect("a legal name"),
        revision: Revision(1),
        generation: 0,
        environment: 0,
        workload: Workload::Function,
    };
    Function {
        spec: PoolSpec::new(id, "nodejs:20", ByteSize::mib(256)),
        interval,
        is_timer: random.fraction() < 0.29,
        // No function is busy for more than a twentieth of the time, so that the node is not overloaded.
        run: (-0.38 + 2.36 * random.normal()).exp().clamp(0.001, 60.0).min(interval / 20.0),
        // Assumptions: an empty function starts in 45 ms and keeps 8 MB, and its dependencies add to both.
        start: Duration::from_secs_f64(0.045 + 0.05 * random.normal().exp()),
        idle_bytes: (((8.0 + 4.0 * random.normal().exp()).min(256.0)) as u64) << 20,
        has_run: false,
        next_tick: None,
    }
}

fn replay(functions: usize, memory: ByteSize, duration: Duration, is_adaptive: bool) -> Counts {
    let idle_timeout = if is_adaptive { NO_IDLE_TIMEOUT } else { Duration::from_secs(600) };
    let (limits, now) = (Limits { memory, creations: 4, idle_timeout, ..Limits::default() }, Instant::now());
    let mut scheduler = StandaloneScheduler::new(Admission::new(limits, None, Vec::new(), now));
    if is_adaptive {
        scheduler.admission.enable_shrinking();
    }
    // Only arrivals draw from this, so both policies get the same calls.
    let mut random = Random::new(1);
    let functions = (0..functions).map(|number| function(number, functions, &mut random)).collect();
    let (events, counts) = Default::default();
    let mut node = Node { scheduler, is_adaptive, functions, events, scheduled: 0, now, counts };
    for number in 0..node.functions.len() {
        node.schedule(
            Duration::from_secs_f64(node.functions[number].interval * random.fraction()),
            Event::Call(number),
        );
    }
    while let Some(((at, _), event)) = node.events.pop_first().filter(|((at, _), _)| *at < now + duration) {
        node.now = at;
        node.handle(event, &mut random);
    }
    node.counts
}

impl Node {
    fn schedule(&mut self, delay: Duration, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), event);
    }

    fn handle(&mut self, event: Event, random: &mut Random) {
        let (number, effects) = match event {
            Event::Call(number) => {
                let Function { spec, interval, is_timer, run, .. } = &self.functions[number];
                let next = Duration::from_secs_f64(interval * if *is_timer { 1.0 } else { random.interval() });
                let call = (number, Duration::from_secs_f64(run * (0.3 * random.normal()).exp()));
                let entry = Entry::new(Lane::Callers, Origin::Local, self.now);
                let request = Request { spec: spec.clone(), terms: AdmissionTerms::default(), entry, router: None };
                let (_, effects) = self.scheduler.submit(request, call, self.now);
                self.schedule(next, Event::Call(number));
                (number, effects)
            }
            Event::Started(pool, id, number) => {
                let effects = self.scheduler.decide(self.now, |admission| {
                    admission.started(pool, id, Container(number));
                    admission.booted(id);
                });
                (number, effects)
            }
            Event::Finished(pool, held, run) => {
                let number = held.container.0;
                if self.is_adaptive {
                    self.scheduler.observe(pool, Observation { run, start: self.functions[number].start }, self.now);
                }
                (number, self.scheduler.release(pool, held, self.now))
            }
            Event::Tick(number) if self.functions[number].next_tick != Some(self.now) => return,
            Event::Tick(number) => {
                self.functions[number].next_tick = None;
                (number, self.scheduler.run_actor(&self.functions[number].spec.id, self.now))
            }
        };
        self.carry_out(effects);
        let function = &mut self.functions[number];
        if let Some(due) = self.scheduler.next_wake(&function.spec.id, self.now).map(|due| due.max(self.now))
            && function.next_tick.is_none_or(|set| due < set)
        {
            function.next_tick = Some(due);
            self.schedule(due - self.now, Event::Tick(number));
        }
    }

    /// Only starts and runs take time.
    fn carry_out(&mut self, effects: Vec<Effect<Container, Call, ()>>) {
        for effect in effects {
            let more = match effect {
                Effect::HandOver { reply: (number, run), pool, held } => {
                    let has_run = std::mem::replace(&mut self.functions[number].has_run, true);
                    self.counts.calls += 1;
                    self.counts.cold += u64::from(has_run && held.start != StartKind::Warm);
                    self.schedule(run, Event::Finished(pool.handle, held, run));
                    continue;
                }
                Effect::Start { pool, id, spec } => {
                    let number: usize =
                        spec.id.action.name.as_str().parse().expect("a function is named by its number");
                    self.schedule(self.functions[number].start, Event::Started(pool, id, number));
                    continue;
                }
                Effect::Pause { pool, mut idle, .. } => {
                    if self.is_adaptive {
                        idle.held.bytes = self.functions[idle.held.container.0].idle_bytes;
                    }
                    self.scheduler.decide(self.now, |admission| admission.paused(pool, idle))
                }
                Effect::Resume { pool, idle, .. } => {
                    self.scheduler.decide(self.now, |admission| admission.resumed(pool, idle.held))
                }
                Effect::Destroy { held, .. } => {
                    self.scheduler.decide(self.now, |admission| admission.destroyed(held.bytes))
                }
                Effect::Refuse { refusal, .. } => panic!("the node is overloaded: {refusal:?}"),
                _ => continue,
            };
            self.carry_out(more);
        }
    }
}

fn main() {
    println!("| Functions | Memory | Calls | Cold starts, fixed keep-alive | Whisp | Ratio |\n|{}", " --- |".repeat(6));
    for (functions, gigabytes) in NODES {
        let [fixed, whisp] = [false, true].map(|it| replay(functions, ByteSize::mib(gigabytes << 10), 24 * HOUR, it));
        let ratio = whisp.cold as f64 / fixed.cold as f64;
        println!("| {functions} | {gigabytes} GB | {} | {} | {} | {ratio:.3} |", whisp.calls, fixed.cold, whisp.cold);
    }
}

#[test]
fn a_small_node_has_a_tenth_of_the_cold_starts() {
    let [fixed, whisp] = [false, true].map(|is_adaptive| replay(100, ByteSize::mib(2048), 2 * HOUR, is_adaptive));
    assert!(fixed.calls.abs_diff(whisp.calls) < 10 && fixed.calls > 10_000, "{fixed:?} and {whisp:?}");
    assert!(10 * whisp.cold < fixed.cold, "{whisp:?} against {fixed:?}");
}
