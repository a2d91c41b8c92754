//! The released items, used as their callers do.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use prometheus_client::registry::Registry;
use protocol::{ByteSize, EntityName, FullyQualifiedName, NodeId, Revision};
use tokio::{runtime::Handle, sync::oneshot};

use super::{
    action_actor::{Acquire, Actors, Initializer},
    pool_state::{Effect, Limits, PoolState, Refusal, WaiterId},
};
use crate::{
    Lease, Need, PoolConfig, PoolKey, Pools, StartKind,
    backend::simulated::SimulatedBackend,
    metrics::PoolMetrics,
    placement::{LocalState, Placed, Placement},
};

fn need(action: &str) -> Need {
    let key = PoolKey {
        namespace: EntityName::new("guest").expect("a legal name"),
        action: FullyQualifiedName::parse(&format!("guest/{action}")).expect("a legal name"),
        revision: Revision(1),
        environment: 0,
    };
    Need { key, kind: "nodejs:20".into(), image: None, memory: ByteSize::mib(256), slots: 1 }
}

/// Takes apart the only effect of an event.
macro_rules! expect {
    ($effects:expr, $effect:pat) => {
        let effects = <[_; 1]>::try_from($effects).expect("one effect");
        let [$effect] = effects else { panic!("{effects:?}") };
    };
}

#[test]
fn a_pool_state_takes_a_container_from_its_start_to_the_shutdown() {
    let (a, now) = (need("a"), Instant::now());
    let mut state = PoolState::<(), u64, ()>::new(Limits { memory: a.memory, ..Limits::default() }, Vec::new());
    expect!(state.acquire(a.clone(), WaiterId(1), 1, now), Effect::Start { action, id, need });
    assert_eq!(need.key, a.key);
    expect!(state.started(action, id, (), now), Effect::HandOver { reply: 1, held, .. });

    for waiter in [2, 3] {
        assert!(state.acquire(a.clone(), WaiterId(waiter), waiter, now).is_empty());
    }
    assert!(state.lacks_memory(&a.key) && state.cancel(&a.key, WaiterId(2)).is_empty());
    assert_eq!(state.in_use(), (1, 1));
    expect!(state.give_back(action, held, now), Effect::HandOver { reply: 3, held, .. });
    assert!(state.give_back(action, held, now).is_empty());
    let (_, held) = state.take_warm(&a.key).expect("a warm container");
    assert!(state.hand_back(action, held, now).is_empty());

    let due = state.next_tick(&a.key, now).expect("it will be paused");
    expect!(state.tick(&a.key, due), Effect::Pause { idle, .. });
    assert!(state.acquire(a.clone(), WaiterId(4), 4, due).is_empty());
    expect!(state.close(), Effect::Refuse { reply: 4, refusal: Refusal::ShuttingDown });
    let effects = state.paused(action, idle, due);
    assert!(matches!(effects[..], [Effect::Destroy { evicted: false, .. }, Effect::ActionGone { .. }]), "{effects:?}");
    assert!(state.destroyed(a.memory.bytes()).is_empty() && !state.knows(&a.key));
    assert_eq!(state.memory().occupied(), 0);
}

struct Always(Option<NodeId>);

impl Placement for Always {
    fn better_peer(&self, _: LocalState) -> Option<NodeId> {
        self.0
    }
}

struct NoCode;

#[async_trait]
impl Initializer for NoCode {
    async fn initialize(&self, _: &mut Lease) -> Result<(), String> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pools_lease_and_keep_containers_by_their_need() {
    const PATIENCE: Duration = Duration::from_secs(60);
    let (a, backend, deadline) = (need("a"), SimulatedBackend::default(), Instant::now() + PATIENCE);
    let limits = Limits { memory: ByteSize::mib(1024), ..Limits::default() };
    let config =
        PoolConfig { node: NodeId(1), limits, stem_cells: Vec::new(), prewarm_interval: PATIENCE, env: Vec::new() };
    let metrics = PoolMetrics::register(&mut Registry::default());
    let pools = Pools::start(config, Arc::new(backend.clone()), Handle::current(), metrics).expect("a thread");
    let place = |peer| pools.place(a.clone(), Some(deadline), Some(Box::new(Always(peer))));

    assert!(matches!(place(Some(NodeId(2))).await, Ok(Placed::Forward(NodeId(2)))));
    let Ok(Placed::Here(lease)) = place(None).await else { panic!("no peer is better") };
    lease.give_back();
    assert!(pools.take_warm(&a.key).is_none(), "a container without its code is destroyed");
    pools.acquire(a.clone(), Some(deadline)).await.expect("a container").hand_back();
    let mut lease = pools.acquire(a.clone(), Some(deadline)).await.expect("a container");
    assert_eq!((lease.start, backend.created()), (StartKind::Prewarmed, 2), "an unused one is kept");
    lease.set_initialized();
    lease.give_back();
    pools.take_warm(&a.key).expect("a warm container").give_back();

    let (actors, (reply, answer)) = (Actors::start(1).expect("a thread"), oneshot::channel());
    actors.acquire(&pools, Acquire { need: a.clone(), waiter: WaiterId(0), reply }).expect("it is sent");
    assert_eq!(answer.await.expect("an answer").expect("a container").start, StartKind::Warm);
    actors.stop();

    let kept = need("kept");
    pools.keep_warm(&kept, 2, Arc::new(NoCode)).expect("it never fails");
    while pools.warm_containers(&kept.key) < 2 {
        assert!(Instant::now() < deadline, "{:#?}", pools.report());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!((pools.shutdown(PATIENCE).await, backend.alive()), (0, 0));
}
