//! The sizes of records, and results that are dropped.

use std::sync::Arc;

use protocol::{
    dropped_output,
    level::FeatureLevel,
    purge::PurgeOp,
    work::{Fire, NewWork},
};

use super::*;
use crate::{
    key_spaces::{PayloadSizes, PayloadsByName},
    query::record_sizes,
};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };

fn at_level(level: FeatureLevel) -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(level));
    shard
}

fn with_result(n: u64, name: &str, bytes: usize) -> Activation {
    let mut record = Activation { filter_name: name.into(), ..record(id(n)) };
    record.response.result = Some(RawJson::string(&"x".repeat(bytes - 2)));
    record
}

fn store(shard: &mut Shard, record: Activation, log_parts: u32) {
    shard.run(&ShardOp::Finish(Arc::new(Finish { session: ME, record: record.into(), log_parts, store: true })));
}

fn sizes(shard: &Shard) -> Vec<(String, u64)> {
    let days = [id(0).day()];
    let by_name = record_sizes::by_name(&shard.state, &days, &namespace()).unwrap();
    let total: u64 = record_sizes::by_namespace(&shard.state, &days).unwrap().values().sum();
    assert_eq!(total, by_name.values().sum::<u64>());
    by_name.into_iter().map(|(name, bytes)| (name.to_string(), bytes)).collect()
}

#[test]
fn sizes_follow_records_and_deleted_ids_stay_duplicates() {
    let mut shard = at_level(FeatureLevel::V6);
    store(&mut shard, with_result(1, "a", 5000), 0);
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V7));
    store(&mut shard, with_result(2, "a", 5000), 0);
    store(&mut shard, with_result(3, "a", 100), 0);
    let part =
        ShardOp::LogPart { session: ME, namespace: namespace(), id: id(4), part: 0, lines: vec!["x".repeat(992)] };
    shard.run(&part);
    shard.run(&part);
    store(&mut shard, with_result(4, "b", 10), 1);
    assert_eq!(sizes(&shard), [("a".to_owned(), 3 * 256 + 5000), ("b".to_owned(), 256 + 1010)]);

    let delete = |numbers: &[u64]| {
        let records = numbers.iter().map(|n| (NOW, id(*n))).collect();
        ShardOp::Purge(Arc::new(PurgeOp::Records { namespace: namespace(), records }))
    };
    shard.run(&delete(&[1, 4]));
    assert_eq!(sizes(&shard), [("a".to_owned(), 2 * 256 + 5000)]);
    shard.run(&delete(&[1, 2, 3]));
    assert_eq!(sizes(&shard), []);
    assert_eq!(shard.run(&accept(id(2), ME, false, 9)), ShardReply::Duplicate);
}

#[test]
fn only_a_marked_large_result_is_dropped_and_only_from_level_7() {
    let is_dropped = |level, is_marked: bool, bytes| {
        let (mut shard, mut record) = (at_level(level), with_result(1, "a", bytes));
        if is_marked {
            record.annotations.set(dropped_output::ANNOTATION, true);
        }
        store(&mut shard, record, 0);
        let stored = shard.record(id(1)).unwrap().record;
        assert_eq!(dropped_output::lacks_result(&stored), dropped_output::result_len(&stored) != bytes);
        dropped_output::lacks_result(&stored)
    };
    assert!(is_dropped(FeatureLevel::V7, true, 1025));
    assert!(!is_dropped(FeatureLevel::V7, true, 1024));
    assert!(!is_dropped(FeatureLevel::V7, false, 5000));
    assert!(!is_dropped(FeatureLevel::V6, true, 5000));
}

#[test]
fn large_payloads_of_calls_and_fires_count_until_their_work_ends() {
    let mut shard = at_level(FeatureLevel::V7);
    let queued = |shard: &Shard| {
        let sizes = common::entries::<PayloadsByName>(&shard.state).unwrap();
        sizes.into_iter().map(|((_, name), bytes)| format!("{name} {bytes}")).collect::<Vec<_>>()
    };
    for (n, bytes) in [(1, 5000), (2, 6000), (3, 4096)] {
        let accept =
            Accept { owner: ME, work: vec![1; bytes], if_lost: record(id(n)), started: false, backlog_limit: 9 };
        shard.run(&ShardOp::Accept(Arc::new(accept)));
    }
    shard.run(&ShardOp::Fire(Arc::new(Fire {
        trigger: Finish { session: ME, record: with_result(4, "event", 7000).into(), log_parts: 0, store: true },
        parameters: RawJson::empty_object(),
        sealed_headers: Vec::new(),
        activations: vec![NewWork { work: vec![1], if_lost: record(id(5)), started: false }],
        backlog_limit: 9,
    })));
    assert_eq!(queued(&shard), ["act 11000", "event 7002"]);
    for n in [1, 2, 3, 5] {
        shard.run(&finish(id(n), ME, true));
    }
    assert!(queued(&shard).is_empty() && common::entries::<PayloadSizes>(&shard.state).unwrap().is_empty());
}
