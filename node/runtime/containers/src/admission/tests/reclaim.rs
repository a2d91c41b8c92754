//! The order in which memory is reclaimed.

use super::{cells::fixed, *};

const PAUSE_GRACE: Duration = Duration::from_secs(10);

fn app(name: &str) -> PoolSpec {
    let mut app = spec(name, 256);
    app.id.workload = Workload::Server;
    app
}

fn shrinking(memory_mb: u64, cells: usize) -> Node {
    Node::with_cells(Limits { creations: 8, ..limits(memory_mb) }, vec![fixed(cells)]).shrinking()
}

impl Node {
    pub(super) fn add_paused(&mut self, spec: &PoolSpec, charge_mb: u64) {
        self.warm_up(&[spec]);
        self.tick(spec, PAUSE_GRACE);
        self.paused_with(charge_mb);
        self.log();
    }

    fn pause_idle(&mut self, cutoff: Instant) -> bool {
        self.decide(|admission| admission.pause_idle(cutoff))
    }
}

#[test]
fn obsolete_containers_go_first_then_prewarmed_ones_and_eviction_comes_last() {
    let (current, replaced) = (spec("current", 250), spec("replaced", 250));
    let mut node = shrinking(756, 1);
    node.cells_created();
    node.warm_up(&[&current, &replaced]);
    node.decide(|admission| admission.set_obsolete(&replaced.id, true));

    node.acquire(&spec("first", 250));
    assert_eq!(node.log(), ["destroy 2", "replaced is gone"]);
    node.acquire(&spec("second", 250));
    assert_eq!(node.log(), ["destroy 0", "try a cell again after 10s as known"]);
    node.acquire(&spec("third", 250));
    assert_eq!(node.log(), ["pause 1"]);
    node.paused_with(10);
    assert_eq!(node.log(), ["evict 1", "current is gone"]);
}

#[test]
fn a_reclaim_pass_during_a_pause_keeps_the_obsolete_mark() {
    let (replaced, mut node) = (spec("replaced", 100), shrinking(1000, 0));
    node.warm_up(&[&replaced]);
    node.tick(&replaced, PAUSE_GRACE);
    node.decide(|admission| admission.set_obsolete(&replaced.id, true));
    node.decide(Admission::remove_obsolete);
    assert_eq!(node.log(), ["pause 0"]);

    node.paused_with(10);
    node.decide(Admission::remove_obsolete);
    assert_eq!(node.log(), ["destroy 0", "replaced is gone"]);
}

#[test]
fn a_pause_on_request_skips_containers_that_were_used_after_the_cutoff() {
    let mut node = shrinking(1000, 0);
    node.warm_up(&[&spec("earlier", 100)]);
    let cutoff = node.now;
    node.now += Duration::from_millis(1);
    node.warm_up(&[&spec("later", 100)]);

    assert!(node.pause_idle(cutoff));
    assert!(node.pause_idle(cutoff), "the first pause is still in progress");
    assert_eq!(node.log(), ["pause 0"]);
    node.paused_with(10);
    assert!(!node.pause_idle(cutoff));
}

#[test]
fn nothing_is_paused_on_request_if_pausing_is_disabled() {
    let mut node = Node::new(Limits { pause_grace: None, ..limits(1000) });
    node.warm_up(&[&spec("idle", 100)]);
    assert!(!node.pause_idle(node.now));
}

#[test]
fn a_container_that_is_used_again_is_not_obsolete() {
    let (pinned, unused, mut node) = (spec("pinned", 100), spec("unused", 100), shrinking(1000, 0));
    node.warm_up(&[&pinned, &unused]);
    node.decide(|admission| admission.set_obsolete(&pinned.id, true));
    node.decide(|admission| admission.set_obsolete(&unused.id, true));
    node.acquire(&pinned);
    node.release(node.waiters);
    node.log();
    node.decide(Admission::remove_obsolete);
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
    node.decide(|admission| admission.booted(ContainerId(0)));
    assert_eq!(node.log(), ["evict 1", "a is gone"]);
}

#[test]
fn an_evicted_stem_cell_returns_only_when_it_leaves_room_for_another_container() {
    let (large, mut node) = (spec("large", 400), shrinking(512, 1));
    node.cells_created();
    assert_eq!(node.scheduler.load(1).memory_reclaimable_mb, 256);
    node.acquire(&large);
    node.end_destructions();
    node.started();
    node.release(1);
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
fn a_waiter_does_not_wait_for_its_own_container() {
    let large = PoolSpec { memory: ByteSize::mib(512), ..app("large") };
    let mut node = shrinking(512, 0);
    node.add_paused(&large, 200);
    node.add_paused(&app("a"), 45);
    node.add_paused(&app("b"), 45);
    node.acquire(&large);
    assert_eq!(node.log(), ["evict 1", "evict 2", "a is gone", "b is gone"]);
}

#[test]
fn a_stopping_container_gets_only_memory_that_is_free() {
    let mut node = shrinking(300, 0);
    node.add_paused(&app("a"), 16);
    assert!(node.scheduler.admission.occupy_for_stop(240 << 20));
    assert!(!node.scheduler.admission.occupy_for_stop(240 << 20));
    node.acquire(&app("b"));
    assert!(node.scheduler.admission.awaits_destruction());
    assert!(!node.scheduler.admission.occupy_for_stop(1 << 20), "a start waits for memory");
}

#[test]
fn eviction_for_disk_space_takes_only_paused_containers_and_the_oldest_first() {
    let mut node = shrinking(1000, 0);
    node.warm_up(&[&app("idle")]);
    node.add_paused(&app("older"), 16);
    node.add_paused(&app("newer"), 16);
    for (count, expected) in [(1, ["evict 1", "older is gone"]), (9, ["evict 2", "newer is gone"])] {
        let evicted = node.decide(|admission| admission.evict_paused(count));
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
    // Of another kind, so that it leaves the prewarmed container alone.
    let replaced = PoolSpec::new(spec("replaced", 256).id, "python:3", ByteSize::mib(256));
    node.warm_up(&[&replaced]);
    node.decide(|admission| admission.set_obsolete(&replaced.id, true));
    for expected in [Some("destroy 3"), Some("destroy 0"), Some("evict 2"), None] {
        let has_destroyed = node.decide(|admission| admission.reclaim(1));
        assert_eq!(has_destroyed, expected.is_some());
        assert_eq!(node.log().first().map(String::as_str), expected);
    }
}
