//! The indexes of tasks, skipped ticks, and the redrives of schedules.

use std::{ops::ControlFlow, sync::Arc};

use protocol::{
    cancel::{ActiveQuery, Cancel},
    level::FeatureLevel,
    purge::PurgeOp,
    retry::{DeadLetterSize, Redrive, RetryOp, RetryPolicy, RetryTerms, WhenFull},
    task::{Task, annotation, filter_name},
    work::{Fire, NewWork},
};

use super::*;
use crate::{
    key_spaces::{ByName, FireInputs, UnfinishedTasks},
    query::active,
};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const PEER: SessionId = SessionId { node: NodeId(2), incarnation: 1 };
const NIGHTLY: &str = "schedule.nightly";

fn raised() -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V4));
    shard
}

fn task_record(n: u64, process: &str) -> Activation {
    let task = Task { process: process.to_owned(), command: "true".to_owned(), timeout_ms: 1000 };
    Activation { annotations: Parameters(vec![task.annotation()]), ..record(id(n)) }
}

/// A fire with the id `100 + n` that accepts the task `n`.
fn tick(n: u64, process: &str, work: Vec<u8>) -> ShardOp {
    ShardOp::Fire(Arc::new(Fire {
        trigger: Finish { session: ME, record: record(id(100 + n)).into(), log_parts: 0, store: false },
        parameters: RawJson::empty_object(),
        sealed_headers: vec![],
        activations: vec![NewWork { work, if_lost: task_record(n, process), started: false }],
        backlog_limit: 9,
    }))
}

fn finish_task(n: u64, store: bool) -> ShardOp {
    ShardOp::Finish(Arc::new(Finish { session: PEER, record: task_record(n, NIGHTLY).into(), log_parts: 0, store }))
}

fn is_skipped(shard: &Shard, n: u64) -> bool {
    shard.record(id(n)).is_some_and(|stored| stored.record.annotations.get(annotation::SKIPPED).is_some())
}

fn indexed(shard: &Shard) -> usize {
    let mut count = 0;
    common::scan_prefix(&shard.state, &[UnfinishedTasks::NUMBER], &mut |_, _| {
        count += 1;
        Ok(ControlFlow::Continue(()))
    })
    .unwrap();
    count
}

#[test]
fn a_tick_is_skipped_until_the_previous_one_has_ended_in_any_way() {
    let cancel = ShardOp::Cancel(Cancel { namespace: namespace(), id: id(1), store: false });
    for (end, is_recorded) in
        [(finish_task(1, true), true), (finish_task(1, false), false), (cancel, true), (fence(PEER), true)]
    {
        let mut shard = raised();
        shard.run(&tick(1, NIGHTLY, vec![1]));
        shard.run(&start(id(1), PEER, 0));
        assert_eq!(shard.run(&tick(2, NIGHTLY, vec![1])), ShardReply::Accepted);
        assert!(is_skipped(&shard, 2) && shard.backlog() == 1);
        assert_eq!(common::get::<FireInputs>(&shard.state, &id(102)).unwrap(), None);

        shard.run(&end);
        assert_eq!((indexed(&shard), shard.record(id(1)).is_some()), (0, is_recorded), "{end:?}");
        shard.run(&tick(3, NIGHTLY, vec![1]));
        assert!(shard.unfinished(id(3)).is_some(), "{end:?}");
    }
}

#[test]
fn a_retry_in_backoff_skips_only_the_ticks_of_its_own_schedule() {
    let policy = Some(RetryPolicy { max: 1, backoff_ms: 100 });
    let terms = RetryTerms { policy, limit: DeadLetterSize { count: 9, bytes: 999 }, when_full: WhenFull::Refuse };
    let mut shard = raised();
    shard.run(&tick(1, NIGHTLY, terms.attach(b"payload")));
    shard.run(&start(id(1), PEER, 0));
    shard.run(&fence(PEER));
    for (n, process) in [(2, NIGHTLY), (3, "schedule.night"), (4, "run"), (5, "run")] {
        shard.run(&tick(n, process, vec![1]));
        assert_eq!(is_skipped(&shard, n), n == 2, "{n}");
    }
}

#[test]
fn unfinished_tasks_are_listed_only_for_their_app_and_namespace() {
    let mut shard = raised();
    shard.run(&tick(1, "run", vec![1]));
    shard.run(&accept(id(2), ME, false, 9));
    let count = |namespace: &str, app: Option<&str>, id: Option<ActivationId>| {
        let (namespace, name) = (EntityName::new(namespace).unwrap(), app.map(str::to_owned));
        active::list_tasks(&shard.state, &ActiveQuery { namespace, id, name, limit: 9 }).unwrap().len()
    };
    assert_eq!([count("ns", None, None), count("ns", Some("act"), None), count("ns", None, Some(id(1)))], [1; 3]);
    assert_eq!([count("ns", Some("ac"), None), count("ns", None, Some(id(2)))], [0; 2]);
    assert_eq!([count("n", None, None), count("n", None, Some(id(1)))], [0; 2]);
}

#[test]
fn a_purge_removes_a_task_from_the_lists_of_its_app_and_process() {
    let listed = |shard: &Shard| {
        let keys =
            [None, Some(NIGHTLY)].map(|process| (id(1).day(), namespace(), filter_name("act", process), NOW, id(1)));
        keys.map(|key| common::get::<ByName>(&shard.state, &key).unwrap().is_some())
    };
    let mut shard = raised();
    shard.run(&finish_task(1, true));
    assert_eq!(listed(&shard), [true; 2]);
    shard.run(&ShardOp::Purge(Arc::new(PurgeOp::Records { namespace: namespace(), records: vec![(NOW, id(1))] })));
    assert_eq!(listed(&shard), [false; 2]);
}

fn retryable(max: u32) -> Vec<u8> {
    let policy = Some(RetryPolicy { max, backoff_ms: 100 });
    RetryTerms { policy, limit: DeadLetterSize { count: 9, bytes: 999 }, when_full: WhenFull::Refuse }
        .attach(b"payload")
}

fn fail_run(activation_id: ActivationId) -> ShardOp {
    let response = Response::failure(ActivationStatus::ApplicationError, "no");
    let record = Activation { activation_id, response, ..task_record(0, NIGHTLY) };
    ShardOp::Finish(Arc::new(Finish { session: PEER, record: record.into(), log_parts: 0, store: true }))
}

/// Redrives the dead letter `n` as the task `10 + n`. A key has room for three.
fn redrive(n: u64) -> ShardOp {
    let redrive =
        Redrive { namespace: namespace(), id: id(n), new_id: id(10 + n), replacement: None, backlog_limit: 30 };
    ShardOp::Retry(Arc::new(RetryOp::Redrive(redrive)))
}

/// A shard at level 4 in which the runs 1 to 3 are dead letters.
fn with_dead_letters() -> Shard {
    let mut shard = raised();
    for n in 1..=3 {
        shard.run(&tick(n, NIGHTLY, retryable(0)));
        shard.run(&fail_run(id(n)));
    }
    shard
}

fn may_start(shard: &Shard, n: u64) -> bool {
    shard.unfinished(id(n)).is_some_and(|run| !run.is_blocked)
}

#[test]
fn redrives_wait_for_the_retries_of_a_tick_and_for_each_other() {
    let mut shard = with_dead_letters();
    shard.run(&tick(4, NIGHTLY, retryable(1)));
    shard.run(&start(id(4), PEER, 0));
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V5));
    assert_eq!([1, 2].map(|n| shard.run(&redrive(n))), [ShardReply::Accepted, ShardReply::Accepted]);
    assert!(matches!(shard.run(&redrive(3)), ShardReply::OrderingRefused(_)));
    assert_eq!(shard.unfinished(id(4)).unwrap().started, Some(PEER));

    shard.run(&fail_run(id(4)));
    assert_eq!([11, 12].map(|n| may_start(&shard, n)), [false, false]);
    let retry: ActivationId =
        shard.record(id(4)).unwrap().record.annotations.get("nextAttempt").unwrap().read().unwrap();
    shard.run(&fail_run(retry));
    assert_eq!([11, 12].map(|n| may_start(&shard, n)), [true, false]);
    shard.run(&tick(5, NIGHTLY, vec![1]));
    assert!(is_skipped(&shard, 5));

    shard.run(&ShardOp::Cancel(Cancel { namespace: namespace(), id: id(11), store: true }));
    assert!(may_start(&shard, 12));
    shard.run(&finish_task(12, true));
    shard.run(&redrive(3));
    assert!(may_start(&shard, 13));
}

#[test]
fn level_4_applies_redrives_as_released_and_level_5_adds_none_to_overlapping_runs() {
    let mut shard = with_dead_letters();
    for n in [1, 2] {
        shard.run(&redrive(n));
        assert!(may_start(&shard, 10 + n));
    }
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V5));
    assert!(matches!(shard.run(&redrive(3)), ShardReply::OrderingRefused(_)));
    shard.run(&finish_task(11, true));
    assert_eq!(shard.run(&redrive(3)), ShardReply::Accepted);
    assert_eq!([12, 13].map(|n| may_start(&shard, n)), [true, false]);
}

#[test]
fn the_run_of_a_deleted_app_skips_no_tick_of_its_successor() {
    let mut shard = raised();
    shard.run(&tick(1, NIGHTLY, vec![1]));
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V5));
    for (n, incarnation) in [(2, 7_u64), (3, 7), (4, 8)] {
        let ShardOp::Fire(mut fire) = tick(n, NIGHTLY, vec![1]) else { unreachable!() };
        Arc::make_mut(&mut fire).activations[0].if_lost.annotations.set(annotation::INCARNATION, incarnation);
        shard.run(&ShardOp::Fire(fire));
        assert_eq!(is_skipped(&shard, n), n == 3, "{n}");
    }
}
