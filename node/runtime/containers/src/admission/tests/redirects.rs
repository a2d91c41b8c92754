//! Work that leaves its queue without a container.

use async_trait::async_trait;
use protocol::{ActivationId, NodeId};

use super::*;
use crate::queue::{LocalState, Offer};

/// A cluster with one peer, which takes only new calls, and only if it is `Some`.
struct Peer(Option<NodeId>);

#[async_trait]
impl Router for Peer {
    fn choose_peer(&self, offer: Offer, _: &LocalState) -> Option<NodeId> {
        self.0.filter(|_| offer == Offer::Arrival)
    }

    fn has_peer(&self) -> bool {
        true
    }

    async fn current_terms(&self) -> Option<AdmissionTerms> {
        unreachable!("the tests set the terms")
    }
}

#[test]
fn an_outdated_pool_has_its_work_rechecked_unless_that_must_run_here() {
    let (a, mut node) = (spec("a", 100), Node::new(limits(100)));
    node.acquire(&a);
    node.started();
    for (lane, origin) in [(Lane::Accepted, Origin::Shard), (Lane::Callers, Origin::Client)] {
        node.submit(&a, Entry::new(lane, origin, node.now), Some(Arc::new(Peer(None))));
    }
    node.acquire(&a);
    node.log();
    node.now += Duration::from_secs(1);
    let effects = node.scheduler.fire_timers(node.now);
    let [Effect::RefreshTerms { pool, .. }] = &effects[..] else { panic!("{effects:?}") };
    assert!(pool.lock().set_terms(None, node.now), "the actor must run");
    node.tick(&a, Duration::ZERO);
    node.release(1);
    assert_eq!(node.log(), ["3 goes to Recheck", "2 goes to Recheck", "4 gets 0 Warm"]);
}

/// The router of work that names its version.
struct Pinned;

#[async_trait]
impl Router for Pinned {
    fn choose_peer(&self, _: Offer, _: &LocalState) -> Option<NodeId> {
        None
    }

    fn is_pinned(&self) -> bool {
        true
    }

    async fn current_terms(&self) -> Option<AdmissionTerms> {
        unreachable!("the tests set the terms")
    }
}

#[test]
fn pinned_work_hides_no_update_from_the_other_work_of_its_pool() {
    let (a, mut node) = (spec("a", 100), Node::new(limits(100)));
    node.acquire(&spec("other", 100));
    let entry = Entry::new(Lane::Accepted, Origin::Shard, node.now);
    node.submit(&a, entry, Some(Arc::new(Peer(None))));
    node.now += Duration::from_millis(900);
    node.submit(&a, entry, Some(Arc::new(Pinned)));
    node.log();
    node.now += Duration::from_millis(400);
    let effects = node.scheduler.fire_timers(node.now);
    let [Effect::RefreshTerms { pool, router }] = &effects[..] else { panic!("{effects:?}") };
    assert!(!router.is_pinned());
    pool.lock().set_terms(None, node.now);
    node.submit(&a, entry, Some(Arc::new(Pinned)));
    assert_eq!(node.log(), ["2 goes to Recheck", "3 goes to Recheck"]);
}

#[test]
fn work_that_is_too_large_leaves_its_queue_when_no_peer_can_take_it_any_more() {
    let (large, mut node) = (spec("large", 200), Node::new(limits(100)));
    node.terms.must_leave = true;
    for _ in 0..2 {
        node.submit(&large, Entry::new(Lane::Accepted, Origin::Shard, node.now), Some(Arc::new(Peer(None))));
    }
    assert_eq!(node.log(), ["1 goes to Recheck"]);
    node.terms.must_leave = false;
    node.scheduler.pool(&large.id).expect("it has an entry").set_terms(Some(node.terms), node.now);
    node.tick(&large, Duration::ZERO);
    node.acquire(&spec("small", 100));
    assert_eq!(node.log(), ["2 goes to Recheck", "start 0 for small"]);
}

#[test]
fn a_pool_without_containers_returns_the_item_of_a_map_later_with_each_owner() {
    for (attempt, delay_ms) in [(0, 1000), (2, 1000), (3, 2000), (9, 8000)] {
        let (a, mut node) = (spec("a", 100), Node::new(limits(100)));
        node.acquire(&spec("other", 100));
        node.log();
        let entry = Entry::new(Lane::Map(ActivationId::from_bytes([1; 16])), Origin::Shard, node.now);
        node.submit(&a, Entry { attempt, ..entry }, Some(Arc::new(Peer(None))));
        let returned_ms = (1..20_000).find(|_| {
            node.wait(Duration::from_millis(1));
            !node.log.is_empty()
        });
        assert_eq!(node.log(), ["2 goes to Shard"]);
        assert!(returned_ms.is_some_and(|ms| (delay_ms..=delay_ms * 5 / 4).contains(&ms)), "{returned_ms:?}");
    }
}

#[test]
fn a_new_call_that_an_idle_container_has_taken_is_not_forwarded() {
    let (a, mut node) = (spec("a", 100), Node::new(limits(100)));
    node.warm_up(&[&a]);
    // Both arrive before the actor's turn.
    for (waiter, lane, origin) in [(2, Lane::Accepted, Origin::Shard), (3, Lane::Callers, Origin::Client)] {
        let (entry, terms) = (Entry::new(lane, origin, node.now), AdmissionTerms::default());
        let request = Request { spec: a.clone(), terms, entry, router: Some(Arc::new(Peer(Some(NodeId(2))))) };
        assert!(node.scheduler.queue_or_new(&a.id).push::<()>(request, waiter, node.now).is_ok());
    }
    node.tick(&a, Duration::ZERO);
    assert_eq!(node.log(), ["3 gets 0 Warm"]);
}
