use std::sync::Arc;

use protocol::{
    call_stats::{
        AddCalls, CallAnswer, CallCounts, CallKey, CallQuery, CallSummary, MAX_SERIES, OTHER, Resolution, RetireSeries,
        SummaryQuery,
    },
    cancel::Cancel,
    codec,
    level::FeatureLevel,
    purge::PurgeOp,
    usage::{BatchId, DAY_MS},
};

use super::*;
use crate::{
    key_spaces::{CallRowCounts, CallRows, CalleeCounts, CalleeTotals, CountedSince, KeySpace},
    query::call_stats::answer,
};

const LEVEL: FeatureLevel = FeatureLevel::V6;

fn call(name: &str, start_ms: u64) -> Activation {
    Activation { filter_name: name.into(), start_ms, ..record(id(1)) }
}

fn batch(sequence: u64, calls: impl IntoIterator<Item = Activation>) -> ShardOp {
    let row = |record| {
        let mut counts = CallCounts::default();
        counts.add_record(&record);
        (CallKey::of(&record).unwrap(), counts)
    };
    let rows = calls.into_iter().map(row).collect();
    ShardOp::AddCalls(Arc::new(AddCalls {
        session: session(1, 1),
        batch: BatchId { process: 7, sequence },
        rows,
        direct: Vec::new(),
    }))
}

fn finalized() -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(LEVEL));
    shard
}

/// Of the day until [`NOW`].
fn summary(shard: &Shard, resolution: Resolution, name: Option<&str>) -> CallSummary {
    let query = SummaryQuery { name: name.map(str::to_owned), call_type: None, step_ms: resolution.length_ms };
    let (mut sum, mut next) = (CallSummary::default(), Some(resolution.period_at(NOW - DAY_MS)));
    while let Some(first) = next {
        let query = CallQuery::Summary { first, last: resolution.period_at(NOW), query: query.clone() };
        let Ok(CallAnswer::Summary(page)) = answer(&shard.state, &namespace(), query) else { panic!("no summary") };
        (sum, next) = (sum.merge(page.summary), page.next);
    }
    sum
}

fn calls(shard: &Shard, name: Option<&str>) -> [u64; 4] {
    Resolution::ALL.map(|resolution| summary(shard, resolution, name).buckets.values().map(CallCounts::calls).sum())
}

fn totals(shard: &Shard, namespace: &EntityName) -> Vec<u64> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let Ok(CallAnswer::Totals(page)) = answer(&shard.state, namespace, CallQuery::Totals { after }) else {
            panic!("no totals")
        };
        let Some((last, _)) = page.last() else { return all };
        after = Some(last.clone());
        all.extend(page.iter().map(|(_, counts)| counts.calls()));
    }
}

fn has_keys(shard: &Shard) -> bool {
    let spaces = [CallRows::NUMBER, CallRowCounts::NUMBER, CalleeTotals::NUMBER, CalleeCounts::NUMBER];
    spaces.into_iter().any(|space| common::has_prefix(&shard.state, &[space]).unwrap())
}

#[test]
fn a_batch_counts_once_at_each_resolution_and_each_expires_in_its_time() {
    let (mut shard, op) = (finalized(), batch(1, [call("a", NOW), call("a", NOW - HOUR), call("ab", NOW)]));
    assert_eq!([shard.run(&op), shard.run(&op)], [ShardReply::Accepted, ShardReply::Duplicate]);
    assert_eq!((calls(&shard, None), calls(&shard, Some("a"))), ([3; 4], [2; 4]));

    for (age, kept) in
        [(9 * HOUR, [2, 3, 3, 3]), (2 * DAY_MS, [0, 2, 3, 3]), (10 * DAY_MS, [0, 0, 2, 3]), (30 * DAY_MS, [0, 0, 0, 3])]
    {
        shard.at(NOW + age, &ShardOp::DropBefore { day: 0 });
        assert_eq!((calls(&shard, None), totals(&shard, &namespace())), (kept, vec![2, 1]));
    }
    shard.at(NOW + 32 * DAY_MS, &ShardOp::DropBefore { day: 0 });
    assert!(!has_keys(&shard));
}

#[test]
fn functions_beyond_the_limit_are_counted_without_their_name() {
    let mut shard = finalized();
    for (sequence, start_ms) in [(1, NOW - 2 * HOUR), (2, NOW - HOUR), (3, NOW)] {
        shard.run(&batch(sequence, (0..MAX_SERIES + 2).map(|n| call(&format!("f{n}"), start_ms))));
    }
    assert_eq!((calls(&shard, None), calls(&shard, Some(OTHER))), ([3 * (MAX_SERIES + 2); 4], [6; 4]));
    assert!(summary(&shard, Resolution::MINUTE, Some("f5001")).has_overflowed);
    assert_eq!(totals(&shard, &namespace()).len() as u64, MAX_SERIES + 1);
}

#[test]
fn the_shard_counts_only_the_work_that_it_ends_itself_and_only_from_level_6() {
    for (level, outcomes) in [(FeatureLevel::V5, None), (LEVEL, Some((3, 1)))] {
        let (mut shard, owner) = (Shard::default(), session(1, 1));
        shard.run(&ShardOp::RaiseLevel(level));
        for n in 1..=4 {
            shard.run(&accept(id(n), owner, n <= 2, 9));
        }
        shard.run(&finish(id(1), owner, true));
        for (n, store) in [(3, true), (4, false)] {
            shard.run(&ShardOp::Cancel(Cancel { namespace: namespace(), id: id(n), store }));
        }
        shard.run(&fence(owner));
        let counted = summary(&shard, Resolution::MINUTE, None).callees.pop_first();
        assert_eq!(counted.map(|(_, counts)| (counts.calls(), counts.errors)), outcomes);
    }
}

#[test]
fn only_a_shard_with_earlier_calls_notes_when_its_counts_begin() {
    let mut upgraded = Shard::default();
    upgraded.run(&finish(id(1), session(1, 1), true));
    assert_eq!(upgraded.run(&batch(1, [call("a", NOW)])), ShardReply::LevelTooLow);
    for now_ms in [NOW + 5, NOW + 9] {
        upgraded.at(now_ms, &ShardOp::RaiseLevel(LEVEL));
    }
    let since = [upgraded, finalized()].map(|shard| common::get::<CountedSince>(&shard.state, &()).unwrap());
    assert_eq!(since, [Some(NOW + 5), None]);
}

#[test]
fn a_purge_deletes_the_counts_of_one_namespace() {
    let (mut shard, other) = (finalized(), EntityName::new("ns2").unwrap());
    shard.run(&batch(1, (0..100).map(|minute| call("a", NOW - minute * 60_000))));
    shard.run(&batch(2, [Activation { namespace: other.clone(), ..call("a", NOW) }]));
    let purge = |shard: &mut Shard, namespace: EntityName| {
        assert_eq!(crate::apply::activations::purge::remainder(&shard.state, &namespace).unwrap().history.days(), 1);
        let op = ShardOp::Purge(Arc::new(PurgeOp::Remainder { namespace }));
        while shard.run(&op) == (ShardReply::Purged { more: true }) {}
    };
    purge(&mut shard, other.clone());
    assert_eq!((totals(&shard, &other), calls(&shard, None)), (vec![], [100; 4]));
    purge(&mut shard, namespace());
    assert!(!has_keys(&shard));
}

#[test]
fn a_row_has_its_frozen_bytes() {
    let mut shard = finalized();
    shard.run(&batch(1, [call("a", 120_000)]));
    let (key, counts) = common::entries::<CallRows>(&shard.state).unwrap().remove(0);
    assert_eq!(hex::encode(CallRows::key(&key)), "710000000200026e7300016100000000000000000000000001");
    let numbers = |numbers: &[u64]| Vec::from_iter(numbers.iter().flat_map(|number| number.to_le_bytes()));
    let duration = [numbers(&[1]), vec![1], numbers(&[1, 1, 1])].concat();
    assert_eq!(
        codec::encode(&counts),
        [vec![1], numbers(&[1]), numbers(&[0; 12]), duration, numbers(&[0; 7])].concat()
    );
}

#[test]
fn from_level_7_a_new_function_replaces_an_idle_or_retired_one() {
    let key = |name: &str| (namespace(), CallKey::of(&call(name, NOW)).unwrap().callee);
    let kept = |level, minutes_later: u64, retired: &[&str]| {
        let mut shard = Shard::default();
        shard.run(&ShardOp::RaiseLevel(level));
        shard.run(&batch(1, (0..MAX_SERIES).map(|n| call(&format!("f{n}"), NOW))));
        shard.run(&batch(2, [call("early", NOW)]));
        let (now_ms, callees) = (NOW + minutes_later * 60_000, retired.iter().map(|name| key(name).1).collect());
        shard.run(&ShardOp::RetireSeries(Arc::new(RetireSeries { namespace: namespace(), callees })));
        shard.at(now_ms, &batch(3, [call("f0", now_ms), call("new", now_ms)]));
        ["new", "f0", "f1", "f2"].map(|name| common::get::<CalleeTotals>(&shard.state, &key(name)).unwrap().is_some())
    };
    assert_eq!(kept(FeatureLevel::V7, 59, &[]), [false, true, true, true]);
    assert_eq!(kept(FeatureLevel::V7, 61, &[]), [true, true, false, true]);
    assert_eq!(kept(FeatureLevel::V7, 1, &["f0", "f1", "f2"]), [true, true, false, false]);
    assert_eq!(kept(FeatureLevel::V6, 61, &[]), [false, true, true, true]);
}
