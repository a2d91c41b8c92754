use std::sync::Arc;

use protocol::{
    codec,
    level::FeatureLevel,
    usage::{AddUsage, BatchId, DAY_MS, EXTRA_RETENTION_DAYS, Totals, UsageKey, UsageQuery},
};

use super::*;
use crate::{key_spaces::Usage, query::usage::page};

const TODAY: u32 = (NOW / DAY_MS) as u32;

fn ran(n: u64, kind: &str, duration_ms: u64) -> Activation {
    let annotations = vec![
        Parameter::new("path", RawJson::string("ns/act")),
        Parameter::new("kind", RawJson::string(kind)),
        Parameter::new("limits", RawJson::checked(r#"{"concurrency":1,"memory":256}"#)),
    ];
    Activation { duration_ms: Some(duration_ms), annotations: Parameters(annotations), ..record(id(n)) }
}

fn stored(record: Activation) -> ShardOp {
    ShardOp::Finish(Arc::new(Finish { session: session(1, 1), record: record.into(), log_parts: 0, store: true }))
}

fn key(day: u32, namespace: &str, action: &str) -> UsageKey {
    UsageKey { day, namespace: EntityName::new(namespace).unwrap(), action: action.into() }
}

fn batch(session: SessionId, process: u64, sequence: u64, keys: &[UsageKey]) -> ShardOp {
    let rows = keys.iter().map(|key| (key.clone(), Totals { activations: 1, ..Totals::default() })).collect();
    ShardOp::AddUsage(Arc::new(AddUsage { session, batch: BatchId { process, sequence }, rows }))
}

fn finalized() -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V2));
    shard
}

fn totals(shard: &Shard) -> Option<Totals> {
    common::get::<Usage>(&shard.state, &key(TODAY, "ns", "ns/act")).unwrap()
}

#[test]
fn each_action_record_counts_once_and_is_rounded_up_separately() {
    let mut shard = finalized();
    for (n, duration_ms) in [(1, 0), (2, 100), (3, 101), (3, 101)] {
        shard.run(&stored(ran(n, "nodejs:20", duration_ms)));
    }
    shard.run(&stored(ran(4, "sequence", 201)));
    shard.run(&stored(record(id(5))));
    let expected =
        Totals { activations: 3, duration_ms: 201, billed_ms: 400, billed_mb_ms: 102_400, ..Totals::default() };
    assert_eq!(totals(&shard), Some(expected));

    shard.run(&ShardOp::DropBefore { day: TODAY + EXTRA_RETENTION_DAYS });
    assert_eq!((shard.record(id(1)), totals(&shard)), (None, Some(expected)));
    shard.run(&ShardOp::DropBefore { day: TODAY + EXTRA_RETENTION_DAYS + 1 });
    assert_eq!(totals(&shard), None);
}

#[test]
fn a_shard_of_level_one_counts_nothing() {
    let mut shard = Shard::default();
    assert_eq!(shard.run(&stored(ran(1, "nodejs:20", 5))), ShardReply::Finished);
    assert_eq!(totals(&shard), None);
}

#[test]
fn a_repeated_batch_is_added_once_even_in_a_new_session() {
    let (mut shard, keys) = (finalized(), [key(TODAY, "ns", "ns/act")]);
    assert_eq!(shard.run(&batch(session(1, 1), 7, 1, &keys)), ShardReply::Accepted);
    assert_eq!(shard.run(&batch(session(1, 1), 7, 2, &keys)), ShardReply::Accepted);
    assert_eq!(shard.run(&batch(session(1, 1), 7, 1, &keys)), ShardReply::Duplicate);
    shard.run(&fence(session(1, 1)));
    assert_eq!(shard.run(&batch(session(1, 1), 7, 3, &keys)), ShardReply::SessionFenced);
    assert_eq!(shard.run(&batch(session(1, 2), 7, 2, &keys)), ShardReply::Duplicate);
    assert_eq!(shard.run(&batch(session(1, 3), 8, 1, &keys)), ShardReply::Accepted);
    assert_eq!(totals(&shard).unwrap().activations, 3);
}

#[test]
fn pages_of_any_size_return_each_matching_row_once() {
    let days = (1..=4).flat_map(|day| ["b", "ab", "abc"].map(|namespace| (day, namespace)));
    let keys: Vec<_> = days.flat_map(|(day, namespace)| ["x", "xy"].map(|it| key(day, namespace, it))).collect();
    let mut shard = finalized();
    shard.run(&batch(session(1, 1), 1, 1, &keys));
    for namespace in [None, Some(EntityName::new("ab").unwrap())] {
        let matches = |key: &&UsageKey| (2..=3).contains(&key.day) && namespace.iter().all(|it| *it == key.namespace);
        for limit in 1..=13 {
            let mut query = UsageQuery { namespace: namespace.clone(), first_day: 2, last_day: 3, after: None, limit };
            let mut found = Vec::new();
            while let rows @ [_, ..] = &page(&shard.state, &query).unwrap()[..] {
                assert!(rows.len() <= limit as usize);
                found.extend(rows.iter().map(|(key, _)| key.clone()));
                query.after = found.last().cloned();
            }
            assert_eq!(found, keys.iter().filter(matches).cloned().collect::<Vec<_>>());
        }
    }
}

#[test]
fn stored_bytes_are_frozen() {
    assert_eq!(Usage::key(&key(2, "n", "n/a")), b"\x34\0\0\0\x02\0\x01nn/a");
    let totals = Totals { activations: 1, failures: 2, cold_starts: 3, duration_ms: 4, billed_ms: 5, billed_mb_ms: 6 };
    let words =
        |words: &[u64]| [1].into_iter().chain(words.iter().flat_map(|it| it.to_le_bytes())).collect::<Vec<u8>>();
    assert_eq!(codec::encode(&totals), words(&[1, 2, 3, 4, 5, 6]));
    assert_eq!(codec::encode(&BatchId { process: 7, sequence: 8 }), words(&[7, 8]));
}

#[test]
fn work_that_the_shard_ends_is_billed_from_its_start_and_within_its_timeout_from_level_3() {
    let owner = session(1, 1);
    let cancel = || ShardOp::Cancel(protocol::cancel::Cancel { namespace: namespace(), id: id(1), store: true });
    // The work is accepted at 0 and started at 12 s. Each case is its end, and the billed time at levels 2 and 3.
    for (is_started, end, after_ms, billed_ms) in [
        (true, fence(owner), 12_250, [12_300, 300]),
        (true, fence(owner), 60_000, [60_000, 5000]),
        (true, cancel(), 13_000, [13_000, 1000]),
        (false, cancel(), 13_000, [100, 0]),
    ] {
        for (level, billed_ms) in [FeatureLevel::V2, FeatureLevel::V3].into_iter().zip(billed_ms) {
            let mut shard = Shard::default();
            shard.run(&ShardOp::RaiseLevel(level));
            let mut if_lost = ran(1, "nodejs:20", 0);
            if_lost.annotations.set("limits", RawJson::checked(r#"{"memory":256,"timeout":5000}"#));
            shard.run(&ShardOp::Accept(Arc::new(Accept {
                owner,
                work: vec![],
                if_lost,
                started: false,
                backlog_limit: 9,
            })));
            let start_time =
                |shard: &Shard| protocol::codec::decode::<u64>(shard.state.0.get(&Holders::key(&(owner, id(1))))?).ok();
            if is_started {
                shard.at(NOW + 12_000, &start(id(1), owner, 0));
            }
            assert_eq!(start_time(&shard).is_some(), is_started && level == FeatureLevel::V3);
            shard.at(NOW + after_ms, &end);
            assert_eq!(totals(&shard).map(|totals| (totals.activations, totals.billed_ms)), Some((1, billed_ms)));
            assert_eq!(start_time(&shard), None);
        }
    }
}
