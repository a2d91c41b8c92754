//! Pools that are obsolete or always on.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

impl Node {
    fn set_obsolete(&mut self, need: &Need) {
        let effects = self.state.set_obsolete(&need.key, true);
        self.did(effects);
    }
}

#[test]
fn an_obsolete_pool_serves_its_waiters_and_keeps_no_unused_container() {
    let (app, mut node) = (need("app", 100), Node::new(state(1000)));
    for _ in 0..4 {
        node.acquire(&app);
        node.started();
    }
    node.give_back(1);
    node.give_back(2);
    node.tick(&app, MINUTE);
    node.paused_with(100);
    node.give_back(3);
    node.log();

    node.set_obsolete(&app);
    assert_eq!(node.log(), ["destroy 2", "destroy 0"]);
    node.paused_with(100);
    assert_eq!(node.log(), ["destroy 1"]);
    node.acquire(&app);
    node.give_back(4);
    assert_eq!(node.log(), ["start 4 for app", "5 gets 3 Warm"]);
    node.give_back(5);
    node.started();
    assert_eq!(node.log(), ["destroy 3", "destroy 4", "app is gone"]);
}

#[test]
fn a_start_takes_the_memory_of_an_obsolete_container_instead_of_evicting() {
    let (current, replaced, mut node) = (need("current", 100), need("replaced", 100), Node::new(state(200)));
    node.warm_up(&[&current, &replaced]);
    node.set_obsolete(&replaced);
    assert!(!node.state.awaits_destruction());
    node.acquire(&need("new", 100));
    assert!(node.state.awaits_destruction());
    node.end_destructions();
    assert!(!node.state.awaits_destruction());
    assert_eq!(node.log(), ["destroy 1", "replaced is gone", "start 2 for new"]);
}

#[test]
fn a_container_that_is_always_on_is_removed_or_evicted_but_never_paused() {
    let (app, mut node) = (need("app", 100), Node::new(state(100)));
    node.state.enable_shrinking();
    let start = |node: &mut Node| {
        node.warm_up(&[&app]);
        assert!(node.state.set_always_on(&app.key).is_empty());
    };
    start(&mut node);
    node.tick(&app, 9 * MINUTE);
    assert!(node.log().is_empty());
    node.tick(&app, MINUTE);
    assert_eq!(node.log(), ["destroy 0", "app is gone"]);
    node.end_destructions();

    start(&mut node);
    node.acquire(&need("other", 100));
    assert_eq!(node.log(), ["evict 1", "app is gone"]);
}
