//! Commands with a disputed time.

use std::sync::Arc;

use protocol::{
    codec,
    command::{CommandBody, Origin},
    idempotency::{Fingerprint, KeyClaim, KeyDigest, Keyed},
    kv::{Change, Effect, RECEIPT_TTL_MS, RequestId, Write},
    level::FeatureLevel,
    usage::DAY_MS,
};

use super::*;
use crate::{
    apply::activations::apply_disputed,
    key_spaces::{DisputedDays, IdempotencyKeys, KvExpiries},
};

const YEAR: u64 = 365 * DAY_MS;

fn after_dispute(earliest_ms: u64, ops: &[ShardOp]) -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V6));
    apply_disputed(&mut shard.state, earliest_ms, YEAR, ops, &mut shard.batch).unwrap();
    shard
}

fn put(sequence: u64, request: Option<RequestId>) -> ShardOp {
    let effect = Effect::Put { value: "v".into(), ttl_ms: Some(sequence * HOUR) };
    let changes = vec![Change::unconditional(sequence.to_string(), effect)];
    let origin = Origin { session: session(1, 1), sequence };
    let write = Write { namespace: namespace(), origin, request, max_bytes: u64::MAX, depth: 0, changes, writer: None };
    ShardOp::Kv(Arc::new(write))
}

#[test]
fn state_receipts_and_idempotency_keys_expire_by_the_latest_clock() {
    let (id, digest) = (id_at(NOW - YEAR, 1), KeyDigest(1));
    let claim = KeyClaim { namespace: namespace(), digest, fingerprint: Fingerprint(0), ttl_ms: HOUR, max_keys: 1 };
    let keyed = ShardOp::Keyed(Arc::new(Keyed { claim, id, op: accept(id, session(1, 1), false, 1) }));
    let mut shard = after_dispute(NOW - YEAR, &[put(1, Some(RequestId { digest: 1, fingerprint: 1 })), keyed]);
    shard.run(&put(2, None));

    let expiries: Vec<u64> = shard.state.0.keys().filter_map(|key| Some(KvExpiries::parse(key)?.1)).collect();
    assert_eq!(expiries, [NOW + RECEIPT_TTL_MS, NOW + HOUR, NOW + 2 * HOUR]);
    let binding = common::get::<IdempotencyKeys>(&shard.state, &(namespace(), digest)).unwrap();
    assert_eq!(binding.unwrap().expires_ms, NOW + HOUR);
}

#[test]
fn a_record_gets_its_retention_whichever_clock_was_right() {
    for earliest_ms in [NOW - YEAR, NOW] {
        let written = id_at(earliest_ms, 1);
        let mut shard = after_dispute(earliest_ms, &[finish(written, session(1, 1), true)]);
        let deleted_after = (0..30).find(|days: &u32| {
            shard.at(NOW + u64::from(*days) * DAY_MS, &ShardOp::DropBefore { day: id(0).day() + days - 7 });
            shard.record(written).is_none()
        });
        assert_eq!(deleted_after, Some(8));
        assert_eq!(common::get::<DisputedDays>(&shard.state, &()).unwrap(), None);
    }
}

#[test]
fn the_command_and_its_days_have_their_frozen_bytes() {
    let body = CommandBody::DisputedShard { spread_ms: 7, ops: Vec::new() };
    assert_eq!(hex::encode(codec::encode(&body)), "010200000007000000000000000000000000000000");
    assert_eq!(hex::encode(&after_dispute(DAY_MS, &[]).state.0[&vec![0x70]]), "01010000006e010000");
}
