//! The order in which memory is reclaimed.

use super::{cells::fixed, *};

const PAUSE_GRACE: Duration = Duration::from_secs(10);

fn app(name: &str) -> Need {
    Need { kind: "app/nodejs:20".into(), ..need(name, 256) }
}

fn shrinking(memory_mb: u64, cells: usize) -> Node {
    let mut state = PoolState::new(Limits { creations: 8, ..limits(memory_mb) }, vec![fixed(cells)]);
    state.enable_shrinking();
    Node::new(state)
}

impl Node {
    fn add_paused(&mut self, need: &Need, charge_mb: u64) {
        self.warm_up(&[need]);
        self.tick(need, PAUSE_GRACE);
        self.paused_with(charge_mb);
        self.log();
    }

    fn pause_idle(&mut self, cutoff: Instant) -> bool {
        let (is_pausing, effects) = self.state.pause_idle(cutoff);
        self.did(effects);
        is_pausing
    }

    fn end_delay_interval(&mut self) {
        assert!(self.state.take_delay_timer().is_some());
        assert!(self.state.take_delay_timer().is_none(), "one timer runs at a time");
        let effects = self.state.delay_elapsed();
        self.did(effects);
    }
}

/// A node of 512 MB with ten paused apps. Container 10 serves waiter 11, and waiter 12 needs container 0.
fn with_overlapping_requests() -> Node {
    let mut node = shrinking(512, 0);
    for number in 0..10 {
        node.add_paused(&app(&format!("paused{number}")), 16);
    }
    node.acquire(&app("running"));
    node.started();
    node.log();
    node.acquire(&app("paused0"));
    node
}

#[test]
fn obsolete_containers_go_first_then_prewarmed_ones_and_eviction_comes_last() {
    let (current, replaced) = (need("current", 250), need("replaced", 250));
    let mut node = shrinking(756, 1);
    node.cells_created();
    node.warm_up(&[&current, &replaced]);
    node.state.mark_obsolete(&replaced.key, node.now);

    node.acquire(&need("first", 250));
    assert_eq!(node.log(), ["destroy 2", "replaced is gone"]);
    node.acquire(&need("second", 250));
    assert_eq!(node.log(), ["destroy 0", "try a cell again after 10s as known"]);
    node.acquire(&need("third", 250));
    assert_eq!(node.log(), ["pause 1"]);
    node.paused_with(10);
    assert_eq!(node.log(), ["evict 1", "current is gone"]);
}

#[test]
fn a_container_can_be_marked_as_obsolete_while_it_is_being_paused() {
    let (replaced, mut node) = (need("replaced", 100), shrinking(1000, 0));
    node.warm_up(&[&replaced]);
    node.tick(&replaced, PAUSE_GRACE);
    assert_eq!(node.log(), ["pause 0"]);
    assert_eq!(node.state.unused_since(node.now), []);

    for key in node.state.keys() {
        node.state.mark_obsolete(&key, node.now);
    }
    node.paused_with(10);
    let effects = node.state.remove_obsolete();
    node.did(effects);
    assert_eq!(node.log(), ["destroy 0", "replaced is gone"]);
}

#[test]
fn a_reclaim_pass_during_a_pause_keeps_the_obsolete_mark() {
    let (replaced, mut node) = (need("replaced", 100), shrinking(1000, 0));
    node.warm_up(&[&replaced]);
    node.tick(&replaced, PAUSE_GRACE);
    node.state.mark_obsolete(&replaced.key, node.now);
    let effects = node.state.remove_obsolete();
    node.did(effects);
    assert_eq!(node.log(), ["pause 0"]);

    node.paused_with(10);
    let effects = node.state.remove_obsolete();
    node.did(effects);
    assert_eq!(node.log(), ["destroy 0", "replaced is gone"]);
}

#[test]
fn a_pause_on_request_skips_containers_that_were_used_after_the_cutoff() {
    let mut node = shrinking(1000, 0);
    node.warm_up(&[&need("earlier", 100)]);
    let cutoff = node.now;
    node.now += Duration::from_millis(1);
    node.warm_up(&[&need("later", 100)]);

    assert!(node.pause_idle(cutoff));
    assert!(node.pause_idle(cutoff), "the first pause is still in progress");
    assert_eq!(node.log(), ["pause 0"]);
    node.paused_with(10);
    assert!(!node.pause_idle(cutoff));
}

#[test]
fn nothing_is_paused_on_request_if_pausing_is_disabled() {
    let mut node = Node::new(PoolState::new(Limits { pause_grace: None, ..limits(1000) }, Vec::new()));
    node.warm_up(&[&need("idle", 100)]);
    assert!(!node.pause_idle(node.now));
}

#[test]
fn a_container_that_is_used_again_is_not_obsolete() {
    let (pinned, unused, mut node) = (need("pinned", 100), need("unused", 100), shrinking(1000, 0));
    node.warm_up(&[&pinned, &unused]);
    node.state.mark_obsolete(&pinned.key, node.now);
    node.state.mark_obsolete(&unused.key, node.now);
    node.acquire(&pinned);
    node.give_back(node.waiters);
    node.log();
    let effects = node.state.remove_obsolete();
    node.did(effects);
    assert_eq!(node.log(), ["destroy 1", "unused is gone"]);
}

#[test]
fn a_waiter_takes_the_memory_of_a_stem_cell_that_is_being_created() {
    let mut node = shrinking(512, 1);
    node.add_paused(&app("a"), 16);
    node.acquire(&app("b"));
    assert_eq!(node.log(), [""; 0]);
    node.cells_created();
    node.end_destructions();
    assert_eq!(node.log(), ["destroy 0", "try a cell again after 10s as known", "start 2 for b"]);
}

#[test]
fn a_waiter_does_not_wait_for_a_stem_cell_whose_creation_is_slow() {
    let mut node = shrinking(512, 1);
    node.add_paused(&app("a"), 16);
    node.acquire(&app("b"));
    let effects = node.state.takes_long(ContainerId(0));
    node.did(effects);
    assert_eq!(node.log(), ["evict 1", "a is gone"]);
}

#[test]
fn an_evicted_stem_cell_returns_only_when_it_leaves_room_for_another_container() {
    let (large, mut node) = (need("large", 400), shrinking(512, 1));
    node.cells_created();
    assert_eq!(node.state.load(1).memory_reclaimable_mb, 256);
    node.acquire(&large);
    node.end_destructions();
    node.started();
    node.give_back(1);
    node.tick(&large, PAUSE_GRACE);
    node.log();
    node.paused_with(16);
    node.retry(CellId(0));
    assert_eq!(node.log(), [""; 0]);
    node.tick(&large, Duration::from_secs(600));
    node.end_destructions();
    assert_eq!(node.log(), ["destroy 1", "create cell 2", "large is gone"]);
}

#[test]
fn a_brief_overlap_evicts_no_paused_app() {
    let mut node = with_overlapping_requests();
    node.end_delay_interval();
    node.give_back(11);
    node.paused_with(16);
    assert_eq!(node.log(), ["pause 10", "resume 0"]);
    node.end_delay_interval();
    node.end_delay_interval();
    assert_eq!(node.state.take_delay_timer(), None);
}

#[test]
fn a_shortage_that_lasts_a_second_evicts_paused_apps() {
    let mut node = with_overlapping_requests();
    for _ in 0..10 {
        assert_eq!(node.log(), [""; 0]);
        node.end_delay_interval();
    }
    assert_eq!(node.destroying.len(), 9);
    node.end_destructions();
    assert_eq!(node.log().last().unwrap(), "resume 0");
}

#[test]
fn a_waiter_does_not_wait_for_its_own_container() {
    let large = Need { memory: ByteSize::mib(512), ..app("large") };
    let mut node = shrinking(512, 0);
    node.add_paused(&large, 200);
    node.add_paused(&app("a"), 45);
    node.add_paused(&app("b"), 45);
    node.acquire(&large);
    assert_eq!(node.log(), ["evict 1", "a is gone", "evict 2", "b is gone"]);
}

#[test]
fn a_stopping_container_gets_only_memory_that_is_free() {
    let mut node = shrinking(300, 0);
    node.add_paused(&app("a"), 16);
    assert!(node.state.occupy_for_stop(240 << 20));
    assert!(!node.state.occupy_for_stop(240 << 20));
    node.acquire(&app("b"));
    assert!(node.state.awaits_destruction());
    assert!(!node.state.occupy_for_stop(1 << 20), "a start waits for memory");
}

#[test]
fn eviction_for_disk_space_takes_only_paused_containers_and_the_oldest_first() {
    let mut node = shrinking(1000, 0);
    node.warm_up(&[&app("idle")]);
    node.add_paused(&app("older"), 16);
    node.add_paused(&app("newer"), 16);
    for (count, expected) in [(1, ["evict 1", "older is gone"]), (9, ["evict 2", "newer is gone"])] {
        let (evicted, effects) = node.state.evict_paused(count);
        node.did(effects);
        assert_eq!(evicted, 1);
        assert_eq!(node.log(), expected);
    }
}

#[test]
fn a_build_reclaims_memory_in_the_same_order_and_spares_containers_that_are_not_paused() {
    let mut node = shrinking(1000, 1);
    node.cells_created();
    node.warm_up(&[&app("idle")]);
    node.add_paused(&app("paused"), 16);
    node.add_paused(&app("replaced"), 16);
    node.state.mark_obsolete(&app("replaced").key, node.now);
    for expected in [Some("destroy 3"), Some("destroy 0"), Some("evict 2"), None] {
        let (has_destroyed, effects) = node.state.reclaim(1);
        node.did(effects);
        assert_eq!(has_destroyed, expected.is_some());
        assert_eq!(node.log().first().map(String::as_str), expected);
    }
}
