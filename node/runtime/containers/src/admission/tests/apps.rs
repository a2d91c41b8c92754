//! Pools that are obsolete or always on.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

impl Node {
    fn set_obsolete(&mut self, spec: &PoolSpec) {
        self.decide(|admission| admission.set_obsolete(&spec.id, true));
    }
}

#[test]
fn an_obsolete_pool_serves_its_waiters_and_keeps_no_unused_container() {
    let (mut app, mut node) = (spec("app", 100), Node::new(limits(1000)));
    app.id.workload = Workload::Server;
    for _ in 0..4 {
        node.acquire(&app);
        node.started();
    }
    node.release(1);
    node.release(2);
    node.tick(&app, MINUTE);
    node.paused_with(100);
    node.release(3);
    node.log();

    node.set_obsolete(&app);
    assert_eq!(node.log(), ["destroy 2", "destroy 0"]);
    node.paused_with(100);
    assert_eq!(node.log(), ["destroy 1"]);
    node.acquire(&app);
    node.release(4);
    assert_eq!(node.log(), ["start 4 for app", "5 gets 3 Warm"]);
    node.release(5);
    node.started();
    assert_eq!(node.log(), ["destroy 3", "destroy 4", "app is gone"]);
}

#[test]
fn a_start_takes_the_memory_of_an_obsolete_container_instead_of_evicting() {
    let (current, replaced, mut node) = (spec("current", 100), spec("replaced", 100), Node::new(limits(200)));
    node.warm_up(&[&current, &replaced]);
    node.set_obsolete(&replaced);
    assert!(!node.scheduler.admission.awaits_destruction());
    node.acquire(&spec("new", 100));
    assert!(node.scheduler.admission.awaits_destruction());
    node.end_destructions();
    assert!(!node.scheduler.admission.awaits_destruction());
    assert_eq!(node.log(), ["destroy 1", "replaced is gone", "start 2 for new"]);
}

#[test]
fn a_container_that_is_always_on_is_removed_or_evicted_but_never_paused() {
    let (app, mut node) = (spec("app", 100), Node::new(limits(100)));
    node.scheduler.admission.enable_shrinking();
    let start = |node: &mut Node| {
        node.warm_up(&[&app]);
        node.decide(|admission| admission.set_always_on(&app.id));
        assert!(node.log().is_empty());
    };
    start(&mut node);
    node.tick(&app, 9 * MINUTE);
    assert!(node.log().is_empty());
    node.tick(&app, MINUTE);
    assert_eq!(node.log(), ["destroy 0", "app is gone"]);
    node.end_destructions();

    start(&mut node);
    node.acquire(&spec("other", 100));
    assert_eq!(node.log(), ["evict 1", "app is gone"]);
}
