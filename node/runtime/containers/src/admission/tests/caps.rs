//! How the pools of a function share its cap.

use super::*;

/// A node with `cap` full containers of two slots, and one waiting call. The calls are numbered in the order of their starts.
fn at_cap(cap: u32) -> (Node, PoolSpec) {
    let (mut node, a) = (Node::new(limits(1000)), PoolSpec { slots: 2, ..spec("a", 100) });
    node.terms.max_containers = Some(cap as usize);
    for _ in 0..cap {
        let first = node.acquire(&a);
        node.started();
        node.initialized(first);
        node.acquire(&a);
    }
    node.acquire(&a);
    node.log();
    (node, a)
}

#[test]
fn shared_containers_take_no_calls_until_a_lowered_cap_is_met() {
    let (mut node, a) = at_cap(2);
    node.terms.max_containers = Some(1);
    node.acquire(&a);
    node.release(1);
    assert!(node.log().is_empty());
    node.release(3);
    node.release(2);
    assert_eq!(node.log(), ["5 gets 1 Warm"]);
}

#[test]
fn a_shared_container_yields_to_another_version_after_its_turn() {
    let (mut node, a) = at_cap(1);
    node.acquire(&a);
    node.acquire(&PoolSpec { id: PoolId { revision: Revision(2), ..a.id.clone() }, ..a });
    node.release(1);
    assert_eq!(node.log(), ["3 gets 0 Warm"], "the turn lasts");
    node.now += Duration::from_secs(1);
    node.release(2);
    node.release(3);
    assert_eq!(node.log(), ["start 1 for a"]);
}

#[test]
fn a_turn_ends_early_for_a_namespace_that_the_cap_holds() {
    let (mut node, a) = (Node::new(limits(1000)), spec("a", 100));
    node.terms.max_containers = Some(2);
    for _ in 0..2 {
        node.acquire(&a);
        node.started();
    }
    let namespace = EntityName::new("other").expect("a legal name");
    node.acquire(&PoolSpec { id: PoolId { namespace, ..a.id.clone() }, ..a.clone() });
    node.submit(&a, Entry::new(Lane::Accepted, Origin::Shard, node.now), None);
    node.log();
    node.release(1);
    assert_eq!(node.log(), ["start 2 for a"]);
}

#[test]
fn an_instance_is_withdrawn_only_while_it_is_not_in_use_and_the_cap_follows_each_loan() {
    let (capped, mut node) = (spec("capped", 100), Node::new(limits(200)));
    let withdraw = |node: &mut Node| node.decide(|it| it.withdraw_instance(&capped.id.action, Duration::from_secs(10)));
    node.acquire(&spec("other", 100));
    node.started();
    node.terms.max_containers = Some(2);
    (0..2).for_each(|_| _ = node.acquire(&capped));
    node.started();
    assert_eq!([withdraw(&mut node), withdraw(&mut node)], [true, false], "one runs, and the other lacks memory");

    node.log();
    node.discard(1);
    node.end_destructions();
    assert!(node.starting.is_empty(), "the memory is free, but the instance is lent");
    node.decide(|admission| admission.change_cap(&capped.id.action, 1));
    assert_eq!(node.starting.len(), 1);
}
