//! A recursion that has filled the node is refused, and one that can still finish is not.

use protocol::call::Parentage;

use super::*;
use crate::queue::ParentLink;

/// A node whose actions may call others, and the parentage of each waiter.
struct Family {
    node: Node,
    parentages: HashMap<u32, Parentage>,
    /// These apply to the next calls.
    slots: usize,
    router: Option<Arc<dyn Router>>,
}

impl Family {
    fn new(memory_mb: u64, cap: Option<usize>) -> Self {
        let mut node = Node::new(Limits { run_buffer: 100, ..limits(memory_mb) });
        node.terms = AdmissionTerms { may_call: true, max_containers: cap, ..AdmissionTerms::default() };
        Self { node, parentages: HashMap::new(), slots: 1, router: None }
    }

    /// Calls `action` from the activation of the waiter `parent`, and lets a review pass.
    fn call(&mut self, parent: Option<u32>, action: &str) -> u32 {
        let (called, node) = (PoolSpec { slots: self.slots, ..spec(action, 256) }, &mut self.node);
        let lease = node.leases.iter().find(|lease| Some(lease.0) == parent);
        let parentage =
            lease.and_then(|(_, pool, held)| node.scheduler.admission.pool(*pool).lock().called_action(held.id));
        let parentage = parentage.unwrap_or_default();
        let entry = Entry::new(Lane::Callers, Origin::Client, node.now);
        let waiter = node.submit(
            &called,
            Entry { depth: parentage.depth, parent: ParentLink::new(&parentage, &called.id.action), ..entry },
            self.router.clone(),
        );
        self.parentages.insert(waiter, parentage);
        self.review();
        waiter
    }

    fn review(&mut self) {
        let node = &mut self.node;
        node.end_destructions();
        while !node.starting.is_empty() {
            node.started();
        }
        for (waiter, pool, held) in &node.leases {
            if let Some(parentage) = self.parentages.remove(waiter).filter(|parentage| parentage.depth > 0) {
                node.scheduler.admission.pool(*pool).lock().child_began(held.id, node.now, parentage);
            }
        }
        node.now += Duration::from_millis(100);
        let now = node.now;
        node.decide(|admission| admission.review(Vec::new(), now));
    }

    /// Each call makes the next. Returns the last.
    fn chain(&mut self, actions: &[&str]) -> u32 {
        actions.iter().fold(None, |parent, action| Some(self.call(parent, action))).unwrap()
    }

    fn refusals(&mut self) -> Vec<String> {
        self.node.log().into_iter().filter(|line| line.contains("refused")).collect()
    }
}

#[test]
fn the_deepest_call_of_a_recursion_is_refused_when_it_lacks_memory_or_an_instance() {
    let cases: [(u64, Option<usize>, &[&str]); 5] = [
        (1024, None, &["a"; 5]),
        (1024, None, &["a", "b", "a", "b", "a"]),
        (1024, Some(2), &["a"; 3]),
        (8192, None, &["a"; 33]),
        (768, None, &["a", "a", "a", "helper"]),
    ];
    for (memory_mb, cap, actions) in cases {
        let mut family = Family::new(memory_mb, cap);
        let last = family.chain(actions);
        assert_eq!(family.refusals(), [format!("{last} refused Recursion")], "{actions:?} on {memory_mb} MB");
    }
}

#[test]
fn a_deadlock_without_a_recursion_is_only_reported() {
    let mut family = Family::new(512, None);
    family.chain(&["a", "b", "c"]);
    (0..30).for_each(|_| family.review());
    assert_eq!(family.refusals(), [""; 0]);
}

#[test]
fn a_recursive_call_waits_for_a_parent_that_waits_for_something_else() {
    let mut family = Family::new(1024, None);
    let sleeper = family.call(None, "other");
    let child = family.call(Some(sleeper), "leaf");
    family.node.release(child);
    let last = family.chain(&["a"; 4]);
    (0..30).for_each(|_| family.review());
    assert_eq!(family.refusals(), [""; 0]);

    family.node.release(sleeper);
    family.review();
    assert!(family.node.leases.iter().any(|lease| lease.0 == last));
}

#[test]
fn only_blocking_calls_in_a_row_count_as_waiting() {
    let mut family = Family::new(8192, None);
    let last = family.chain(&["a", "b", "a"]);
    let (_, pool, Held { id, .. }) = *family.node.leases.iter().find(|lease| lease.0 == last).unwrap();
    let mut next = family.node.scheduler.admission.pool(pool).lock().called_action(id).unwrap();
    assert_eq!((next.depth, next.waiting, next.waiting_actions.len()), (3, 3, 2));
    next.detach();
    assert!(!ParentLink::new(&next, &spec("a", 256).id.action).unwrap().is_recursive);
}

#[test]
fn a_chain_of_non_blocking_calls_does_not_stay_ahead_of_other_work() {
    let depths = [8, 9].map(|depth| {
        let mut parentage = Parentage { depth, ..Parentage::default() };
        parentage.detach();
        parentage.depth
    });
    assert_eq!(depths, [8, 0]);
}

#[test]
fn the_fan_out_of_one_call_in_a_shared_container_is_not_taken_for_a_deadlock() {
    let mut family = Family::new(1024, Some(1));
    family.slots = 2;
    let [sleeper, parent] = [(); 2].map(|()| family.call(None, "shared"));
    family.node.initialized(sleeper);
    (0..2).for_each(|_| _ = family.call(Some(parent), "shared"));
    (0..30).for_each(|_| family.review());
    assert_eq!((family.node.leases.len(), family.refusals()), (2, Vec::new()));
}

#[test]
fn a_call_that_a_peer_could_take_is_refused_only_after_two_seconds() {
    struct BusyPeer;

    #[async_trait::async_trait]
    impl Router for BusyPeer {
        fn choose_peer(&self, _: crate::queue::Offer, _: &crate::queue::LocalState) -> Option<protocol::NodeId> {
            None
        }

        fn has_peer(&self) -> bool {
            true
        }

        async fn current_terms(&self) -> Option<AdmissionTerms> {
            None
        }
    }

    let mut family = Family::new(256, None);
    family.router = Some(Arc::new(BusyPeer));
    family.chain(&["a", "a"]);
    let reviews = (1..50).find(|_| {
        family.review();
        !family.refusals().is_empty()
    });
    assert_eq!(reviews, Some(19));
}
