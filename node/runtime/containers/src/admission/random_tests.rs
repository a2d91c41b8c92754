//! Random histories against a second, naive account of where every container and every waiter is.
//!
//! After each event: no memory limit is exceeded and the books agree to the byte; every container is in one place, and no
//! more activations are in one than its action allows, nor any in one that is not initialized or was found unfit but those
//! that were there before; every waiter is answered at most once; whoever waits really has to. At the end everybody is served and all memory is free.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use proptest::prelude::*;
use protocol::{ActivationId, ByteSize, EntityName};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{tests::spec, *};
use crate::{
    PoolSpec, StartKind,
    held::Idle,
    manifest::Reactive,
    prewarm::CellId,
    queue::{Claim, Container, Entry, Lane, Observation, Origin, Request, Sharing, Ticket},
    spec::{AdmissionTerms, WaitCause},
};

/// A container in this model is its number, a waiter is its own.
type Scheduler = StandaloneScheduler<u64, u64, &'static str>;

#[derive(Debug, Clone)]
struct Setup {
    seed: u64,
    steps: usize,
    memory_mb: u64,
    /// Memory of each action's containers, and how many activations may be in one.
    actions: Vec<(u64, usize)>,
    /// The actions are dealt out to this many invoking namespaces.
    namespaces: usize,
    run_buffer: usize,
    creations: usize,
    cells: usize,
    /// Their number follows the cold starts.
    reactive: bool,
    pauses: bool,
    /// Pauses lower the charge, and leases report their timings.
    adapts: bool,
    /// Half of the work is stored in shards, in several lanes.
    stores: bool,
}

fn setups() -> impl Strategy<Value = Setup> {
    let memory = prop::sample::select(vec![64u64, 128, 256, 512]);
    let actions = prop::collection::vec((memory, prop::sample::select(vec![1usize, 1, 2, 3, 8])), 1..6);
    (any::<u64>(), 512u64..2048, actions, 1usize..4, 1usize..30, 1usize..6, 0usize..3, any::<[bool; 4]>()).prop_map(
        |(seed, memory_mb, actions, namespaces, run_buffer, creations, cells, [reactive, pauses, adapts, stores])| {
            Setup {
                seed,
                steps: 400,
                memory_mb,
                actions,
                namespaces,
                run_buffer,
                creations,
                cells,
                reactive,
                pauses,
                adapts,
                stores,
            }
        },
    )
}

/// The world around the scheduler: what it was told to do and has not reported yet.
struct World {
    scheduler: Scheduler,
    random: StdRng,
    now: Instant,
    specs: Vec<PoolSpec>,
    creations: usize,
    creating: Vec<(PoolHandle, ContainerId, u64)>,
    cells: Vec<(CellId, ContainerId, u64)>,
    initializing: Vec<Initialization<u64, u64>>,
    leases: Vec<(PoolHandle, Held<u64>)>,
    /// Activations that may be in a container, of those that are leased.
    slots: BTreeMap<u64, usize>,
    /// Containers that have their code, and those that a user found unfit.
    initialized: BTreeSet<u64>,
    unfit: BTreeSet<u64>,
    pausing: Vec<(PoolHandle, Idle<u64>)>,
    resuming: Vec<(PoolHandle, Idle<u64>)>,
    /// Number and bytes.
    destroying: Vec<(u64, u64)>,
    /// Waiters not answered yet, and their action's index.
    waiting: BTreeMap<u64, usize>,
    tickets: BTreeMap<u64, Ticket>,
    next_waiter: u64,
    /// Containers created so far and not destroyed, and their bytes.
    alive: BTreeMap<u64, u64>,
    served: usize,
    /// Leases of containers that others used, too.
    shared: usize,
    evicted: usize,
    adapts: bool,
    stores: bool,
    /// Resumes that restored a lowered limit.
    regrown: usize,
}

impl World {
    fn new(setup: &Setup) -> Self {
        let specs = setup.actions.iter().enumerate().map(|(index, (memory_mb, slots))| {
            let mut spec = PoolSpec { slots: *slots, ..spec(&format!("a{index}"), *memory_mb) };
            spec.id.namespace = EntityName::new(&format!("guest{}", index % setup.namespaces)).expect("a legal name");
            spec
        });
        let ttl = Duration::from_secs(20);
        let reactive =
            setup.reactive.then_some(Reactive { min_count: 0, max_count: 3, ttl, threshold: 2, increment: 1 });
        let cell = StemCell { kind: "nodejs:20".into(), memory: ByteSize::mib(128), count: setup.cells, reactive };
        let limits = Limits {
            memory: ByteSize::mib(setup.memory_mb),
            run_buffer: setup.run_buffer,
            creations: setup.creations,
            pause_grace: setup.pauses.then_some(Duration::from_secs(10)),
            idle_timeout: Duration::from_secs(60),
        };
        let now = Instant::now();
        let mut world = Self {
            scheduler: Scheduler::new(Admission::new(limits, None, vec![cell], now)),
            random: StdRng::seed_from_u64(setup.seed),
            now,
            specs: specs.collect(),
            creations: setup.creations,
            creating: Vec::new(),
            cells: Vec::new(),
            initializing: Vec::new(),
            leases: Vec::new(),
            slots: BTreeMap::new(),
            initialized: BTreeSet::new(),
            unfit: BTreeSet::new(),
            pausing: Vec::new(),
            resuming: Vec::new(),
            destroying: Vec::new(),
            waiting: BTreeMap::new(),
            next_waiter: 0,
            alive: BTreeMap::new(),
            served: 0,
            shared: 0,
            evicted: 0,
            adapts: setup.adapts,
            stores: setup.stores,
            tickets: BTreeMap::new(),
            regrown: 0,
        };
        if setup.adapts {
            world.scheduler.admission.enable_shrinking();
        }
        world.decide(Admission::open);
        world
    }

    fn decide(&mut self, event: impl FnOnce(&mut Admission<u64, u64, &'static str>)) {
        let effects = self.scheduler.decide(self.now, event);
        self.did(effects);
    }

    fn did(&mut self, effects: Vec<Effect<u64, u64, &'static str>>) {
        for effect in effects {
            match effect {
                Effect::HandOver { reply, pool, held } => {
                    let index = self.waiting.remove(&reply).expect("a waiter is answered once");
                    assert_eq!(held.bytes, self.specs[index].memory.bytes());
                    assert_eq!(self.alive.get(&held.container), Some(&held.bytes), "a living container is handed over");
                    self.lease(index, pool.handle, held);
                }
                Effect::Refuse { reply, .. } => {
                    self.waiting.remove(&reply).expect("a waiter is answered once");
                }
                Effect::Start { pool, id, spec } => self.creating.push((pool, id, spec.memory.bytes())),
                Effect::CreateCell { cell, id, config } => self.cells.push((cell, id, config.memory.bytes())),
                Effect::Pause { pool, idle, .. } => self.pausing.push((pool, idle)),
                Effect::Resume { pool, spec, idle } => {
                    assert_eq!(idle.held.bytes, spec.memory.bytes(), "it runs with its full limit");
                    self.regrown +=
                        usize::from(self.alive.insert(idle.held.container, idle.held.bytes) < Some(idle.held.bytes));
                    self.resuming.push((pool, idle));
                }
                Effect::Destroy { held, evicted } => {
                    self.evicted += usize::from(evicted);
                    let bytes = self.alive.remove(&held.container).expect("a container is destroyed once");
                    self.destroying.push((held.container, bytes));
                }
                Effect::RetryCell { .. }
                | Effect::CellDoesNotFit { .. }
                | Effect::Wake { .. }
                | Effect::PoolEmptied { .. } => {}
                Effect::Redirect { .. } | Effect::RefreshTerms { .. } => panic!("no work has a router"),
            }
        }
    }

    /// Index of a random element.
    fn pick<T>(random: &mut StdRng, of: &[T]) -> Option<usize> {
        (!of.is_empty()).then(|| random.random_range(0..of.len()))
    }

    fn acquire(&mut self) {
        let index = self.random.random_range(0..self.specs.len());
        let spec = self.specs[index].clone();
        let map = |id| Lane::Map(ActivationId::from_bytes([id; 16]));
        let (lane, origin) = if self.stores && self.random.random_bool(0.5) {
            ([Lane::Recovered, Lane::Accepted, map(1), map(2)][self.random.random_range(0..4)], Origin::Shard)
        } else {
            (Lane::Callers, Origin::Local)
        };
        if self.random.random_bool(0.7)
            && let Some((pool, held)) = self.scheduler.take_warm(&spec.id, self.now)
        {
            return self.lease(index, pool, held);
        }
        let waiter = self.next_waiter;
        self.next_waiter += 1;
        self.waiting.insert(waiter, index);
        let entry = Entry::new(lane, origin, self.now);
        let request = Request { spec, terms: AdmissionTerms::default(), entry, router: None };
        let (ticket, effects) = self.scheduler.submit(request, waiter, self.now);
        self.tickets.extend(ticket.map(|ticket| (waiter, ticket)));
        self.did(effects);
    }

    fn lease(&mut self, index: usize, pool: PoolHandle, held: Held<u64>) {
        let slots = self.specs[index].slots;
        let container = held.container;
        let others = self.leases.iter().filter(|(_, other)| other.container == container).count();
        assert!(others < slots, "{others} are in it and {slots} may be");
        assert!(others == 0 || self.initialized.contains(&container), "it is being initialized for another");
        assert!(!self.unfit.contains(&container), "it takes nobody any more");
        assert_eq!(held.start == StartKind::Warm, self.initialized.contains(&container), "{held:?}");
        self.shared += usize::from(others > 0);
        self.served += 1;
        self.slots.insert(container, slots);
        self.leases.push((pool, held));
    }

    /// A lease's `/init` succeeds.
    fn initialize(&mut self) {
        let new = |(_, held): &(PoolHandle, Held<u64>)| !self.initialized.contains(&held.container);
        if let Some(at) = self.leases.iter().position(new) {
            self.initialize_at(at);
        }
    }

    fn initialize_at(&mut self, at: usize) {
        let (pool, held) = &self.leases[at];
        let (pool, container) = (*pool, held.container);
        if self.initialized.insert(container) && self.slots[&container] > 1 {
            let held = Held { id: held.id, bytes: held.bytes, start: held.start, container };
            self.decide(|admission| admission.opened(pool, held));
        }
    }

    fn cancel(&mut self) {
        let waiters: Vec<_> = self.waiting.iter().map(|(waiter, index)| (*waiter, *index)).collect();
        let Some((waiter, index)) = waiters.choose(&mut self.random).copied() else { return };
        let effects = self.scheduler.cancel(&self.specs[index].id, self.tickets[&waiter], self.now);
        self.waiting.remove(&waiter);
        self.did(effects);
    }

    fn end_lease(&mut self, well: bool) {
        let Some(at) = Self::pick(&mut self.random, &self.leases) else { return };
        let held = &self.leases[at].1;
        let used = held.start != StartKind::Warm && self.initialized.contains(&held.container);
        let unused = !used && self.random.random_bool(0.1);
        if well && !unused {
            self.initialize_at(at);
        }
        let (pool, held) = self.leases.swap_remove(at);
        if self.adapts && well && !unused {
            let run = Duration::from_millis(if held.bytes > 128 << 20 { 200 } else { 2 });
            self.scheduler.observe(pool, Observation { run, start: Duration::from_millis(600) }, self.now);
        }
        match (well, unused) {
            (true, true) => self.decide(|admission| admission.release(pool, held)),
            (true, false) => {
                let effects = self.scheduler.release(pool, held, self.now);
                self.did(effects);
            }
            (false, _) => {
                self.unfit.insert(held.container);
                self.decide(|admission| admission.discard(pool, held));
            }
        }
    }

    fn end_creation(&mut self, well: bool) {
        if let Some(at) = Self::pick(&mut self.random, &self.creating) {
            let (pool, id, bytes) = self.creating.swap_remove(at);
            if well {
                self.alive.insert(id.0, bytes);
                self.decide(|admission| admission.started(pool, id, id.0));
                self.decide(|admission| admission.booted(id));
            } else {
                self.decide(|admission| admission.start_failed(pool, id, "failed"));
            }
        }
        if let Some(at) = Self::pick(&mut self.random, &self.initializing) {
            let Initialization { pool, held, .. } = self.initializing.swap_remove(at);
            if well {
                self.initialized.insert(held.container);
                self.decide(|admission| admission.warmed_up(pool.handle, held));
            } else {
                self.decide(|admission| admission.warm_up_failed(pool.handle, held));
            }
        }
        if let Some(at) = Self::pick(&mut self.random, &self.cells) {
            let (cell, id, bytes) = self.cells.swap_remove(at);
            if well {
                self.alive.insert(id.0, bytes);
                self.decide(|admission| admission.cell_created(cell, id, bytes, id.0));
            } else {
                self.decide(|admission| admission.cell_failed(cell, id, "failed".to_owned()));
                self.decide(|admission| admission.retry_cell(cell));
            }
        }
    }

    fn end_pause_or_resume(&mut self, well: bool) {
        if let Some(at) = Self::pick(&mut self.random, &self.pausing) {
            let (pool, mut idle) = self.pausing.swap_remove(at);
            if well && self.adapts && self.random.random_bool(0.9) {
                idle.held.bytes = self.random.random_range(1..40) << 20;
                self.alive.insert(idle.held.container, idle.held.bytes);
            }
            if well {
                self.decide(|admission| admission.paused(pool, idle));
            } else {
                let held = self.unless_lost(idle.held);
                self.decide(|admission| admission.pause_failed(pool, held));
            }
        }
        if let Some(at) = Self::pick(&mut self.random, &self.resuming) {
            let (pool, idle) = self.resuming.swap_remove(at);
            if well {
                self.decide(|admission| admission.resumed(pool, idle.held));
            } else {
                let held = self.unless_lost(idle.held);
                self.decide(|admission| admission.resume_failed(pool, held));
            }
        }
    }

    /// A failed operation may also lose its container.
    fn unless_lost(&mut self, held: Held<u64>) -> Option<Held<u64>> {
        if self.random.random_bool(0.3) {
            self.alive.remove(&held.container);
            return None;
        }
        Some(held)
    }

    fn end_destruction(&mut self) {
        if let Some(at) = Self::pick(&mut self.random, &self.destroying) {
            let (_, bytes) = self.destroying.swap_remove(at);
            self.decide(|admission| admission.destroyed(bytes));
        }
    }

    /// An actor may also run before its timer is due.
    fn tick(&mut self) {
        for spec in self.specs.clone() {
            let effects = self.scheduler.run_actor(&spec.id, self.now);
            self.did(effects);
        }
    }

    /// What an actor does for its minimum: changes it, grows to it, and takes a container to initialize.
    fn keep_warm(&mut self) {
        let spec = self.specs.choose(&mut self.random).expect("there is an action").clone();
        let queue = self.scheduler.queue_or_new(&spec.id);
        let pool = queue.pool_or_new(spec.clone(), self.now).reference();
        pool.lock().minimum = self.random.random_range(0..3);
        self.decide(|admission| admission.visit(&pool));
        let (is_awaited, creating) = (!self.scheduler.admission.requests.is_empty(), self.creating.len());
        self.decide(|admission| admission.grow(&spec.id));
        assert!(!is_awaited || self.creating.len() == creating, "a minimum overtook a waiter");
        self.initializing.extend(self.scheduler.admission.begin_initialization(&spec.id));
    }

    fn adjust(&mut self) {
        self.decide(Admission::adjust_cells);
        self.decide(|admission| admission.retry_cell(CellId(0)));
    }

    fn reclaim(&mut self) {
        let id = self.specs.choose(&mut self.random).expect("there is an action").id.clone();
        let is_obsolete = self.random.random_bool(0.5);
        self.decide(|admission| admission.set_obsolete(&id, is_obsolete));
        match self.random.random_range(0..4) {
            0 => self.decide(|admission| _ = admission.remove_obsolete()),
            1 => self.decide(|admission| _ = admission.evict_paused(1)),
            2 => self.decide(|admission| {
                _ = admission.restart(|other| other.action == id.action && other.workload == crate::Workload::Function)
            }),
            _ => {}
        }
    }

    fn step(&mut self) {
        self.now += Duration::from_millis(self.random.random_range(0..500));
        match self.random.random_range(0..100) {
            0..32 => self.acquire(),
            32..33 => self.reclaim(),
            33..35 => self.keep_warm(),
            35..39 => self.cancel(),
            39..42 => self.initialize(),
            42..65 => self.end_lease(true),
            65..69 => self.end_lease(false),
            69..80 => self.end_creation(true),
            80..82 => self.end_creation(false),
            82..89 => self.end_destruction(),
            89..94 => self.end_pause_or_resume(true),
            94..95 => self.end_pause_or_resume(false),
            95..97 => self.tick(),
            97..98 => self.adjust(),
            _ => self.now += Duration::from_secs(self.random.random_range(1..30)),
        }
        self.check();
    }

    /// Compares the scheduler's books with the world's.
    fn check(&mut self) {
        let (now, effects) = (self.now, self.scheduler.fire_timers(self.now));
        self.did(effects);
        self.decide(|admission| admission.review(Vec::new(), now));
        let Admission { pools, requests, node, .. } = &self.scheduler.admission;
        let memory = &node.memory;
        let (limit, committed, occupied) = (memory.limit(), memory.committed(), memory.occupied());
        let evictable = memory.evictable();
        let being_created: u64 = self.creating.iter().map(|entry| entry.2).sum::<u64>()
            + self.cells.iter().map(|entry| entry.2).sum::<u64>();
        let living: u64 = self.alive.values().sum();
        let dying: u64 = self.destroying.iter().map(|entry| entry.1).sum();
        assert!(occupied <= limit && committed <= limit, "{committed} or {occupied} of {limit}");
        assert_eq!(occupied, being_created + living + dying, "what really exists");
        assert!(self.creating.len() + self.cells.len() <= self.creations, "creations are bounded");

        let mut places = BTreeSet::new();
        let (mut queued_bytes, mut idle_bytes, mut evicted_bytes) = (0, 0, 0);
        let (mut running, mut entries, mut stored, mut waiters, mut requesting) = (0, 0, 0, 0, 0);
        for pool in pools.values() {
            let pool = pool.lock();
            self.check_pool(&pool);
            running += pool.containers.busy();
            entries += pool.lanes.len();
            stored += pool.lanes.count(Origin::Shard);
            waiters += pool.waiters();
            requesting += usize::from(pool.is_requesting());
            for container in pool.containers.iter() {
                match container {
                    Container::Admitted => queued_bytes += pool.bytes(),
                    Container::WarmUp(_) if container.is_warm_up(Claim::Unclaimed) => idle_bytes += pool.bytes(),
                    Container::WarmUp(warm_up) if warm_up.cancel.is_cancelled() => evicted_bytes += pool.bytes(),
                    Container::Idle(idle) | Container::Paused { idle, .. } => {
                        idle_bytes += idle.held.bytes;
                        assert!(places.insert(idle.held.container), "one place");
                        assert!(!self.unfit.contains(&idle.held.container), "what is unfit is destroyed");
                    }
                    Container::ResumeAdmitted(idle) => {
                        queued_bytes += pool.bytes() - idle.held.bytes;
                        assert!(places.insert(idle.held.container), "one place");
                    }
                    _ => {}
                }
            }
        }
        assert_eq!(node.pausing_bytes, self.pausing.iter().map(|(_, idle)| idle.held.bytes).sum::<u64>());
        assert_eq!(committed + evicted_bytes, being_created + living + queued_bytes, "what is meant to live");
        assert_eq!(evictable, idle_bytes);
        assert_eq!(entries, self.waiting.len(), "nobody is forgotten");
        assert_eq!(self.scheduler.admission.in_use(), (self.leases.len(), waiters), "the counters are exact");
        assert_eq!(node.counters.total(Total::Unrequested), entries - waiters, "each entry counts once");
        assert!(stored > 0 || waiters == entries);
        let load = self.scheduler.load(1);
        assert_eq!((load.running as usize, u64::from(load.memory_free_mb)), (running, (limit - occupied) >> 20));
        let is_unrestricted = memory.gate().is_open() && node.counters.window() == HoldTime::Indefinite;
        assert_eq!(is_unrestricted, requests.is_empty(), "only backfilling overtakes a waiter");
        assert_eq!(requests.len(), requesting, "each request has one place");
        let leased: BTreeSet<u64> = self.leases.iter().map(|(_, held)| held.container).collect();
        assert_eq!(leased.len(), running);
        let elsewhere = leased.into_iter().chain(self.pausing.iter().map(|(_, idle)| idle.held.container));
        let elsewhere = elsewhere.chain(self.resuming.iter().map(|(_, idle)| idle.held.container));
        for container in elsewhere.chain(self.initializing.iter().map(|entry| entry.held.container)) {
            assert!(places.insert(container), "one place");
        }
        let in_cells: usize = node.cells.counts().map(|(_, _, ready, _)| ready).sum();
        assert_eq!(places.len() + in_cells, self.alive.len(), "no container is lost");

        // Nobody waits in vain: the head needs more than there is, even if all that is idle were evicted, or it
        // waits for a container in use to spare the others.
        let first_in_turn =
            requests.advance(&mut None).and_then(|queue| pools.values().find(|it| it.queue.id == queue.id));
        if let Some(head) = node.blocked.overtaken.first().map(|(_, handle)| &pools[handle]).or(first_in_turn) {
            let pool = head.lock();
            let needs_no_memory = |container: &Container<u64>| match container {
                Container::Paused { idle, .. } => idle.held.bytes == pool.bytes(),
                Container::Idle(_) | Container::Pausing { is_claimed: false } => true,
                _ => container.is_warm_up(Claim::Unclaimed),
            };
            assert_eq!((pool.containers.count(needs_no_memory), pool.shared_slots(Sharing::Open)), (0, 0));
            let awaits_pause = node.can_shrink && !self.pausing.is_empty();
            let needed = committed - evictable - node.cells.ready_bytes() + pool.bytes();
            let is_deferred = pool.defers_since.is_some() && committed > evictable;
            assert!(awaits_pause || !self.cells.is_empty() || needed > limit || is_deferred);
        }
        if let Some(handle) = node.starts.front() {
            let is_limited = self.creating.len() + self.cells.len() == self.creations || !node.resumes.is_empty();
            assert!(is_limited || !memory.has_room(pools[&handle].lock().bytes()), "a start does not wait in vain");
        }
    }

    fn check_pool(&self, pool: &Pool<u64, u64>) {
        let is_covered = |rank| pool.eviction_bound.is_some_and(|bound| bound <= rank);
        assert!(pool.lowest_rank().is_none_or(is_covered), "eviction finds every idle container in order");
        assert!(pool.next_to_pause().is_none_or(|oldest| pool.pause_bound.is_some_and(|bound| bound <= oldest)));

        let is_requesting = pool.is_requesting();
        assert_eq!(pool.cause(), is_requesting.then_some(WaitCause::Memory), "admission has answered each request");
        assert!(pool.lanes.is_empty() || is_requesting || pool.committed() > 0, "work has a container to wait for");
        assert!(!pool.has_excess(), "only waiting work keeps a start or protects a warm-up");
        let has_room = pool.has_idle() || pool.shared_slots(Sharing::Open) > 0;
        assert!(pool.lanes.is_empty() || is_requesting || !has_room, "what is free goes to work that has a permit");

        for leased in pool.containers.leased() {
            let container = leased.id.0;
            let users = self.leases.iter().filter(|(_, held)| held.container == container).count();
            assert_eq!((users, users > 0), (leased.users, true), "who is in it");
            if let Some((_, sharing)) = leased.shared {
                let is_unfit = self.unfit.contains(&container) || pool.retired.contains(leased.id);
                assert_eq!(sharing == Sharing::Condemned, is_unfit);
                assert!(
                    sharing == Sharing::Condemned
                        || (sharing == Sharing::Open) == self.initialized.contains(&container)
                );
            }
        }
    }

    /// Ends everything that is under way, well, until nobody waits.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            if self.waiting.is_empty() && self.leases.is_empty() && self.creating.is_empty() {
                return;
            }
            self.end_creation(true);
            self.end_destruction();
            self.end_pause_or_resume(true);
            self.end_lease(true);
            self.now += Duration::from_secs(1);
            self.adjust();
            self.check();
        }
        panic!("{} still wait, report {:?}", self.waiting.len(), self.scheduler.admission.report());
    }

    fn close(&mut self) {
        self.decide(Admission::close);
        assert!(self.waiting.is_empty(), "all are refused");
        for _ in 0..10_000 {
            let under_way = self.scheduler.admission.node.resumes.len()
                + self.creating.len()
                + self.cells.len()
                + self.pausing.len()
                + self.resuming.len();
            if under_way + self.initializing.len() + self.leases.len() + self.destroying.len() == 0 {
                break;
            }
            self.end_creation(true);
            self.end_destruction();
            self.end_pause_or_resume(true);
            self.end_lease(true);
        }
        assert_eq!(
            (self.scheduler.admission.memory().committed(), self.scheduler.admission.memory().occupied()),
            (0, 0)
        );
        assert!(self.alive.is_empty());
        assert!(self.scheduler.admission.pools.is_empty(), "nothing is left of any action");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn the_books_agree_whatever_happens(setup in setups()) {
        let mut world = World::new(&setup);
        for _ in 0..setup.steps {
            world.step();
        }
        world.settle();
        world.close();
    }

    #[test]
    fn a_pool_closes_in_the_middle_of_anything(setup in setups(), steps in 0usize..200) {
        let mut world = World::new(&setup);
        for _ in 0..steps {
            world.step();
        }
        world.close();
    }
}

/// The random histories must reach the corners, or the properties say little.
#[test]
fn histories_reach_evictions_queues_and_service() {
    let actions = vec![(128, 1), (256, 3), (256, 1), (512, 2)];
    let setup = Setup {
        seed: 7,
        steps: 5000,
        memory_mb: 1024,
        actions,
        namespaces: 1,
        run_buffer: 20,
        creations: 3,
        cells: 1,
        reactive: true,
        pauses: true,
        adapts: false,
        stores: false,
    };
    let mut world = World::new(&setup);
    let mut queued = 0;
    for _ in 0..setup.steps {
        world.step();
        queued += usize::from(!world.scheduler.admission.requests.is_empty());
    }
    assert!(world.served > 300, "{} served", world.served);
    assert!(world.shared > 50, "{} came to others", world.shared);
    assert!(world.evicted > 50, "{} evicted", world.evicted);
    assert!(queued > 500, "{queued} steps with a queue");

    let mut world = World::new(&Setup { adapts: true, ..setup });
    let mut deferred = 0;
    for _ in 0..setup.steps {
        world.step();
        deferred += world
            .scheduler
            .admission
            .collect(|pool| (pool.unserved() > 0 && !pool.is_requesting()).then_some(()))
            .len();
    }
    assert!(world.regrown > 10 && deferred > 10, "{} limits restored, {deferred} deferrals", world.regrown);
}

/// With leases that end well, and no timings that would allow overtaking.
#[test]
fn an_action_that_waits_is_passed_at_most_once_by_each_other() {
    for seed in 0..200 {
        let actions = vec![(128, 1), (256, 2), (512, 3)];
        let setup = Setup {
            seed,
            steps: 300,
            memory_mb: 700,
            actions,
            namespaces: 1,
            run_buffer: 50,
            creations: 4,
            cells: 0,
            reactive: false,
            pauses: false,
            adapts: false,
            stores: false,
        };
        let mut world = World::new(&setup);
        // For each action that waits: its last admission, and the actions that have been admitted since.
        let mut waits: BTreeMap<PoolHandle, (Option<Instant>, Vec<PoolHandle>)> = BTreeMap::new();
        for _ in 0..setup.steps {
            match world.random.random_range(0..5) {
                0 => world.acquire(),
                1 => world.end_lease(true),
                4 => world.initialize(),
                2 => world.end_creation(true),
                _ => world.end_destruction(),
            }
            world.check();
            let (admission, now) = (&world.scheduler.admission, world.now);
            let held = admission.collect(|pool| pool.cause().map(|_| (pool.handle, pool.last_admission)));
            waits.retain(|handle, (last, _)| held.contains(&(*handle, *last)));
            // A call may join a shared container that an earlier call has obtained.
            for admitted in admission
                .collect(|pool| (pool.spec.slots == 1 && pool.last_admission == Some(now)).then_some(pool.handle))
            {
                for (waiting, (_, passed_by)) in &mut waits {
                    assert!(!passed_by.contains(&admitted), "seed {seed}: {admitted:?} passed {waiting:?} twice");
                    passed_by.push(admitted);
                }
            }
            for (handle, last) in held {
                waits.entry(handle).or_insert((last, Vec::new()));
            }
            world.now += Duration::from_millis(1);
        }
        world.settle();
    }
}
