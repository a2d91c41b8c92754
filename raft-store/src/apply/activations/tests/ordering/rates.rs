//! The rate of starts per ordering key.

use protocol::{
    cancel::{ActiveQuery, ActiveState},
    purge::PurgeOp,
};

use super::*;
use crate::{
    key_spaces::{Backoffs, FirstPauseEnd, KeyPauses, PauseEnds, StartIntervals},
    query::active,
};

const INTERVAL_MS: u64 = 200;

/// A shard at the level of rates that has accepted `works`.
fn rated(works: impl IntoIterator<Item = NewWork>) -> Shard {
    let mut shard = holding(works);
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V8));
    shard
}

fn set_interval(id: ActivationId) -> ShardOp {
    ShardOp::SetStartInterval { id, interval_ms: INTERVAL_MS }
}

/// The end of `id`, whose code has answered after `duration_ms`.
fn answered(id: ActivationId, status: ActivationStatus, duration_ms: u64) -> Finish {
    let response = Response { status, result: None, size: Some(2) };
    let record = Activation { response, duration_ms: Some(duration_ms), ..record(id) };
    Finish { session: ME, record: record.into(), log_parts: 0, store: true }
}

/// Runs `id` with the interval, until now.
#[track_caller]
fn run_for(shard: &mut Shard, id: ActivationId, duration_ms: u64) {
    assert_eq!(shard.run(&set_interval(id)), ShardReply::Accepted);
    shard.run(&ShardOp::Finish(Arc::new(answered(id, ActivationStatus::Success, duration_ms))));
}

fn wake_at(shard: &mut Shard, now_ms: u64) {
    shard.at(now_ms, &ShardOp::Retry(Arc::new(RetryOp::Wake { now_ms })));
}

/// The next work becomes unblocked at `end_ms`, and no sooner.
#[track_caller]
fn assert_pause(shard: &mut Shard, end_ms: u64, next: ActivationId) {
    wake_at(shard, end_ms - 1);
    assert!(!unblocked(shard).contains(&next));
    wake_at(shard, end_ms);
    assert!(unblocked(shard).contains(&next));
}

#[track_caller]
fn assert_no_rate_is_left(shard: &Shard) {
    let spaces = [StartIntervals::NUMBER, KeyPauses::NUMBER, PauseEnds::NUMBER, FirstPauseEnd::NUMBER];
    assert_eq!(shard.state.0.keys().find(|key| spaces.contains(&key[0])), None);
}

#[test]
fn the_next_work_of_a_key_waits_without_an_owner_and_other_keys_do_not() {
    let mut shard = rated([1, 2].map(|n| ordered(n, key("a"))));
    assert_eq!(shard.run(&set_interval(id(2))), ShardReply::Dropped, "it is blocked");
    run_for(&mut shard, id(1), 50);
    assert!(shard.batch.has_new_timer);
    assert_eq!(shard.run(&assign(id(2), ME, 0)), ShardReply::NotAssigned);
    assert_eq!(shard.run(&start(id(2), ME, 1)), ShardReply::NotGranted);
    let query = ActiveQuery { namespace: namespace(), id: Some(id(2)), name: None, limit: 1 };
    assert_eq!(active::list(&shard.state, &query).unwrap()[0].state, ActiveState::RateLimited);

    shard.run(&submit(ME, ordered(3, key("b"))));
    assert_eq!(unblocked(&shard), [id(3)]);
    assert_pause(&mut shard, NOW + 150, id(2));
    assert_eq!(shard.batch.changes, [ShardChange::TakenBack(id(2))]);
    assert_no_rate_is_left(&shard);
}

#[test]
fn the_interval_counts_from_the_latest_time_at_which_the_code_began() {
    let mut cold = answered(id(1), ActivationStatus::Success, 900);
    Arc::make_mut(&mut cold.record).annotations.set("initTime", 880_u64);
    for (end, pause_ms) in [(ShardOp::Finish(Arc::new(cold)), 180), (fence(ME), 200), (cancel(id(1)), 200)] {
        let mut shard = rated([1, 2].map(|n| ordered(n, key("a"))));
        shard.run(&set_interval(id(1)));
        shard.run(&start(id(1), ME, 1));
        shard.at(NOW + 3000, &end);
        assert_pause(&mut shard, NOW + 3000 + pause_ms, id(2));
    }

    let mut shard = rated([1, 2].map(|n| ordered(n, key("a"))));
    run_for(&mut shard, id(1), INTERVAL_MS);
    assert_eq!(shard.unfinished(id(2)).unwrap().owner, Some(ME), "slow work needs no pause");
    assert_no_rate_is_left(&shard);
}

#[test]
fn a_pause_outlasts_the_work_of_its_key() {
    let mut shard = rated([ordered(1, key("a"))]);
    run_for(&mut shard, id(1), 0);
    for n in [2, 3] {
        shard.run(&submit(ME, ordered(n, key("a"))));
    }
    shard.run(&cancel(id(2)));
    assert_pause(&mut shard, NOW + INTERVAL_MS, id(3));
}

#[test]
fn work_with_two_keys_waits_for_both_pauses() {
    let changes: [&[&str]; 3] = [&["old"], &["new"], &["old", "new"]];
    let mut shard = rated((1..).zip(changes).map(|(n, keys)| ordered(n, rows("t", keys))));
    run_for(&mut shard, id(1), 10);
    run_for(&mut shard, id(2), 100);
    assert_pause(&mut shard, NOW + 190, id(3));
}

#[test]
fn a_retry_waits_for_the_interval_and_a_flow_counts_once() {
    let mut shard = rated([new_work(id(1), Some(key("a")), Some(1))]);
    shard.run(&set_interval(id(1)));
    shard.run(&ShardOp::Finish(Arc::new(answered(id(1), ActivationStatus::ApplicationError, 10))));
    assert_eq!(stored::<Backoffs>(&shard), [((NOW + 190, next_attempt(&shard, id(1))), ())]);

    let mut shard = rated([1, 2].map(|n| ordered(n, key("a"))));
    shard.run(&set_interval(id(1)));
    shard.run(&expand(ME, id(1), new_work(id(11), None, None)));
    assert_eq!(unblocked(&shard), [id(11)]);
    let finished = [(11, 20), (1, 30)].map(|(n, ms)| answered(id(n), ActivationStatus::Success, ms)).to_vec();
    shard.run(&ShardOp::Advance(Arc::new(Advance { session: ME, current: id(11), finished, next: None })));
    assert_pause(&mut shard, NOW + 170, id(2));
    assert_no_rate_is_left(&shard);
}

#[test]
fn keys_that_are_used_once_leave_nothing_and_no_op_ends_them_all() {
    let mut shard = rated((0..1500).map(|n| ordered(n, key(&n.to_string()))));
    (0..1500).for_each(|n| run_for(&mut shard, id(n), 0));
    wake_at(&mut shard, NOW + INTERVAL_MS);
    assert_eq!(stored::<KeyPauses>(&shard).len(), 1500 - 1024);
    wake_at(&mut shard, NOW + INTERVAL_MS);
    assert_no_rate_is_left(&shard);
}

#[test]
fn a_purge_removes_the_pauses_of_its_namespace() {
    let mut shard = rated([ordered(1, key("a"))]);
    shard.run(&set_interval(id(1)));
    shard.run(&finish(id(1), ME, false));
    for (name, left) in [("other", 1), ("ns", 0)] {
        shard.run(&ShardOp::Purge(Arc::new(PurgeOp::Remainder { namespace: EntityName::new(name).unwrap() })));
        assert_eq!([stored::<KeyPauses>(&shard).len(), stored::<PauseEnds>(&shard).len()], [left; 2]);
    }
    wake_at(&mut shard, NOW + INTERVAL_MS);
    assert_no_rate_is_left(&shard);
}
