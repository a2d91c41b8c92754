//! What the actors add to the pools: placement, minimums, several arbiters, and a warm path without shared locks.

use std::{
    collections::HashSet,
    sync::{atomic::AtomicBool, mpsc},
    thread::ThreadId,
};

use async_trait::async_trait;

use super::*;
use crate::queue::{Entry, LocalState, Offer, Origin, Redirect, Request, Router};

/// Gives a fixed answer, and reports what the actor knew and where it ran.
struct Stub(Option<NodeId>, mpsc::Sender<(LocalState, ThreadId)>);

#[async_trait]
impl Router for Stub {
    fn choose_peer(&self, offer: Offer, local: &LocalState) -> Option<NodeId> {
        (offer == Offer::Arrival).then(|| {
            self.1.send((local.clone(), std::thread::current().id())).expect("the test listens");
            self.0
        })?
    }

    async fn current_terms(&self) -> Option<AdmissionTerms> {
        Some(AdmissionTerms::default())
    }
}

async fn place(pools: &Pools, spec: &PoolSpec, peer: Option<NodeId>) -> (Assignment, LocalState, ThreadId) {
    let (report, seen) = mpsc::channel();
    let entry = Entry::new(Lane::Callers, Origin::Client, Instant::now());
    let router: Option<Arc<dyn Router>> = Some(Arc::new(Stub(peer, report)));
    let call = pools.enqueue(Request { spec: spec.clone(), terms: AdmissionTerms::default(), entry, router });
    let placed = timeout(FOREVER, call.wait(None)).await.expect("an answer");
    let (local, thread) = seen.try_recv().expect("the router was consulted");
    (placed, local, thread)
}

/// Counts its calls, and fails while `fails` is set.
#[derive(Default)]
struct CountingInitializer {
    calls: AtomicUsize,
    fails: AtomicBool,
}

#[async_trait]
impl Initializer for CountingInitializer {
    async fn initialize(&self, _: &mut Lease) -> Result<(), String> {
        let fails = self.fails.load(SeqCst);
        self.calls.fetch_add(1, SeqCst);
        if fails { Err("asked to fail".into()) } else { Ok(()) }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_answers_a_miss_with_a_peer_or_a_lease() {
    let (fake, a) = (Fake::default(), spec("a", 256));
    let pools = start(&fake, limits(1024));
    let (placed, local, _) = place(&pools, &a, Some(NodeId(2))).await;
    assert!(matches!(placed, Assignment::Redirect(Redirect::Peer(NodeId(2)))), "{placed:?}");
    assert_eq!((local.containers, local.forwarded, local.load.memory_free_mb), (0, 0, 1024));
    assert_eq!((fake.counts.created.load(SeqCst), pools.in_use()), (0, 0), "nothing is reserved");
    until_actors_left(&pools).await;

    let (Assignment::Container(lease), ..) = place(&pools, &a, None).await else { panic!("no peer is better") };
    let (_, local, _) = place(&pools, &a, Some(NodeId(2))).await;
    assert_eq!((local.containers, local.load.running, local.load.memory_free_mb), (1, 1, 768));
    assert!(!local.load.has_idle(a.id.hash32()));
    release(lease);
    let (Assignment::Container(lease), local, _) = place(&pools, &a, None).await else { panic!("no peer is better") };
    assert!(local.load.has_idle(a.id.hash32()));
    assert_eq!(lease.start, StartKind::Warm);
    drop(lease);
    shut_down(&pools, &fake).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn actors_are_spread_over_the_arbiters() {
    let fake = Fake::default();
    let pools = start(&fake, limits(1024));
    let mut threads = HashSet::new();
    for name in ["a", "b", "c", "d"] {
        threads.insert(place(&pools, &spec(name, 256), Some(NodeId(2))).await.2);
    }
    assert_eq!(threads.len(), ARBITERS);
    shut_down(&pools, &fake).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_hit_and_the_load_need_no_node_wide_lock() {
    let fake = Fake::default();
    let pools = start(&fake, limits(1024));
    for a in [spec("exclusive", 256), PoolSpec { slots: 2, ..spec("shared", 256) }] {
        release(acquire(&pools, &a).await);
        let admission = pools.inner.admission.lock();
        let (pools, (done, finished)) = (pools.clone(), mpsc::channel());
        std::thread::spawn(move || {
            let leases: Vec<_> = (0..a.slots).map(|_| pools.lease_warm(&a.id).expect("a warm container")).collect();
            let busy = pools.load_of(&a.id);
            leases.into_iter().for_each(Lease::release);
            pools.publish_pool(&a.id, false);
            done.send((busy.running, busy.idle.len(), pools.published_load().has_idle(a.id.hash32())))
        });
        assert_eq!(finished.recv_timeout(FOREVER), Ok((1, 0, true)));
        drop(admission);
    }
    shut_down(&pools, &fake).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_has_the_published_idle_actions_and_the_current_state_of_its_own() {
    let (fake, a, b) = (Fake::default(), spec("a", 256), spec("b", 256));
    let pools = start(&fake, limits(1024));
    release(acquire(&pools, &a).await);
    release(acquire(&pools, &b).await);
    assert!(pools.published_load().idle.is_empty());
    assert_eq!(pools.load(0), pools.published_load());
    let lease = pools.lease_warm(&a.id).expect("a warm container");
    pools.publish_pool(&a.id, false);
    let load = pools.published_load();
    assert_eq!((load.idle, load.running, load.memory_reclaimable_mb), (vec![b.id.hash32()], 1, 256));
    pools.publish_pool(&a.id, true);
    assert!(pools.published_load().has_idle(a.id.hash32()), "its container is about to return");
    drop(lease);
    shut_down(&pools, &fake).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minimum_is_initialized_in_advance_and_restored() {
    let (fake, a, initializer) = (Fake::default(), spec("a", 256), Arc::<CountingInitializer>::default());
    let pools = start(&fake, Limits { pause_grace: None, idle_timeout: Duration::from_millis(5), ..limits(1024) });
    let is_complete = |report: &PoolReport| {
        report.actions.first().is_some_and(|action| action.idle == 2) && pools.warm_count(&a.id) == 2
    };
    pools.set_minimum(&a, 2, initializer.clone());
    until(&pools, "the minimum", |report| initializer.calls.load(SeqCst) == 2 && is_complete(report)).await;
    let lease = acquire(&pools, &a).await;
    assert_eq!((lease.start, lease.initialized), (StartKind::Warm, true));

    initializer.fails.store(true, SeqCst);
    lease.destroy();
    until(&pools, "a failed replacement", |_| initializer.calls.load(SeqCst) >= 3).await;
    initializer.fails.store(false, SeqCst);
    until(&pools, "a retry", is_complete).await;

    pools.set_minimum(&a, 0, initializer.clone());
    until(&pools, "the idle timeout", |report| report.actions.is_empty()).await;
    until_actors_left(&pools).await;
    shut_down(&pools, &fake).await;
}

/// Counts its calls and never finishes.
#[derive(Default)]
struct HangingInitializer(AtomicUsize);

#[async_trait]
impl Initializer for HangingInitializer {
    async fn initialize(&self, _: &mut Lease) -> Result<(), String> {
        self.0.fetch_add(1, SeqCst);
        std::future::pending().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_initializing_minimum_is_evicted_and_replaced_after_the_call() {
    for slots in [1, 2] {
        let (fake, initializer) = (Fake::default(), Arc::<HangingInitializer>::default());
        let pools = start(&fake, limits(256));
        pools.set_minimum(&PoolSpec { slots, ..spec("kept", 256) }, 1, initializer.clone());
        until(&pools, "the initialization", |_| initializer.0.load(SeqCst) == 1).await;
        let lease = acquire(&pools, &spec("other", 256)).await;
        assert_eq!((pools.inner.metrics.evictions.get(), fake.counts.created.load(SeqCst)), (1, 2));
        lease.destroy();
        until(&pools, "the replacement", |_| initializer.0.load(SeqCst) == 2).await;
        assert_eq!((fake.counts.created.load(SeqCst), fake.counts.most_bytes.load(SeqCst)), (3, 256 << 20));
        shut_down(&pools, &fake).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_creation_is_cancelled_and_is_not_a_failure() {
    let (fake, kept) = (Fake::default(), spec("kept", 256));
    fake.switches.hang_in_create.store(true, SeqCst);
    let pools = start(&fake, limits(256));
    let initializer = Arc::<CountingInitializer>::default();
    pools.set_minimum(&kept, 1, initializer.clone());
    until(&pools, "the creation", |_| fake.counts.alive.load(SeqCst) == 1).await;
    fake.switches.hang_in_create.store(false, SeqCst);
    let lease = acquire(&pools, &spec("other", 256)).await;
    assert_eq!((pools.inner.metrics.evictions.get(), pools.inner.metrics.start_failures.get()), (1, 0));
    lease.destroy();
    until(&pools, "the replacement", |_| initializer.calls.load(SeqCst) == 1).await;
    assert_eq!(fake.counts.most_bytes.load(SeqCst), 256 << 20);
    shut_down(&pools, &fake).await;
}

/// Threads hit the warm path of their own actions while larger requests keep closing it, evicting their containers and
/// a minimum. No timer fires for idle containers, so a lost wake-up leaves its waiter waiting.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn warm_hits_that_race_with_admission_lose_no_waiter_and_no_memory() {
    for seed in seeds(2) {
        let fake = Fake::default();
        let pools = start(&fake, Limits { pause_grace: None, ..limits(768) });
        pools.set_minimum(&spec("kept", 128), 1, Arc::<CountingInitializer>::default());
        let (large_callers, warm_hits) = (Arc::new(AtomicUsize::new(2)), Arc::new(AtomicUsize::new(0)));
        let mut callers = JoinSet::new();
        for index in 0..4 {
            // Two threads share the concurrent action.
            let small =
                PoolSpec { slots: if index < 2 { 1 } else { 2 }, ..spec(&format!("small{}", index.min(2)), 128) };
            let (pools, large_callers, warm_hits) = (pools.clone(), large_callers.clone(), warm_hits.clone());
            callers.spawn_blocking(move || {
                while large_callers.load(SeqCst) > 0 {
                    let warm = pools.lease_warm(&small.id).inspect(|_| _ = warm_hits.fetch_add(1, SeqCst));
                    let lease = warm.unwrap_or_else(|| Handle::current().block_on(acquire(&pools, &small)));
                    std::thread::yield_now();
                    release(lease);
                }
            });
        }
        for index in 0..2 {
            let (pools, warm_hits) = (pools.clone(), warm_hits.clone());
            let (mut random, done) = (StdRng::seed_from_u64(2 * seed + index), CountDown(large_callers.clone()));
            callers.spawn(async move {
                let _done = done;
                for _ in 0..100 {
                    // Let the warm path get busy again first.
                    let before = warm_hits.load(SeqCst);
                    until(&pools, "a warm hit", |_| warm_hits.load(SeqCst) > before).await;
                    acquire(&pools, &spec("large", 768)).await.destroy();
                    if random.random_bool(0.3) {
                        let limit = Duration::from_micros(random.random_range(0..500));
                        drop(timeout(limit, request(&pools, spec("cancelled", 512), None)).await);
                    }
                }
            });
        }
        while let Some(caller) = callers.join_next().await {
            caller.expect("no caller failed");
        }
        assert!(fake.counts.most_bytes.load(SeqCst) <= 768 << 20, "memory exceeded its limit");
        assert!(pools.inner.metrics.evictions.get() >= 100, "too few evictions to exercise the race");
        until(&pools, "totals that match the pools", |report| {
            let idle_mb = report.actions.iter().map(|action| action.idle as u64 * action.memory_mb).sum::<u64>();
            let load = pools.load(0);
            (load.running, load.queued, pools.in_use()) == (0, 0, 0)
                && (report.memory_idle, report.memory_used) == (idle_mb << 20, idle_mb << 20)
        })
        .await;
        shut_down(&pools, &fake).await;
    }
}

/// Decrements on drop, so that a failed caller also ends the threads that wait for it.
struct CountDown(Arc<AtomicUsize>);

impl Drop for CountDown {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}
