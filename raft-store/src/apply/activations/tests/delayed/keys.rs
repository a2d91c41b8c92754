//! The keys of delayed calls.

use protocol::idempotency::KeyDigest;

use super::*;
use crate::key_spaces::DAYS;

const KEY: KeyDigest = KeyDigest(7);

fn replace_within(if_lost: Activation, key: KeyDigest, limit: DelayedSize) -> ShardOp {
    let call = Box::new(AcceptDelayed { work: vec![1, 2], if_lost, limit });
    ShardOp::Delay(Arc::new(DelayOp::Replace { call, key }))
}

fn replace(id: ActivationId) -> ShardOp {
    replace_within(record(id), KEY, NO_LIMIT)
}

fn holder(shard: &Shard) -> Option<ActivationId> {
    let query = DelayedQuery { namespace: namespace(), selection: DelayedSelection::Key(KEY), skip: 0, limit: 1 };
    page(&shard.state, &query).unwrap().calls.pop().map(|(id, _)| id)
}

#[test]
fn forty_calls_with_one_key_leave_one_and_no_trace_of_a_failure() {
    let mut shard = raised();
    let calls = Vec::from_iter((0..40).map(|n| id_at(NOW + 5000 + n, n)));
    calls.iter().for_each(|id| assert_eq!(shard.run(&replace(*id)), ShardReply::Accepted));
    assert_eq!((waiting(&shard).0, waiting(&shard).1.count), (vec![calls[39]], 1));
    assert_eq!(shard.run(&replace(calls[0])), ShardReply::Duplicate, "a repeated proposal");
    assert_eq!((holder(&shard), shard.record(calls[0])), (Some(calls[39]), None));
    assert_eq!(wake(&mut shard, NOW + 5038, 10), 0);

    let cancel = DelayOp::Cancel { namespace: namespace(), ids: vec![calls[39]], store: false };
    let mut without_replaced = raised();
    without_replaced.run(&replace(calls[39]));
    let [with, without] = [shard, without_replaced].map(|mut shard| {
        assert_eq!(shard.run(&ShardOp::Delay(Arc::new(cancel.clone()))), cancelled(1));
        assert_eq!(holder(&shard), None);
        // A day keeps the IDs that have ended.
        shard.state.0.retain(|key, _| key[0] != DAYS);
        shard.state
    });
    assert!(with == without, "the replaced calls were counted, or have left something");
}

#[test]
fn a_key_lasts_until_its_call_is_woken() {
    let mut shard = raised();
    shard.run(&replace(id(1)));
    assert_eq!(wake(&mut shard, NOW, 0), 0);
    shard.run(&replace(id(2)));
    assert_eq!(waiting(&shard).0, [id(2)], "a call that waits for its turn is replaced");
    assert_eq!(wake(&mut shard, NOW, 10), 1);
    assert_nothing_is_left(&shard);

    shard.run(&replace(id(3)));
    assert!(shard.unfinished(id(2)).is_some());
    assert_eq!(holder(&shard), Some(id(3)));
}

#[test]
fn a_replacement_needs_no_further_room_and_a_refused_one_changes_nothing() {
    let mut shard = raised();
    shard.run(&replace(id(1)));
    let (_, used) = waiting(&shard);
    assert_eq!(shard.run(&replace_within(record(id(2)), KEY, used)), ShardReply::Accepted);

    let before = shard.state.clone();
    let larger = Activation { subject: "longer".to_owned(), ..record(id(3)) };
    for refused in [replace_within(larger, KEY, used), replace_within(record(id(3)), KeyDigest(8), used)] {
        assert_eq!(shard.run(&refused), ShardReply::Delay(DelayReply::Full(used)));
    }
    assert!(shard.state == before);
}

#[test]
fn a_key_belongs_to_one_namespace_and_needs_level_8() {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V7));
    assert_eq!(shard.run(&replace(id(1))), ShardReply::LevelTooLow);

    shard.run(&ShardOp::RaiseLevel(LEVEL));
    shard.run(&replace(id(1)));
    let other = Activation { namespace: EntityName::new("other").unwrap(), ..record(id(2)) };
    assert_eq!(shard.run(&replace_within(other, KEY, NO_LIMIT)), ShardReply::Accepted);
    assert_eq!(holder(&shard), Some(id(1)));
}
