//! Idempotency keys.

use std::sync::Arc;

use protocol::{
    cancel::Cancel,
    codec,
    idempotency::{Binding, Fingerprint, KeyClaim, KeyDigest, KeyRefusal, Keyed, Outcome},
    level::FeatureLevel,
};

use super::*;
use crate::{
    key_spaces::{KeyExpiries, Level},
    query::outcome,
};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const TTL: u64 = 1000;

fn raised() -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V2));
    shard
}

fn claim(key: u128) -> KeyClaim {
    KeyClaim { namespace: namespace(), digest: KeyDigest(key), fingerprint: Fingerprint(0), ttl_ms: TTL, max_keys: 2 }
}

fn with(claim: KeyClaim, n: u64, backlog_limit: u32) -> ShardOp {
    ShardOp::Keyed(Arc::new(Keyed { claim, id: id(n), op: accept(id(n), ME, false, backlog_limit) }))
}

fn keyed(key: u128, n: u64) -> ShardOp {
    with(claim(key), n, u32::MAX)
}

fn repeated(n: u64) -> ShardReply {
    ShardReply::KeyRefused(KeyRefusal::Repeated(id(n)))
}

#[test]
fn a_key_accepts_one_activation_until_it_expires() {
    assert_eq!(Shard::default().run(&keyed(7, 1)), ShardReply::LevelTooLow);
    let mut shard = raised();
    assert_eq!(shard.run(&keyed(7, 1)), ShardReply::Accepted);
    assert_eq!(shard.run(&keyed(7, 1)), ShardReply::Duplicate);
    assert_eq!(shard.at(NOW + TTL - 1, &keyed(7, 2)), repeated(1));
    let other_payload = with(KeyClaim { fingerprint: Fingerprint(1), ..claim(7) }, 2, 9);
    assert_eq!(shard.run(&other_payload), ShardReply::KeyRefused(KeyRefusal::Mismatch(id(1))));
    assert_eq!(shard.backlog(), 1);

    assert_eq!(shard.at(NOW + TTL, &keyed(7, 2)), ShardReply::Accepted);
    assert_eq!(shard.at(NOW + TTL, &keyed(7, 3)), repeated(2));
}

#[test]
fn a_refused_or_withdrawn_request_leaves_its_key_free() {
    let mut shard = raised();
    assert_eq!(shard.run(&with(claim(7), 1, 0)), ShardReply::BacklogFull { count: 0 });
    assert_eq!(shard.state, raised().state);

    assert_eq!(shard.run(&ShardOp::Withdraw { session: ME, id: id(2) }), ShardReply::Finished);
    assert_eq!(shard.run(&keyed(7, 2)), ShardReply::Duplicate, "the proposal commits after its withdrawal");
    assert_eq!(shard.backlog(), 0);

    assert_eq!(shard.run(&keyed(7, 3)), ShardReply::Accepted);
    assert_eq!(shard.run(&ShardOp::Withdraw { session: ME, id: id(3) }), ShardReply::Duplicate);
    assert_eq!((shard.backlog(), shard.run(&keyed(7, 4))), (1, repeated(3)), "accepted work stays accepted");

    shard.run(&fence(ME));
    assert_eq!(shard.run(&keyed(8, 5)), ShardReply::SessionFenced);
}

#[test]
fn a_full_namespace_refuses_new_keys_and_forgets_none() {
    let mut shard = raised();
    shard.run(&keyed(1, 1));
    shard.at(NOW + 1, &keyed(2, 2));
    assert_eq!(shard.run(&keyed(3, 3)), ShardReply::KeyRefused(KeyRefusal::TooManyKeys { allowed: 2 }));
    assert_eq!(shard.run(&keyed(1, 3)), repeated(1));
    let elsewhere = KeyClaim { namespace: EntityName::new("other").unwrap(), ..claim(1) };
    assert_eq!(shard.run(&with(elsewhere, 4, 9)), ShardReply::Accepted);

    assert_eq!(shard.at(NOW + TTL, &keyed(3, 3)), ShardReply::Accepted);
    assert_eq!(shard.at(NOW + TTL, &keyed(2, 5)), repeated(2));
}

#[test]
fn an_unstored_result_lasts_as_long_as_its_key() {
    let mut shard = raised();
    let outcome_of = |shard: &Shard, n| outcome::of(&shard.state, &namespace(), id(n)).unwrap();
    shard.run(&keyed(7, 1));
    shard.run(&accept(id(2), ME, false, 9));
    assert_eq!(outcome_of(&shard, 1), Outcome::Pending);
    shard.run(&finish(id(1), ME, false));
    shard.run(&finish(id(2), ME, false));
    assert_eq!(outcome_of(&shard, 1), Outcome::Ended(Box::new(record(id(1)))));
    assert_eq!(outcome::of(&shard.state, &EntityName::new("other").unwrap(), id(1)).unwrap(), Outcome::Pending);
    assert_eq!((shard.record(id(1)), outcome_of(&shard, 2)), (None, Outcome::Unrecorded));

    shard.at(NOW + TTL, &ShardOp::ExpireKeys);
    assert_eq!(outcome_of(&shard, 1), Outcome::Unrecorded);
}

#[test]
fn expiry_works_in_batches_and_leaves_nothing_behind() {
    let mut shard = raised();
    for n in 0..1500 {
        let namespace = EntityName::new(if n % 2 == 0 { "even" } else { "odd" }).unwrap();
        shard.run(&with(KeyClaim { namespace, max_keys: u32::MAX, ..claim(n.into()) }, n, u32::MAX));
        shard.run(&finish(id(n), ME, false));
    }
    let before = shard.state.clone();
    assert_eq!(shard.at(NOW + TTL - 1, &ShardOp::ExpireKeys), ShardReply::KeysExpired { more: false });
    assert!(shard.state == before);
    assert_eq!(shard.at(NOW + TTL, &ShardOp::ExpireKeys), ShardReply::KeysExpired { more: true });
    assert_eq!(shard.at(NOW + TTL, &ShardOp::ExpireKeys), ShardReply::KeysExpired { more: false });
    assert!(shard.state.0.keys().all(|key| [crate::key_spaces::DAYS, Level::NUMBER].contains(&key[0])));
}

#[test]
fn keys_and_cancellations_have_their_frozen_bytes() {
    let (id, namespace) = (ActivationId::from_bytes([7; 16]), EntityName::new("n").unwrap());
    let claim = KeyClaim { namespace: namespace.clone(), ttl_ms: 3, ..claim(1) };
    let binding = Binding { id, fingerprint: Fingerprint(1), expires_ms: 2 };
    let encoded = [
        codec::encode(&ShardOp::Keyed(Arc::new(Keyed { claim, id, op: ShardOp::ExpireKeys }))),
        codec::encode(&ShardOp::Withdraw { session: ME, id }),
        codec::encode(&ShardOp::Cancel(Cancel { namespace: namespace.clone(), id, store: true })),
        codec::encode(&binding),
        KeyExpiries::key(&(namespace, 2, KeyDigest(1))),
    ];
    let frozen = [
        "01 11000000 01000000000000006e 01000000000000000000000000000000 00000000000000000000000000000000
         0300000000000000 02000000 07070707070707070707070707070707 13000000",
        "01 12000000 0100000000000000 0100000000000000 07070707070707070707070707070707",
        "01 14000000 01000000000000006e 07070707070707070707070707070707 01",
        "01 07070707070707070707070707070707 01000000000000000000000000000000 0200000000000000",
        "3b 00016e 0000000000000002 00000000000000000000000000000001",
    ];
    assert_eq!(encoded.map(hex::encode), frozen.map(|text| text.split_whitespace().collect::<String>()));
}
