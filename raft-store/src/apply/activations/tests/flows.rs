//! Fires, steps and the feature level that allows them.

use std::sync::Arc;

use protocol::{
    level::FeatureLevel,
    work::{AcceptStep, Advance, Fire, NewWork, Step},
};

use super::*;
use crate::key_spaces::{CountByHour, FireInputs, Level};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const FLOW: u64 = 100;

fn raised() -> Shard {
    let mut shard = Shard::default();
    assert_eq!(shard.run(&ShardOp::RaiseLevel(FeatureLevel::V2)), ShardReply::LevelRaised);
    shard
}

fn new_work(n: u64, started: bool) -> NewWork {
    NewWork { work: vec![1], if_lost: record(id(n)), started }
}

fn ended(n: u64, result: Option<&str>) -> Finish {
    let mut record = record(id(n));
    record.response.result = result.map(RawJson::string);
    Finish { session: ME, record: record.into(), log_parts: 0, store: true }
}

fn fire(rules: &[u64], backlog_limit: u32) -> ShardOp {
    ShardOp::Fire(Arc::new(Fire {
        trigger: ended(0, Some("payload")),
        parameters: RawJson::empty_object(),
        sealed_headers: vec![],
        activations: rules.iter().map(|n| new_work(*n, false)).collect(),
        backlog_limit,
    }))
}

fn step(n: u64, started: bool) -> Step {
    Step { work: new_work(n, started), enclosing: vec![record(id(FLOW))] }
}

fn accept_step(n: u64, started: bool) -> ShardOp {
    ShardOp::AcceptStep(Arc::new(AcceptStep { owner: ME, step: step(n, started), backlog_limit: 1 }))
}

fn advance(current: u64, finished: Vec<Finish>, next: Option<Step>) -> ShardOp {
    ShardOp::Advance(Arc::new(Advance { session: ME, current: id(current), finished, next }))
}

/// Whether the state holds only records, fences and the level.
fn is_settled(shard: &Shard) -> bool {
    shard.state.0.keys().all(|key| [0x20, 0x25, Level::NUMBER].contains(&key[0]))
}

fn record_count(shard: &Shard) -> u64 {
    let key = (id(0).day(), namespace(), super::super::hour_of(NOW));
    common::get::<CountByHour>(&shard.state, &key).unwrap().unwrap_or(0)
}

#[test]
fn a_shard_at_level_1_stores_nothing_of_level_2() {
    let mut shard = Shard::default();
    for op in [fire(&[1], 9), accept_step(1, false), advance(1, vec![ended(1, None)], None)] {
        assert_eq!(shard.run(&op), ShardReply::LevelTooLow);
    }
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V1));
    assert_eq!(shard.state, MapState::default());

    let mut shard = raised();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V1));
    assert_eq!(shard.run(&fire(&[1], 9)), ShardReply::Accepted, "a level is never lowered");
}

#[test]
fn a_fire_keeps_one_input_until_its_last_activation_ends() {
    let mut shard = raised();
    assert_eq!(shard.run(&fire(&[1, 2], 0)), ShardReply::BacklogFull { count: 0 });
    assert_eq!(shard.state, raised().state);
    assert_eq!(shard.run(&fire(&[1, 2], 1)), ShardReply::Accepted);
    assert_eq!(shard.run(&fire(&[1, 2], 9)), ShardReply::Duplicate);
    assert_eq!((shard.backlog(), record_count(&shard)), (2, 1));

    shard.run(&finish(id(1), ME, true));
    shard.run(&finish(id(1), ME, true));
    let input = common::get::<FireInputs>(&shard.state, &id(0)).unwrap().unwrap();
    assert_eq!(input.payload, RawJson::string("payload"));
    shard.run(&start(id(2), ME, 0));
    shard.run(&fence(ME));
    assert!(is_settled(&shard));
    assert_eq!(record_count(&shard), 3);
}

#[test]
fn a_withdrawn_fire_does_not_commit_later() {
    let mut shard = raised();
    assert_eq!(shard.run(&finish(id(0), ME, false)), ShardReply::Finished);
    shard.run(&fire(&[1], 9));
    assert_eq!((shard.backlog(), record_count(&shard)), (0, 0));
}

#[test]
fn advancing_is_idempotent_and_ignores_the_backlog_limit() {
    let mut shard = raised();
    assert_eq!(shard.run(&accept_step(1, true)), ShardReply::Accepted);
    assert_eq!(shard.run(&accept_step(9, true)), ShardReply::BacklogFull { count: 1 });
    let first = advance(1, vec![ended(1, Some("one"))], Some(step(2, true)));
    let last = advance(2, vec![ended(2, Some("two")), ended(FLOW, None)], None);
    for _ in 0..2 {
        assert_eq!(shard.run(&first), ShardReply::Advanced);
        assert_eq!((shard.backlog(), record_count(&shard)), (1, 1));
    }
    assert_eq!(shard.run(&last), ShardReply::Advanced);
    let settled = shard.state.clone();
    for late in [first, last, accept_step(1, true), accept_step(2, true)] {
        shard.run(&late);
    }
    assert_eq!(shard.state, settled);
    assert!(is_settled(&shard));
    assert_eq!(shard.record(id(FLOW)).unwrap().record.response.result, Some(RawJson::string("two")));
}

#[test]
fn a_fence_fails_the_flow_only_if_its_step_had_started() {
    let mut shard = raised();
    shard.run(&accept_step(1, false));
    assert_eq!(shard.run(&fence(ME)), ShardReply::Fenced { taken_back: 1, lost: 0 });
    assert_eq!(record_count(&shard), 0);

    let other = session(2, 1);
    shard.run(&assign(id(1), other, 1));
    assert_eq!(shard.run(&start(id(1), other, 1)), ShardReply::Granted);
    assert_eq!(shard.run(&fence(other)), ShardReply::Fenced { taken_back: 0, lost: 1 });
    let (step, flow) = (shard.record(id(1)).unwrap().record, shard.record(id(FLOW)).unwrap().record);
    assert_eq!((flow.response.status, &flow.response), (ActivationStatus::WhiskError, &step.response));
    assert!(is_settled(&shard));
}

#[test]
fn a_step_that_was_given_up_has_no_successor() {
    let mut shard = raised();
    shard.run(&accept_step(1, true));
    // The node that forwarded the step lost contact, and ends step and flow in one batch with other work.
    let other = session(2, 1);
    let ops = [1, FLOW, 7, 8].map(|n| finish(id(n), other, true));
    shard.batch = Batch::of(&shard.state, ops.iter()).unwrap();
    let replies = ops.map(|op| shard.run(&op));
    assert_eq!(replies[..2], [ShardReply::Finished, ShardReply::Dropped]);
    assert_eq!(shard.run(&advance(1, vec![ended(1, None)], Some(step(2, true)))), ShardReply::Dropped);
    assert_eq!(record_count(&shard), 4);
    assert!(is_settled(&shard));
}

#[test]
fn a_flow_that_was_recorded_as_failed_runs_no_further_step() {
    let mut shard = raised();
    shard.run(&accept_step(1, true));
    shard.run(&finish(id(FLOW), session(2, 1), true));
    assert_eq!(shard.run(&advance(1, vec![ended(1, None)], Some(step(2, true)))), ShardReply::Dropped);
    assert_eq!(record_count(&shard), 2);
    assert!(is_settled(&shard));
}

#[test]
fn the_activation_of_a_rule_is_replaced_by_its_first_step() {
    let mut shard = raised();
    shard.run(&fire(&[FLOW], 9));
    let expand = advance(FLOW, vec![], Some(step(1, false)));
    assert_eq!([shard.run(&expand), shard.run(&expand)], [ShardReply::Advanced, ShardReply::Advanced]);
    assert_eq!((shard.backlog(), shard.run(&start(id(FLOW), ME, 0))), (1, ShardReply::NotGranted));
    assert_eq!(shard.run(&advance(FLOW, vec![], Some(step(2, false)))), ShardReply::Dropped, "it is replaced once");
    shard.run(&advance(1, vec![ended(1, Some("one")), ended(FLOW, None)], None));
    assert_eq!(record_count(&shard), 3);
    assert!(is_settled(&shard));
}

#[test]
fn only_its_owner_replaces_the_activation_of_a_rule() {
    let mut shard = raised();
    shard.run(&fire(&[FLOW], 9));
    shard.run(&release(id(FLOW), ME, 0));
    let released = shard.state.clone();
    assert_eq!(shard.run(&advance(FLOW, vec![], Some(step(1, false)))), ShardReply::Dropped);
    assert_eq!(shard.state, released);
}
