//! Removal of a namespace.

use std::sync::Arc;

use protocol::{
    api_usage::{ApiCalls, CallBatchId, CallTotals, MINUTE_MS},
    idempotency::{Fingerprint, KeyClaim, KeyDigest, Keyed},
    level::FeatureLevel,
    purge::{CallHistory, PurgeOp, Remainder},
    usage::{AddUsage, BatchId, Totals, UsageKey},
};

use super::*;
use crate::{apply::activations::purge::remainder, key_spaces::Ended};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const DONE: ShardReply = ShardReply::Purged { more: false };

/// A shard in which each namespace has the activations with these numbers, as many days of usage, and an API call.
fn shard_with(namespaces: &[(&str, std::ops::Range<u64>)]) -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V3));
    let (mut rows, mut totals, mut responses) = (Vec::new(), Vec::new(), Vec::new());
    for (name, numbers) in namespaces {
        let namespace = || EntityName::new(name).unwrap();
        for n in numbers.clone() {
            let (id, digest, fingerprint) = (id(n), KeyDigest(n.into()), Fingerprint(0));
            let record = Activation { namespace: namespace(), ..record(id) };
            let claim = KeyClaim { namespace: namespace(), digest, fingerprint, ttl_ms: HOUR, max_keys: u32::MAX };
            let accept = Accept { owner: ME, work: vec![1], if_lost: record.clone(), started: false, backlog_limit: 9 };
            shard.run(&ShardOp::Keyed(Arc::new(Keyed { claim, id, op: ShardOp::Accept(accept.into()) })));
            shard.run(&start(id, ME, 0));
            shard.run(&ShardOp::LogPart { session: ME, namespace: namespace(), id, part: 0, lines: vec![] });
            let finish = Finish { session: ME, record: record.into(), log_parts: 1, store: true };
            shard.run(&ShardOp::Finish(finish.into()));
            let day = (n - numbers.start) as u32;
            rows.push((UsageKey { day, namespace: namespace(), action: "s/a".to_owned() }, Totals::default()));
        }
        let response = api_usage::response(0, 200);
        totals.push((namespace(), (NOW / MINUTE_MS) as u32, response.series.clone(), CallTotals::default()));
        responses.push((namespace(), response));
    }
    shard.run(&ShardOp::AddUsage(Arc::new(AddUsage { session: ME, batch: BatchId { process: 1, sequence: 1 }, rows })));
    let id = CallBatchId { day: 1, writer: 1, sequence: 1 };
    shard.run(&ShardOp::AddApiCalls(Arc::new(ApiCalls { id, totals, responses })));
    shard
}

fn purge_records(numbers: std::ops::Range<u64>) -> ShardOp {
    let records = numbers.map(|n| (NOW, id(n))).collect();
    ShardOp::Purge(Arc::new(PurgeOp::Records { namespace: namespace(), records }))
}

fn purge_remainder() -> ShardOp {
    ShardOp::Purge(Arc::new(PurgeOp::Remainder { namespace: namespace() }))
}

#[test]
fn a_purge_works_in_batches_and_leaves_only_ids_and_other_namespaces() {
    let namespaces = [("n", 0..2), ("ns2", 2..4), ("nt", 4..6), ("ns", 6..1036)];
    let mut shard = shard_with(&namespaces);
    let left = |shard: &Shard| remainder(&shard.state, &namespace()).unwrap();
    // The batches overlap, and name the other namespaces' records too.
    assert_eq!([0..600, 500..1036].map(|numbers| shard.run(&purge_records(numbers))), [DONE; 2]);
    assert_eq!(
        left(&shard),
        Remainder {
            history: CallHistory::new(1030, false),
            api_usage_days: 1,
            idempotency_keys: 1030,
            ..Remainder::default()
        }
    );
    assert_eq!(shard.run(&purge_remainder()), ShardReply::Purged { more: true });
    assert_eq!(
        left(&shard),
        Remainder {
            history: CallHistory::new(966, false),
            api_usage_days: 0,
            idempotency_keys: 6,
            ..Remainder::default()
        }
    );
    assert_eq!((0..99).position(|_| shard.run(&purge_remainder()) == DONE), Some(15));

    assert_eq!(shard.run(&finish(id(6), ME, true)), ShardReply::Dropped);
    assert_eq!(shard.run(&accept(id(6), ME, false, 9)), ShardReply::Duplicate);
    shard.state.0.retain(|key, _| Ended::parse(key).is_none());
    assert_eq!(shard.state, shard_with(&namespaces[..3]).state);
}

#[test]
fn a_delayed_purge_spares_a_namespace_that_is_in_use_again() {
    for new_work in [accept(id(9), ME, false, 9), finish(id(9), ME, true)] {
        let mut shard = shard_with(&[("ns", 0..2)]);
        shard.run(&new_work);
        shard.run(&purge_records(0..2));
        let before = shard.state.clone();
        assert_eq!([purge_records(0..2), purge_remainder()].map(|op| shard.run(&op)), [DONE; 2]);
        assert_eq!(shard.state, before);
    }
}

#[test]
fn a_purge_needs_level_3() {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V2));
    assert_eq!(shard.run(&purge_remainder()), ShardReply::LevelTooLow);
}
