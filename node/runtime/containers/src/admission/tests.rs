//! The rules of the pool, one by one.

use std::time::{Duration, Instant};

use protocol::{ByteSize, EntityName, EntityPath, FullyQualifiedName, Revision};

use super::*;
use crate::{
    PoolSpec, StartKind, Workload,
    held::Idle,
    prewarm::CellId,
    queue::{Entry, Lane, Observation, Origin, Request, Router, Ticket},
    spec::AdmissionTerms,
};

mod apps;
mod caps;
/// Stem cells.
mod cells;
mod endings;
mod fairness;
mod minimum;
mod reclaim;
mod recursion;
mod redirects;
mod scaling;
mod shrinking;
mod wait_or_evict;

/// The turn of a container whose start was quick.
const TURN: Duration = Duration::from_millis(250);

type Scheduler = StandaloneScheduler<&'static str, u32, &'static str>;

pub(super) fn spec(action: &str, memory_mb: u64) -> PoolSpec {
    let name = |text: &str| EntityName::new(text).expect("a legal name");
    let action = FullyQualifiedName::new(EntityPath::namespace(name("ns")), name(action));
    let id = PoolId {
        namespace: name("guest"),
        action,
        revision: Revision(1),
        generation: 0,
        environment: 0,
        workload: Workload::Function,
    };
    PoolSpec::new(id, "nodejs:20", ByteSize::mib(memory_mb))
}

fn limits(memory_mb: u64) -> Limits {
    Limits { memory: ByteSize::mib(memory_mb), run_buffer: 4, creations: 2, ..Limits::default() }
}

/// A scheduler whose operations end when the test says so. Waiters are numbered from 1.
struct Node {
    scheduler: Scheduler,
    now: Instant,
    /// Everything that was done, as short texts.
    log: Vec<String>,
    starting: Vec<(PoolHandle, ContainerId, String)>,
    leases: Vec<(u32, PoolHandle, Held<&'static str>)>,
    destroying: Vec<u64>,
    pausing: Vec<(PoolHandle, Idle<&'static str>)>,
    resuming: Vec<(PoolHandle, Idle<&'static str>)>,
    cells: Vec<(CellId, ContainerId, u64)>,
    tickets: HashMap<u32, (PoolId, Ticket)>,
    waiters: u32,
    /// The terms of the next requests.
    terms: AdmissionTerms,
}

impl Node {
    fn new(limits: Limits) -> Self {
        Self::with_cells(limits, Vec::new())
    }

    fn with_cells(limits: Limits, cells: Vec<StemCell>) -> Self {
        Self::with_cores(limits, None, cells)
    }

    fn with_cores(limits: Limits, cores: Option<usize>, cells: Vec<StemCell>) -> Self {
        let now = Instant::now();
        let scheduler = Scheduler::new(Admission::new(limits, cores, cells, now));
        let (log, starting, leases, destroying, pausing, resuming, cells, tickets, terms) = Default::default();
        let mut node = Self {
            scheduler,
            now,
            log,
            starting,
            leases,
            destroying,
            pausing,
            resuming,
            cells,
            tickets,
            waiters: 0,
            terms,
        };
        node.decide(Admission::open);
        node
    }

    fn shrinking(mut self) -> Self {
        self.scheduler.admission.enable_shrinking();
        self
    }

    fn decide<T>(&mut self, event: impl FnOnce(&mut Admission<&'static str, u32, &'static str>) -> T) -> T {
        let mut result = None;
        let effects = self.scheduler.decide(self.now, |admission| result = Some(event(admission)));
        self.did(effects);
        result.expect("the event has run")
    }

    fn did(&mut self, effects: Vec<Effect<&'static str, u32, &'static str>>) {
        for effect in effects {
            match effect {
                Effect::HandOver { reply, pool, held } => {
                    self.log.push(format!("{reply} gets {:?} {:?}", held.id.0, held.start));
                    self.leases.push((reply, pool.handle, held));
                }
                Effect::Redirect { reply, to, .. } => self.log.push(format!("{reply} goes to {to:?}")),
                Effect::Refuse { reply, refusal } => self.log.push(format!("{reply} refused {refusal:?}")),
                Effect::RefreshTerms { .. } | Effect::Wake { .. } => {}
                Effect::Start { pool, id, spec } => {
                    self.log.push(format!("start {} for {}", id.0, spec.id.action.name));
                    self.starting.push((pool, id, spec.id.action.name.to_string()));
                }
                Effect::Pause { pool, idle, .. } => {
                    self.log.push(format!("pause {}", idle.held.id.0));
                    self.pausing.push((pool, idle));
                }
                Effect::Resume { pool, idle, .. } => {
                    self.log.push(format!("resume {}", idle.held.id.0));
                    self.resuming.push((pool, idle));
                }
                Effect::Destroy { held, evicted } => {
                    let why = if evicted { "evict" } else { "destroy" };
                    self.log.push(format!("{why} {}", held.id.0));
                    self.destroying.push(held.bytes);
                }
                Effect::CreateCell { cell, id, config } => {
                    self.log.push(format!("create cell {}", id.0));
                    self.cells.push((cell, id, config.memory.bytes()));
                }
                Effect::RetryCell { after, news, .. } => {
                    self.log
                        .push(format!("try a cell again after {after:?} {}", news.as_deref().unwrap_or("as known")));
                }
                Effect::CellDoesNotFit { config } => self.log.push(format!("no room for a cell of {}", config.kind)),
                Effect::PoolEmptied { spec } => self.log.push(format!("{} is gone", spec.id.action.name)),
            }
        }
    }

    /// What has happened since the last call.
    fn log(&mut self) -> Vec<String> {
        std::mem::take(&mut self.log)
    }

    fn acquire(&mut self, spec: &PoolSpec) -> u32 {
        self.submit(spec, Entry::new(Lane::Callers, Origin::Local, self.now), None)
    }

    fn submit(&mut self, spec: &PoolSpec, entry: Entry, router: Option<Arc<dyn Router>>) -> u32 {
        self.waiters += 1;
        let request = Request { spec: spec.clone(), terms: self.terms, entry, router };
        let (ticket, effects) = self.scheduler.submit(request, self.waiters, self.now);
        self.tickets.extend(ticket.map(|ticket| (self.waiters, (spec.id.clone(), ticket))));
        self.did(effects);
        self.waiters
    }

    fn cancel(&mut self, waiter: u32) {
        let (id, ticket) = &self.tickets[&waiter];
        let effects = self.scheduler.cancel(id, *ticket, self.now);
        self.did(effects);
    }

    fn take_warm(&mut self, spec: &PoolSpec) -> Option<(PoolHandle, Held<&'static str>)> {
        self.scheduler.take_warm(&spec.id, self.now)
    }

    /// Ends the first start.
    fn started(&mut self) {
        let (pool, id, _) = self.starting.remove(0);
        self.decide(|admission| {
            admission.started(pool, id, "container");
            admission.booted(id);
        });
    }

    fn take_lease(&mut self, waiter: u32) -> (PoolHandle, Held<&'static str>) {
        let at = self.leases.iter().position(|lease| lease.0 == waiter).expect("it has a lease");
        let (_, pool, held) = self.leases.remove(at);
        (pool, held)
    }

    fn release(&mut self, waiter: u32) {
        self.now += Duration::from_millis(1);
        let (pool, held) = self.take_lease(waiter);
        self.release_held(pool, held);
    }

    fn release_held(&mut self, pool: PoolHandle, held: Held<&'static str>) {
        let effects = self.scheduler.release(pool, held, self.now);
        self.did(effects);
    }

    /// Releases the container after a run and a start of so many milliseconds.
    fn release_after(&mut self, waiter: u32, run: u64, start: u64) {
        let (_, pool, _) = self.leases.iter().find(|lease| lease.0 == waiter).expect("it has a lease");
        let [run, start] = [run, start].map(Duration::from_millis);
        self.scheduler.observe(*pool, Observation { run, start }, self.now);
        self.release(waiter);
    }

    /// Ends the first pause with this charge.
    fn paused_with(&mut self, memory_mb: u64) {
        let (pool, mut idle) = self.pausing.remove(0);
        idle.held.bytes = memory_mb << 20;
        self.decide(|admission| admission.paused(pool, idle));
    }

    /// Its `/init` succeeds.
    fn initialized(&mut self, waiter: u32) {
        let (_, pool, held) = self.leases.iter().find(|lease| lease.0 == waiter).expect("it has a lease");
        let (pool, held) = (*pool, Held { ..*held });
        self.decide(|admission| admission.opened(pool, held));
    }

    fn discard(&mut self, waiter: u32) {
        let (pool, held) = self.take_lease(waiter);
        self.decide(|admission| admission.discard(pool, held));
    }

    fn end_destructions(&mut self) {
        for bytes in std::mem::take(&mut self.destroying) {
            self.decide(|admission| admission.destroyed(bytes));
        }
    }

    /// One warm idle container of each, the first the least recently used.
    fn warm_up(&mut self, specs: &[&PoolSpec]) {
        for spec in specs {
            self.acquire(spec);
            self.started();
            self.release(self.waiters);
        }
        self.log();
    }

    /// Runs the actor of `spec`, whether or not its timer is due.
    fn tick(&mut self, spec: &PoolSpec, after: Duration) {
        self.now += after;
        let effects = self.scheduler.run_actor(&spec.id, self.now);
        self.did(effects);
    }

    /// Runs the actors whose timers are due `after` this time.
    fn wait(&mut self, after: Duration) {
        self.now += after;
        let effects = self.scheduler.fire_timers(self.now);
        self.did(effects);
    }

    fn next_wake(&self, spec: &PoolSpec) -> Option<Instant> {
        self.scheduler.next_wake(&spec.id, self.now)
    }
}

#[test]
fn the_hottest_idle_container_is_taken_first() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(1000));
    node.acquire(&a);
    node.acquire(&a);
    node.started();
    node.started();
    assert_eq!(node.log(), ["start 0 for a", "start 1 for a", "1 gets 0 Cold", "2 gets 1 Cold"]);
    node.release(2);
    node.release(1);
    let (pool, held) = node.take_warm(&a).expect("a warm one");
    assert_eq!((held.id, held.start), (ContainerId(0), StartKind::Warm));
    let effects = node.scheduler.release(pool, held, node.now);
    assert!(effects.is_empty(), "nothing else happens on the warm path");
    assert!(node.take_warm(&spec("b", 100)).is_none(), "never of another action");
    let mut other = a.clone();
    other.id.namespace = EntityName::new("other").expect("a legal name");
    assert!(node.take_warm(&other).is_none(), "never across invoking namespaces");
    other = a.clone();
    other.id.revision = Revision(2);
    assert!(node.take_warm(&other).is_none(), "never of another revision");
}

#[test]
fn a_returned_container_goes_to_the_first_waiter_and_its_start_is_called_off() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(1000));
    for _ in 0..4 {
        node.acquire(&a);
    }
    // Two creations at a time: the other two starts are decided but not begun.
    assert_eq!(node.log(), ["start 0 for a", "start 1 for a"]);
    assert_eq!(node.scheduler.admission.memory().committed(), 400 << 20);
    node.started();
    assert_eq!(node.log(), ["1 gets 0 Cold", "start 2 for a"]);
    node.release(1);
    assert_eq!(node.log(), ["2 gets 0 Warm"]);
    assert_eq!(node.scheduler.admission.memory().committed(), 300 << 20, "the fourth start was called off");
    node.started();
    node.started();
    assert_eq!(node.log(), ["3 gets 1 Cold", "4 gets 2 Cold"]);
    assert!(node.starting.is_empty());
}

#[test]
fn a_start_whose_waiter_left_serves_the_next_or_is_kept() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(1000));
    let first = node.acquire(&a);
    node.cancel(first);
    assert_eq!(node.log, ["start 0 for a"], "it has begun and goes on");
    node.acquire(&a);
    assert_eq!(node.log(), ["start 0 for a"], "the second claims it");
    node.started();
    assert_eq!(node.log(), ["2 gets 0 Cold"]);
    let third = node.acquire(&a);
    node.cancel(third);
    node.started();
    node.release(2);
    let kept: Vec<_> = std::iter::from_fn(|| node.take_warm(&a)).map(|(_, held)| held.start).collect();
    assert_eq!(kept, [StartKind::Warm, StartKind::Prewarmed], "the one with its code is taken first");
}

#[test]
fn idle_containers_of_any_action_are_evicted_least_recently_used_first() {
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| spec(name, 100));
    let mut node = Node::new(limits(300));
    node.warm_up(&[&a, &b, &c]);
    let (pool, held) = node.take_warm(&a).expect("a warm one");
    node.now += Duration::from_millis(1);
    node.release_held(pool, held);
    node.acquire(&d);
    assert_eq!(node.log(), ["evict 1", "b is gone"], "b is the coldest now; d begins when it is destroyed");
    assert_eq!(node.scheduler.admission.memory().occupied(), 300 << 20);
    node.end_destructions();
    assert_eq!(node.log(), ["start 3 for d"]);
    node.started();
    assert_eq!(node.log(), ["4 gets 3 Cold"]);
}

#[test]
fn nothing_is_evicted_if_it_would_not_be_enough() {
    let (a, b, big) = (spec("a", 100), spec("b", 100), spec("big", 250));
    let mut node = Node::new(limits(300));
    node.warm_up(&[&a]);
    node.acquire(&b);
    node.started();
    node.log();
    node.acquire(&big);
    assert_eq!(node.log(), [""; 0]);
    assert_eq!(node.scheduler.admission.report().run_buffer, 1);
    node.release(2);
    assert_eq!(node.log(), ["evict 0", "evict 1", "a is gone", "b is gone"]);
    node.end_destructions();
    node.started();
    assert_eq!(node.log(), ["start 2 for big", "3 gets 2 Cold"]);
}

#[test]
fn nobody_overtakes_the_head_of_the_run_buffer() {
    let (a, small, big) = (spec("a", 100), spec("small", 100), spec("big", 300));
    let mut node = Node::new(limits(300));
    node.acquire(&a);
    node.started();
    node.acquire(&a);
    node.started();
    node.acquire(&big);
    node.acquire(&small);
    node.log();
    assert_eq!(
        node.scheduler.admission.report().run_buffer,
        2,
        "100 MB are free, but the small one waits behind the big one"
    );
    node.release(1);
    assert_eq!(node.log(), [""; 0]);
    assert!(node.take_warm(&a).is_none(), "not even on the warm path");
    node.acquire(&a);
    node.now += TURN;
    node.release(2);
    assert_eq!(node.log(), ["evict 0", "evict 1", "a is gone",][..2], "the idle ones make room for the big one");
}

#[test]
fn the_run_buffer_is_bounded() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(100));
    for _ in 0..6 {
        node.acquire(&a);
    }
    assert_eq!(node.log(), ["start 0 for a", "6 refused Full"]);
    assert_eq!(node.scheduler.admission.report().run_buffer, 4);
}

#[test]
fn in_a_long_line_the_newest_are_served_too() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(100));
    node.acquire(&a);
    node.started();
    node.acquire(&a);
    node.acquire(&a);
    node.now += Duration::from_secs(1);
    node.acquire(&a);
    node.acquire(&a);
    node.log();
    let order: Vec<_> = (1..=4)
        .scan(1, |holder, _| {
            node.release(*holder);
            *holder = node.leases.first().expect("somebody has it").0;
            Some(*holder)
        })
        .collect();
    assert_eq!(order, [2, 5, 3, 4]);
}

#[test]
fn what_can_never_fit_is_refused_at_once() {
    let mut node = Node::with_cells(limits(512), vec![cells::fixed(1)]);
    node.acquire(&spec("huge", 513));
    assert_eq!(
        node.log(),
        ["create cell 0", "1 refused TooLarge { needed: ByteSize(537919488), largest: ByteSize(536870912) }"]
    );
    node.acquire(&spec("fits", 256));
    assert_eq!(node.log(), ["start 1 for fits"]);
}

#[test]
fn a_failed_start_fails_one_waiter_and_the_others_go_on() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(1000));
    node.acquire(&a);
    node.acquire(&a);
    let (pool, id, _) = node.starting.remove(0);
    node.decide(|admission| admission.start_failed(pool, id, "no image"));
    node.started();
    assert_eq!(node.log(), ["start 0 for a", "start 1 for a", "1 refused Create(\"no image\")", "2 gets 1 Cold"]);
    assert_eq!(node.scheduler.admission.memory().occupied(), 100 << 20);
}

#[test]
fn a_start_that_takes_long_holds_up_no_others() {
    let mut node = Node::new(limits(1000));
    for name in ["slow", "slower", "quick"] {
        node.acquire(&spec(name, 100));
    }
    assert_eq!(node.log(), ["start 0 for slow", "start 1 for slower"], "two creations at a time");
    let slow = node.starting[0].1;
    node.decide(|admission| admission.booted(slow));
    assert_eq!(node.log(), ["start 2 for quick"]);
    node.decide(|admission| admission.booted(slow));
    node.started();
    assert_eq!(node.log(), ["1 gets 0 Cold"]);
}

#[test]
fn idle_containers_are_paused_then_removed() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(1000));
    node.warm_up(&[&a]);
    assert_eq!(node.next_wake(&a), Some(node.now + Duration::from_secs(10)));
    node.tick(&a, Duration::from_secs(9));
    assert_eq!(node.log(), [""; 0]);
    node.tick(&a, Duration::from_secs(1));
    assert_eq!(node.log(), ["pause 0"]);
    let (pool, idle) = node.pausing.remove(0);
    node.decide(|admission| admission.paused(pool, idle));
    assert!(node.take_warm(&a).is_none(), "a paused one is not for the warm path");
    assert_eq!(node.next_wake(&a), Some(node.now + Duration::from_secs(600)));
    node.tick(&a, Duration::from_secs(599));
    assert_eq!(node.log(), [""; 0]);
    node.tick(&a, Duration::from_secs(1));
    assert_eq!(node.log(), ["destroy 0", "a is gone"]);
    node.end_destructions();
    assert_eq!(node.next_wake(&a), None);
    assert_eq!((node.scheduler.admission.memory().committed(), node.scheduler.admission.memory().occupied()), (0, 0));
}

#[test]
fn without_pausing_idle_containers_are_removed_in_time() {
    let a = spec("a", 100);
    let never = Limits { pause_grace: None, ..limits(1000) };
    let mut node = Node::new(never);
    node.warm_up(&[&a]);
    node.tick(&a, Duration::from_secs(599));
    assert_eq!(node.log(), [""; 0]);
    node.tick(&a, Duration::from_secs(1));
    assert_eq!(node.log(), ["destroy 0", "a is gone"]);
}

/// A node with a paused container of `a`.
fn with_a_paused_one(a: &PoolSpec) -> Node {
    let mut node = Node::new(limits(1000));
    node.warm_up(&[a]);
    node.tick(a, Duration::from_secs(10));
    let (pool, idle) = node.pausing.remove(0);
    node.decide(|admission| admission.paused(pool, idle));
    node.log();
    node
}

#[test]
fn a_paused_container_is_resumed_for_a_waiter() {
    let a = spec("a", 100);
    let mut node = with_a_paused_one(&a);
    node.acquire(&a);
    let (pool, idle) = node.resuming.remove(0);
    node.decide(|admission| admission.resumed(pool, idle.held));
    assert_eq!(node.log(), ["resume 0", "2 gets 0 Warm"]);
}

#[test]
fn a_container_that_cannot_be_resumed_is_replaced() {
    let a = spec("a", 100);
    let mut node = with_a_paused_one(&a);
    node.acquire(&a);
    let (pool, idle) = node.resuming.remove(0);
    node.decide(|admission| admission.resume_failed(pool, Some(idle.held)));
    assert_eq!(node.log(), ["resume 0", "destroy 0", "start 1 for a"]);
    node.started();
    assert_eq!(node.log(), ["2 gets 1 Cold"]);
}

#[test]
fn a_container_lost_while_resuming_frees_its_memory() {
    let a = spec("a", 100);
    let mut node = with_a_paused_one(&a);
    let waiter = node.acquire(&a);
    let (pool, _) = node.resuming.remove(0);
    node.decide(|admission| admission.resume_failed(pool, None));
    node.started();
    assert_eq!(node.log(), ["resume 0", "start 1 for a", "2 gets 1 Cold"]);
    assert_eq!(node.scheduler.admission.memory().occupied(), 100 << 20);
    node.cancel(waiter);
    assert!(node.log().is_empty(), "too late to cancel");
}

#[test]
fn a_container_being_paused_is_claimed_and_resumed() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(1000));
    node.warm_up(&[&a]);
    node.tick(&a, Duration::from_secs(10));
    node.acquire(&a);
    assert_eq!(node.log(), ["pause 0"], "nothing is started");
    let (pool, idle) = node.pausing.remove(0);
    node.decide(|admission| admission.paused(pool, idle));
    assert_eq!(node.log(), ["resume 0"]);
    // And if pausing fails, the waiter gets another.
    let (pool, idle) = node.resuming.remove(0);
    node.decide(|admission| admission.resumed(pool, idle.held));
    node.release(2);
    node.log();
    node.tick(&a, Duration::from_secs(10));
    node.acquire(&a);
    let (pool, idle) = node.pausing.remove(0);
    node.decide(|admission| admission.pause_failed(pool, Some(idle.held)));
    assert_eq!(node.log(), ["pause 0", "destroy 0", "start 1 for a"]);
}

#[test]
fn a_container_nobody_took_goes_to_the_next() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(100));
    node.acquire(&a);
    node.acquire(&a);
    node.started();
    let (_, pool, held) = node.leases.remove(0);
    node.decide(|admission| admission.release(pool, held));
    assert_eq!(node.log(), ["start 0 for a", "1 gets 0 Cold", "2 gets 0 Prewarmed"]);
}

#[test]
fn a_closed_pool_destroys_everything_that_comes_back() {
    let [a, b, c] = ["a", "b", "c"].map(|name| spec(name, 100));
    let mut node = Node::new(limits(400));
    node.warm_up(&[&a, &b]);
    node.tick(&b, Duration::from_secs(10));
    let leased = node.take_warm(&a).expect("a warm one");
    node.acquire(&c);
    node.scheduler.admission.drain();
    node.acquire(&c);
    assert_eq!(node.log(), ["pause 1", "start 2 for c", "4 refused ShuttingDown"]);
    node.decide(Admission::close);
    assert_eq!(node.log(), ["3 refused ShuttingDown"]);
    node.started();
    let (pool, idle) = node.pausing.remove(0);
    node.decide(|admission| admission.paused(pool, idle));
    node.release_held(leased.0, leased.1);
    assert_eq!(node.log(), ["destroy 2", "c is gone", "destroy 1", "b is gone", "destroy 0", "a is gone"]);
    node.end_destructions();
    assert_eq!((node.scheduler.admission.memory().committed(), node.scheduler.admission.memory().occupied()), (0, 0));
}

#[test]
fn discarded_containers_free_their_memory_when_destroyed() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(100));
    node.acquire(&a);
    node.acquire(&a);
    node.started();
    let (_, pool, held) = node.leases.remove(0);
    node.decide(|admission| admission.discard(pool, held));
    assert_eq!(node.log(), ["start 0 for a", "1 gets 0 Cold", "destroy 0"]);
    node.end_destructions();
    assert_eq!(node.log(), ["start 1 for a"]);
}

#[test]
fn as_many_as_an_action_allows_share_a_container_once_it_is_initialized() {
    let a = PoolSpec { slots: 3, ..spec("a", 100) };
    let mut node = Node::new(limits(1000));
    for _ in 0..4 {
        node.acquire(&a);
    }
    assert_eq!(node.log(), ["start 0 for a", "start 1 for a"], "three fit into the first");
    node.started();
    assert_eq!(node.log(), ["1 gets 0 Cold"]);
    node.initialized(1);
    assert_eq!(node.log(), ["2 gets 0 Warm", "3 gets 0 Warm"]);
    assert_eq!(
        node.scheduler.admission.memory().committed(),
        200 << 20,
        "memory is the containers', not the activations'"
    );
    node.release(2);
    assert_eq!(node.log(), ["4 gets 0 Warm"], "room for the next is room of the first who waits");
    node.started();
    assert!(node.log().is_empty(), "the second is idle: nobody needs it any more");
    let report = node.scheduler.admission.report();
    assert_eq!((report.actions[0].busy, report.actions[0].idle, node.scheduler.admission.in_use().0), (1, 1, 3));
    assert_eq!(report.memory_idle, 100 << 20);

    // The fullest first, so that others become idle.
    assert!(node.take_warm(&a).is_some_and(|(_, held)| held.id == ContainerId(1)));
    node.release(1);
    assert!(node.take_warm(&a).is_some_and(|(_, held)| held.id == ContainerId(0)));
    assert!(node.take_warm(&a).is_none(), "the one is full, the other without its code");
}

#[test]
fn an_initialization_that_fails_sends_who_waited_for_it_elsewhere() {
    let a = PoolSpec { slots: 2, ..spec("a", 100) };
    let mut node = Node::new(limits(1000));
    node.acquire(&a);
    node.started();
    node.acquire(&a);
    assert_eq!(node.log(), ["start 0 for a", "1 gets 0 Cold"], "the second waits for the first one's");
    node.discard(1);
    assert_eq!(node.log(), ["destroy 0", "start 1 for a"]);
    node.started();
    assert_eq!(node.log(), ["2 gets 1 Cold"]);
}

#[test]
fn a_container_that_one_found_unfit_takes_nobody_and_ends_with_its_last() {
    let a = PoolSpec { slots: 3, ..spec("a", 100) };
    let mut node = Node::new(limits(200));
    for _ in 0..3 {
        node.acquire(&a);
    }
    node.started();
    node.initialized(1);
    node.log();
    node.discard(2);
    assert!(node.log().is_empty(), "two are still in it");
    assert!(node.take_warm(&a).is_none());
    node.acquire(&a);
    node.started();
    assert_eq!(node.log(), ["start 1 for a", "4 gets 1 Cold"]);
    node.release(1);
    assert!(node.log().is_empty());
    node.release(3);
    assert_eq!(node.log(), ["destroy 0"], "though the last found nothing wrong with it");
}

#[test]
fn a_creation_that_fails_fails_one_and_lets_the_others_try_again() {
    let a = PoolSpec { slots: 3, ..spec("a", 100) };
    let mut node = Node::new(limits(100));
    for _ in 0..3 {
        node.acquire(&a);
    }
    let (pool, id, _) = node.starting.remove(0);
    node.decide(|admission| admission.start_failed(pool, id, "broken"));
    assert_eq!(node.log(), ["start 0 for a", "1 refused Create(\"broken\")", "start 1 for a"]);
    node.started();
    node.initialized(2);
    assert_eq!(node.log(), ["2 gets 1 Cold", "3 gets 1 Warm"]);
}
