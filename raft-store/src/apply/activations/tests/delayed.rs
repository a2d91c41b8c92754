//! Delayed calls.

mod keys;
mod turns;

use std::sync::Arc;

use protocol::{
    delay::{AcceptDelayed, DelayOp, DelayReply, DelayedQuery, DelayedSelection, DelayedSize, MAX_DELAY_MS},
    level::FeatureLevel,
    usage::DAY_MS,
    waiting::{WaitingQuery, WaitingSelection},
};

use super::*;
use crate::{
    key_spaces::{CallsByKey, DelayKeys, DelayTimers, DelayedCalls, DelayedQueues, DueByName, DueQueues},
    query::{
        delayed::{due, page},
        waiting::page_within,
    },
};

const LEVEL: FeatureLevel = FeatureLevel::V8;

const NO_LIMIT: DelayedSize = DelayedSize { count: u64::MAX, bytes: u64::MAX };
const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };

fn raised() -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(LEVEL));
    shard
}

fn delay_within(if_lost: Activation, limit: DelayedSize) -> ShardOp {
    ShardOp::Delay(Arc::new(DelayOp::Accept(Box::new(AcceptDelayed { work: vec![1, 2], if_lost, limit }))))
}

fn delay(id: ActivationId) -> ShardOp {
    delay_within(record(id), NO_LIMIT)
}

fn cancel(namespace: EntityName, id: ActivationId) -> ShardOp {
    ShardOp::Delay(Arc::new(DelayOp::Cancel { namespace, ids: vec![id], store: true }))
}

fn cancelled(count: u64) -> ShardReply {
    ShardReply::Delay(DelayReply::Cancelled { count })
}

fn wake(shard: &mut Shard, now_ms: u64, backlog_limit: u32) -> u64 {
    // The stamp of the entry decides what is due, whichever namespaces the leader names.
    let namespaces = due(&shard.state, u64::MAX).unwrap().namespaces;
    let limits = namespaces.into_iter().map(|(namespace, _)| (namespace, backlog_limit)).collect();
    match shard.at(now_ms, &ShardOp::Delay(Arc::new(DelayOp::Wake { limits }))) {
        ShardReply::Delay(DelayReply::Woken { count }) => count,
        other => panic!("{other:?}"),
    }
}

/// Whether the leader would propose a wake.
fn can_advance(shard: &Shard, now_ms: u64, backlog_limit: u32) -> bool {
    due(&shard.state, now_ms).unwrap().namespaces.iter().any(|(_, due)| due.can_advance(backlog_limit))
}

fn waiting(shard: &Shard) -> (Vec<ActivationId>, DelayedSize) {
    let query = DelayedQuery { namespace: namespace(), selection: DelayedSelection::All, skip: 0, limit: 100 };
    let page = page(&shard.state, &query).unwrap();
    (page.calls.into_iter().map(|(id, _)| id).collect(), page.size)
}

fn assert_nothing_is_left(shard: &Shard) {
    let spaces = [
        DelayedCalls::NUMBER,
        DelayedQueues::NUMBER,
        DelayTimers::NUMBER,
        DueQueues::NUMBER,
        DueByName::NUMBER,
        CallsByKey::NUMBER,
        DelayKeys::NUMBER,
    ];
    assert_eq!(shard.state.0.keys().find(|key| spaces.contains(&key[0])), None);
}

#[test]
fn the_pages_of_a_count_have_every_call_once() {
    let mut shard = raised();
    (0..5).for_each(|n| _ = shard.run(&delay(id_at(NOW + HOUR, n))));
    let mut query = WaitingQuery { namespace: namespace(), selection: WaitingSelection::DelayedNames, after: None };
    let mut counts = Vec::new();
    loop {
        let page = page_within(&shard.state, &query, 2).unwrap();
        counts.extend(page.counts.into_iter().map(|(_, count)| count));
        let Some(next) = page.next else { break };
        query.after = Some(next);
    }
    assert_eq!(counts, [2, 2, 1]);
}

#[test]
fn a_call_waits_outside_the_backlog_and_never_starts_early() {
    let mut shard = raised();
    let (late, soon) = (id_at(NOW + 300 * DAY_MS, 1), id_at(NOW + HOUR, 2));
    assert_eq!([late, soon].map(|id| shard.run(&delay(id))), [ShardReply::Accepted, ShardReply::Accepted]);
    assert_eq!((waiting(&shard).0, shard.backlog(), shard.unfinished(soon)), (vec![soon, late], 0, None));
    assert_eq!(due(&shard.state, NOW).unwrap().next_ms, Some(NOW + HOUR));
    assert_eq!(shard.run(&start(soon, ME, 0)), ShardReply::NotGranted);

    assert_eq!(wake(&mut shard, NOW + HOUR - 1, 10), 0);
    assert_eq!(wake(&mut shard, NOW + HOUR, 10), 1);
    assert_eq!((waiting(&shard).0, shard.backlog()), (vec![late], 1));
    assert_eq!(shard.unfinished(soon).unwrap().owner, None);
    assert_eq!(wake(&mut shard, late.unix_ms(), 10), 1);
    assert_nothing_is_left(&shard);
}

#[test]
fn a_repeated_acceptance_is_a_duplicate_in_every_state() {
    let (mut shard, due_ms) = (raised(), NOW + 1000);
    let (run, stopped) = (id_at(due_ms, 1), id_at(due_ms, 2));
    for id in [run, stopped] {
        shard.run(&delay(id));
        assert_eq!(shard.run(&delay(id)), ShardReply::Duplicate, "while it waits");
    }
    assert_eq!(shard.run(&cancel(namespace(), stopped)), cancelled(1));
    assert_eq!(shard.run(&delay(stopped)), ShardReply::Duplicate, "after a cancellation");
    assert_eq!(wake(&mut shard, due_ms, 10), 1);
    assert_eq!(shard.run(&delay(run)), ShardReply::Duplicate, "while it is queued");
    shard.run(&assign(run, ME, 0));
    assert_eq!(shard.run(&finish(run, ME, false)), ShardReply::Finished);
    assert_eq!(shard.run(&delay(run)), ShardReply::Duplicate, "after its end");
    assert_nothing_is_left(&shard);
}

#[test]
fn a_full_backlog_delays_only_its_own_namespace_and_drops_nothing() {
    let mut shard = raised();
    let calls = [1, 2, 3].map(|n| id_at(NOW + n, n));
    calls.iter().for_each(|id| _ = shard.run(&delay(*id)));
    let other = Activation { namespace: EntityName::new("other").unwrap(), ..record(id_at(NOW + 9, 9)) };
    shard.run(&delay_within(other, NO_LIMIT));
    shard.run(&accept(id(0), ME, true, 2));

    assert_eq!(wake(&mut shard, NOW + 10, 2), 2);
    assert_eq!(waiting(&shard).0, calls[1..]);
    assert!(!can_advance(&shard, NOW + 10, 2));
    shard.run(&finish(calls[0], ME, true));
    assert_eq!(wake(&mut shard, NOW + 30 * DAY_MS, 2), 1);
    assert_eq!(waiting(&shard).0, calls[2..]);
}

#[test]
fn the_count_the_size_and_the_delay_have_limits() {
    let mut shard = raised();
    shard.run(&delay(id(1)));
    let (_, used) = waiting(&shard);
    for limit in [DelayedSize { count: 1, ..NO_LIMIT }, DelayedSize { bytes: 2 * used.bytes - 1, ..NO_LIMIT }] {
        assert_eq!(shard.run(&delay_within(record(id(2)), limit)), ShardReply::Delay(DelayReply::Full(used)));
    }
    let exact = DelayedSize { count: 2, bytes: 2 * used.bytes };
    assert_eq!(shard.run(&delay_within(record(id(2)), exact)), ShardReply::Accepted);
    assert_eq!(shard.run(&delay(id_at(NOW + MAX_DELAY_MS, 3))), ShardReply::Accepted);
    assert_eq!(shard.run(&delay(id_at(NOW + MAX_DELAY_MS + 2 * HOUR, 4))), ShardReply::IdOutOfRange);
}

#[test]
fn only_its_namespace_cancels_a_call_and_only_while_it_waits() {
    let mut shard = raised();
    let (first, second) = (id_at(NOW + 1, 1), id_at(NOW + 2, 2));
    [first, second].iter().for_each(|id| _ = shard.run(&delay(*id)));
    assert_eq!(shard.run(&cancel(EntityName::new("other").unwrap(), first)), cancelled(0));
    assert_eq!(shard.run(&cancel(namespace(), first)), cancelled(1));
    assert!(shard.record(first).is_some());
    assert_eq!(common::get::<Work>(&shard.state, &first).unwrap(), None);
    assert_eq!(due(&shard.state, NOW).unwrap().next_ms, Some(NOW + 2));
    assert_eq!(wake(&mut shard, NOW + 2, 10), 1);
    assert_eq!(shard.run(&cancel(namespace(), second)), cancelled(0));
    assert_nothing_is_left(&shard);
}
