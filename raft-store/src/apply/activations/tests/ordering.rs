//! Ordering keys.

mod cost;
mod histories;
mod rates;
mod reference;

use std::sync::Arc;

use protocol::{
    FullyQualifiedName, Revision,
    cancel::Cancel,
    envelope::Envelope,
    feed::{FeedChange, FeedCommit, FeedId, FeedOp, FeedReply, Guard, Progress},
    idempotency::{Fingerprint, KeyClaim, KeyDigest, Keyed},
    level::FeatureLevel,
    ordering::{OrderingKeys, OrderingRefusal, OrderingRefusalReason, OrderingTerms},
    retry::{DeadLetterSize, Redrive, RetryOp, RetryPolicy, RetryTerms, WhenFull, annotation},
    work::{Advance, Fire, NewWork, Step},
};

use super::{super::UnblockedWork, *};
use crate::key_spaces::{DAYS, FeedStates, Fences, Level, Usage};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const PEER: SessionId = SessionId { node: NodeId(2), incarnation: 1 };
const FEED: FeedId = FeedId(1);
const KEY_LIMIT: u32 = 4;
const KEY_FULL: OrderingRefusalReason = OrderingRefusalReason::KeyFull { count: KEY_LIMIT, allowed: KEY_LIMIT };

/// A shard at the level of ordering keys, with an open feed.
fn raised() -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V4));
    let progress = Progress { position: String::new(), remaining: 0, deferred: Vec::new() };
    let open = FeedOp::Open { feed: FEED, namespace: namespace(), seen: Revision(1), progress };
    shard.run(&ShardOp::Feed(Arc::new(open)));
    shard
}

/// A shard that has accepted `works` in this order.
fn holding(works: impl IntoIterator<Item = NewWork>) -> Shard {
    let mut shard = raised();
    for work in works {
        assert_eq!(shard.run(&submit(ME, work)), ShardReply::Accepted);
    }
    shard
}

fn terms(action: &str, keys: OrderingKeys) -> OrderingTerms {
    OrderingTerms { action: FullyQualifiedName::parse(action).unwrap(), keys, limit: KEY_LIMIT }
}

fn key(key: &str) -> OrderingTerms {
    terms("ns/act", OrderingKeys::single(key))
}

fn rows(table: &str, rows: &[&str]) -> OrderingTerms {
    terms("ns/act", OrderingKeys::in_group(table, rows))
}

fn new_work(id: ActivationId, ordering: Option<OrderingTerms>, max_retries: Option<u32>) -> NewWork {
    let terms = max_retries.map(|max| RetryTerms {
        policy: Some(RetryPolicy { max, backoff_ms: 100 }),
        limit: DeadLetterSize { count: u64::MAX, bytes: u64::MAX },
        when_full: WhenFull::Refuse,
    });
    let work = Envelope { ordering, terms, work: None }.encode();
    NewWork { work, if_lost: record(id), started: false }
}

fn ordered(n: u64, terms: OrderingTerms) -> NewWork {
    new_work(id(n), Some(terms), None)
}

fn submit(owner: SessionId, NewWork { work, if_lost, started }: NewWork) -> ShardOp {
    ShardOp::Accept(Arc::new(Accept { owner, work, if_lost, started, backlog_limit: u32::MAX }))
}

fn ended(id: ActivationId, session: SessionId, status: ActivationStatus) -> Finish {
    let record = Activation { response: Response { status, result: None, size: None }, ..record(id) };
    Finish { session, record: record.into(), log_parts: 0, store: true }
}

fn fail(id: ActivationId, session: SessionId) -> ShardOp {
    ShardOp::Finish(Arc::new(ended(id, session, ActivationStatus::ApplicationError)))
}

fn fire(id: ActivationId, session: SessionId, activations: Vec<NewWork>) -> Fire {
    Fire {
        trigger: ended(id, session, ActivationStatus::Success),
        parameters: RawJson::empty_object(),
        sealed_headers: Vec::new(),
        activations,
        backlog_limit: u32::MAX,
    }
}

fn commit(session: SessionId, fires: Vec<Fire>) -> ShardOp {
    let change = FeedChange { feed: FEED, guard: Guard::Delivery(None), events: 1, gaps: 0, last_gap: None };
    let commit = FeedCommit { session, namespace: namespace(), change, fires, failures: Vec::new() };
    ShardOp::Feed(Arc::new(FeedOp::Commit(commit)))
}

/// A feed's commit with one fire for each of `events`. Their activations count from `first`.
fn commit_events(first: u64, events: Vec<OrderingTerms>) -> ShardOp {
    let fires = (first..).zip(events).map(|(n, terms)| fire(id(1000 + n), ME, vec![ordered(n, terms)]));
    commit(ME, fires.collect())
}

/// Replaces the accepted `flow` by its `first` step.
fn expand(session: SessionId, flow: ActivationId, first: NewWork) -> ShardOp {
    let next = Some(Step { work: first, enclosing: vec![record(flow)] });
    ShardOp::Advance(Arc::new(Advance { session, current: flow, finished: Vec::new(), next }))
}

/// Ends `step`, and continues `flow` with `next` or ends it too.
fn advance(step: Finish, flow: ActivationId, next: Option<NewWork>) -> ShardOp {
    let (session, current) = (step.session, step.record.activation_id);
    let end_of_flow = next.is_none().then(|| ended(flow, session, step.record.response.status));
    let finished = [step].into_iter().chain(end_of_flow).collect();
    let next = next.map(|work| Step { work, enclosing: vec![record(flow)] });
    ShardOp::Advance(Arc::new(Advance { session, current, finished, next }))
}

fn cancel(id: ActivationId) -> ShardOp {
    ShardOp::Cancel(Cancel { namespace: namespace(), id, store: true })
}

fn wake() -> ShardOp {
    ShardOp::Retry(Arc::new(RetryOp::Wake { now_ms: NOW + HOUR }))
}

fn redrive(id: ActivationId, new_id: ActivationId) -> ShardOp {
    let redrive = Redrive { namespace: namespace(), id, new_id, replacement: None, backlog_limit: u32::MAX };
    ShardOp::Retry(Arc::new(RetryOp::Redrive(redrive)))
}

fn purge(id: ActivationId) -> ShardOp {
    ShardOp::Retry(Arc::new(RetryOp::Purge { namespace: namespace(), ids: vec![id] }))
}

/// All rows of the space `S`.
fn stored<S: KeySpace>(shard: &Shard) -> Vec<(S::Key, S::Value)> {
    let rows = shard.state.0.range(vec![S::NUMBER]..vec![S::NUMBER + 1]);
    rows.map(|(key, value)| (common::key::<S>(key).unwrap(), common::value::<S>(value).unwrap())).collect()
}

/// The unfinished work that waits for no predecessor.
fn unblocked(shard: &Shard) -> Vec<ActivationId> {
    stored::<UnfinishedSpace>(shard).into_iter().filter(|(_, work)| !work.is_blocked).map(|(id, _)| id).collect()
}

fn next_attempt(shard: &Shard, failed: ActivationId) -> ActivationId {
    shard.record(failed).unwrap().record.annotations.get(annotation::NEXT_ATTEMPT).unwrap().read().unwrap()
}

#[track_caller]
fn assert_is_idle(shard: &Shard) {
    let permanent = [DAYS, FeedStates::NUMBER, Fences::NUMBER, Level::NUMBER, Usage::NUMBER];
    let leftover = shard.state.0.keys().find(|key| !permanent.contains(&key[0]));
    assert_eq!(leftover.map(hex::encode), None);
}

/// Finishes all work, which must become unblocked one at a time in this `order`.
#[track_caller]
fn assert_runs_in_order(shard: &mut Shard, order: impl IntoIterator<Item = u64>) {
    for n in order {
        assert_eq!(unblocked(shard), [id(n)]);
        shard.run(&finish(id(n), ME, true));
    }
    assert_is_idle(shard);
}

/// Applies an op that must be refused without any effect.
#[track_caller]
fn refusal(shard: &mut Shard, op: &ShardOp) -> OrderingRefusal {
    let before = shard.state.clone();
    let reply = shard.run(op);
    let ShardReply::OrderingRefused(refusal) = reply else { panic!("not refused: {reply:?}") };
    assert!(shard.state == before, "a refused op changed the state");
    *refusal
}

#[test]
fn work_runs_in_the_order_of_acceptance_and_not_of_ids() {
    let mut shard = holding([3, 1, 2].map(|n| ordered(n, key("a"))));
    assert_runs_in_order(&mut shard, [3, 1, 2]);
}

#[test]
fn a_key_belongs_to_one_namespace_and_action() {
    let mut of_other_namespace = ordered(4, key("a"));
    of_other_namespace.if_lost.namespace = EntityName::new("other").unwrap();
    let of_other_action = ordered(3, terms("ns/other", OrderingKeys::single("a")));
    let unordered = new_work(id(5), None, None);
    let shard = holding([ordered(1, key("a")), ordered(2, key("b")), of_other_action, of_other_namespace, unordered]);
    assert_eq!(unblocked(&shard), [1, 2, 3, 4, 5].map(id));
}

#[test]
fn no_op_starts_blocked_work() {
    let mut shard = holding([ordered(1, key("a")), NewWork { started: true, ..ordered(2, key("a")) }]);
    for attempt in [0, 1, u32::MAX] {
        shard.run(&release(id(2), ME, attempt));
        assert_eq!(shard.run(&assign(id(2), ME, attempt)), ShardReply::NotAssigned);
        assert_eq!(shard.run(&start(id(2), ME, attempt)), ShardReply::NotGranted);
    }
    assert_eq!(shard.run(&expand(ME, id(2), new_work(id(3), None, None))), ShardReply::Dropped);
    assert_runs_in_order(&mut shard, [1, 2]);
}

#[test]
fn the_successor_goes_to_the_session_that_ran_its_predecessor() {
    let mut shard = holding([1, 2].map(|n| ordered(n, key("a"))));
    let delivery = |n, owner| UnblockedWork { id: id(n), owner, attempt: 1 };
    assert_eq!(shard.batch.unblocked, [delivery(1, ME)]);
    assert_eq!(shard.run(&start(id(1), PEER, 1)), ShardReply::Granted);
    assert_eq!(shard.run(&start(id(2), PEER, 1)), ShardReply::NotGranted);
    shard.run(&finish(id(1), PEER, false));
    assert_eq!(shard.batch.unblocked, [delivery(2, PEER)]);
    assert_eq!(shard.run(&start(id(2), PEER, 1)), ShardReply::Granted);
    assert!(shard.batch.unblocked.is_empty(), "started work needs no delivery");
}

#[test]
fn the_successor_of_lost_work_is_left_to_recovery() {
    let mut shard = holding([1, 2, 3].map(|n| ordered(n, key("a"))));
    shard.run(&start(id(1), ME, 1));
    assert_eq!(shard.run(&fence(ME)), ShardReply::Fenced { taken_back: 0, lost: 1 });
    assert_eq!(shard.batch.changes, [ShardChange::Finished(id(1)), ShardChange::TakenBack(id(2))]);
    assert_eq!(shard.run(&assign(id(2), PEER, 1)), ShardReply::Assigned);
    assert_eq!(unblocked(&shard), [id(2)]);
}

#[test]
fn a_retry_keeps_its_place_and_a_redrive_goes_to_the_back() {
    let mut shard = holding([new_work(id(1), Some(key("a")), Some(1)), ordered(2, key("a")), ordered(3, key("a"))]);
    shard.run(&fail(id(1), ME));
    let retry = next_attempt(&shard, id(1));
    assert_eq!(unblocked(&shard), [retry]);
    shard.run(&wake());
    shard.run(&fail(retry, ME));
    assert_eq!(shard.run(&redrive(id(1), id(4))), ShardReply::Accepted);
    assert_runs_in_order(&mut shard, [2, 3, 4]);
}

#[test]
fn cancelling_any_position_keeps_the_order_of_the_rest() {
    for cancelled in 1..=3 {
        let mut shard = holding([1, 2, 3].map(|n| ordered(n, key("a"))));
        assert_eq!(shard.run(&cancel(id(cancelled))), ShardReply::Finished);
        shard.run(&submit(ME, ordered(4, key("a"))));
        assert_runs_in_order(&mut shard, (1..=4).filter(|n| *n != cancelled));
    }
}

#[test]
fn a_flow_holds_its_key_until_its_last_step_has_ended() {
    let mut shard = holding([1, 2].map(|n| ordered(n, key("a"))));
    shard.run(&expand(ME, id(1), new_work(id(11), None, None)));
    assert_eq!(unblocked(&shard), [id(11)]);
    shard.run(&advance(ended(id(11), ME, ActivationStatus::Success), id(1), Some(new_work(id(12), None, None))));
    assert_eq!(unblocked(&shard), [id(12)]);
    shard.run(&advance(ended(id(12), ME, ActivationStatus::Success), id(1), None));
    assert_runs_in_order(&mut shard, [2]);
}

/// While its steps run, the id of a flow is neither unfinished nor ended.
#[test]
fn a_repeated_acceptance_of_a_running_flow_is_a_duplicate() {
    let mut shard = holding([ordered(1, key("a"))]);
    shard.run(&expand(ME, id(1), new_work(id(11), None, None)));
    assert_eq!(shard.run(&submit(ME, ordered(1, key("a")))), ShardReply::Duplicate);
    assert_runs_in_order(&mut shard, [11]);
}

#[test]
fn work_with_two_keys_waits_for_both_and_blocks_both() {
    let changes: [&[&str]; 5] = [&["old"], &["new"], &["old", "new"], &["old"], &["new"]];
    let mut shard = holding((1..).zip(changes).map(|(n, keys)| ordered(n, rows("t", keys))));
    for (finished, expected) in [(1, vec![id(2)]), (2, vec![id(3)]), (3, vec![id(4), id(5)])] {
        shard.run(&finish(id(finished), ME, true));
        assert_eq!(unblocked(&shard), expected);
    }
}

#[test]
fn a_full_key_refuses_calls_fires_and_redrives_without_any_effect() {
    let mut shard = holding([new_work(id(9), Some(key("a")), Some(0))]);
    shard.run(&fail(id(9), ME));
    shard.run(&commit_events(1, vec![key("a"); KEY_LIMIT as usize]));
    let call = submit(ME, ordered(5, key("a")));
    let claim =
        KeyClaim { namespace: namespace(), digest: KeyDigest(1), fingerprint: Fingerprint(0), ttl_ms: 9, max_keys: 9 };
    let idempotent_call = ShardOp::Keyed(Arc::new(Keyed { claim, id: id(5), op: call.clone() }));
    let fire = ShardOp::Fire(Arc::new(fire(id(7), ME, vec![ordered(6, key("b")), ordered(5, key("a"))])));
    let expected = OrderingRefusal { action: key("a").action, key: "a".into(), reason: KEY_FULL, acceptable_fires: 0 };
    for op in [&call, &idempotent_call, &fire, &redrive(id(9), id(5))] {
        assert_eq!(refusal(&mut shard, op), expected);
    }
    assert_eq!(shard.run(&submit(ME, ordered(6, key("b")))), ShardReply::Accepted);
    shard.run(&cancel(id(2)));
    assert_eq!(shard.run(&call), ShardReply::Accepted);
    assert_eq!(shard.run(&call), ShardReply::Duplicate);
}

#[test]
fn a_refused_feed_learns_how_many_fires_fit() {
    let mut shard = holding([1, 2].map(|n| ordered(n, key("a"))));
    let events = ["a", "b", "a", "a", "b"].map(key);
    let refused = refusal(&mut shard, &commit_events(3, events.to_vec()));
    assert_eq!((refused.reason, refused.acceptable_fires), (KEY_FULL, 3));
    let reply = shard.run(&commit_events(3, events[..3].to_vec()));
    assert_eq!(reply, ShardReply::Feed(FeedReply::Committed { backlog: 5 }));
}

#[test]
fn a_table_and_its_rows_exclude_each_other() {
    let (table, row) = (rows("t", &[]), rows("t", &["1"]));
    for (first, second, busy_key) in [(&table, &row, "t"), (&row, &table, "t/1")] {
        let refused = refusal(&mut raised(), &commit_events(1, vec![first.clone(), second.clone()]));
        assert_eq!((refused.reason, refused.acceptable_fires), (OrderingRefusalReason::GroupBusy, 1));

        let mut shard = holding([ordered(1, first.clone()), ordered(2, rows("t2", &["1"]))]);
        let later = submit(ME, ordered(3, second.clone()));
        assert_eq!(refusal(&mut shard, &later).key, busy_key);
        shard.run(&finish(id(1), ME, true));
        assert_eq!(shard.run(&later), ShardReply::Accepted);
    }
}
