//! The keys and bytes that level 6 saves.

use protocol::level::FeatureLevel;

use super::*;
use crate::{apply::activations::payloads, key_spaces::ByName};

fn at_level(level: FeatureLevel) -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(level));
    shard
}

fn size(state: &MapState) -> (usize, usize) {
    (state.0.len(), state.0.iter().map(|(key, value)| key.len() + value.len()).sum())
}

#[test]
fn records_and_accepted_work_take_fewer_keys_and_bytes() {
    let growth = |level, op: fn(u64) -> ShardOp| {
        let mut shard = at_level(level);
        shard.run(&op(0));
        let before = size(&shard.state);
        (1..=100).for_each(|n| drop(shard.run(&op(n))));
        let after = size(&shard.state);
        ((after.0 - before.0) / 100, (after.1 - before.1) / 100)
    };
    let levels = [FeatureLevel::V5, FeatureLevel::V6];
    let records = levels.map(|level| growth(level, |n| finish(id(n), session(1, 1), true)));
    let accepted = levels.map(|level| growth(level, |n| accept(id(n), session(1, 1), false, 1000)));
    assert_eq!([records.map(|it| it.0), accepted.map(|it| it.0)], [[3, 1], [4, 3]]);
    assert!(records[1].1 * 5 < records[0].1 * 3 && accepted[1].1 * 3 < accepted[0].1 * 2, "{records:?} {accepted:?}");
}

#[test]
fn the_values_are_frozen() {
    let (mut shard, owner) = (at_level(FeatureLevel::V6), session(1, 1));
    let (id, newest_ms) = (id(1), NOW | 7);
    shard.run(&accept(id, owner, true, 10));
    let payload = hex::encode(&shard.state.0[&Work::key(&id)]);
    shard.run(&finish(id, owner, true));
    let zeros = ActivationId::from_bytes([0; 16]);
    let [record, by_start, by_name] = [
        Records::key(&(id.day(), id)),
        ByStart::key(&(id.day(), namespace(), newest_ms, zeros)),
        ByName::key(&(id.day(), namespace(), "act".into(), newest_ms, zeros)),
    ]
    .map(|key| hex::encode(&shard.state.0[&key]));
    let activation = "026e7303616374000001017301a1fdfa46000000000000000000000100fd0046fafda101000001fd0146fafda1010000010100000000000003616374";
    assert_eq!([payload, record], [format!("81020102{activation}"), format!("81{activation}00010101")]);
    assert_eq!([by_start, by_name], [(); 2].map(|()| format!("82{:02x}{id}", newest_ms - NOW)));
}

#[test]
fn payloads_of_either_layout_are_read_replaced_and_deleted() {
    let (small, large) = (vec![1; 4 << 10], vec![2; (4 << 10) + 1]);
    for (level, first, second) in
        [(FeatureLevel::V5, &small, &small), (FeatureLevel::V6, &small, &large), (FeatureLevel::V6, &large, &small)]
    {
        let mut shard = at_level(level);
        payloads::store(&mut shard.state, &id(1), first, &record(id(1))).unwrap();
        shard.run(&ShardOp::RaiseLevel(FeatureLevel::V6));
        let state = &mut shard.state;
        let read =
            |state: &MapState| (payloads::work(state, &id(1)).unwrap(), payloads::if_lost(state, &id(1)).unwrap());
        assert_eq!(read(state), (Some(first.clone()), Some(record(id(1)))));
        assert_eq!(payloads::size(state, &id(1)).unwrap(), first.len() as u64 + 9);
        payloads::replace(state, &id(1), second, &record(id(2))).unwrap();
        assert_eq!(read(state), (Some(second.clone()), Some(record(id(2)))));
        payloads::delete(state, &id(1)).unwrap();
        assert_eq!(read(state), (None, None));
    }
}
