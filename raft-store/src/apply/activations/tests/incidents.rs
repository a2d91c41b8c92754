//! Which ends of work count as failures, and the limits of incidents.

use std::sync::Arc;

use protocol::{
    call_stats::AddCalls,
    incident::{
        Finding, IncidentKey, IncidentKind, IncidentOp, MAX_INCIDENTS, MAX_NOTICES, OVERFLOW, RETENTION_MS,
        window::{CallFailures, DirectCalls},
    },
    level::FeatureLevel,
    purge::PurgeOp,
    usage::BatchId,
};

use super::{super::incidents, *};
use crate::key_spaces::CallWindows;

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };

fn at_level(level: FeatureLevel) -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(level));
    (1..=3).for_each(|n| assert_eq!(shard.run(&accept(id(n), ME, true, 10)), ShardReply::Accepted));
    shard
}

fn end(n: u64, response: Response, store: bool) -> ShardOp {
    let record = Arc::new(Activation { response, ..record(id(n)) });
    ShardOp::Finish(Arc::new(Finish { session: ME, record, log_parts: 0, store }))
}

fn declined() -> Response {
    Response::failure(ActivationStatus::ApplicationError, "declined")
}

fn open(shard: &Shard) -> Vec<String> {
    let all = incidents::list(&shard.state, Some(&namespace())).unwrap();
    all.iter()
        .filter(|(_, it)| it.is_open())
        .map(|(key, it)| format!("{} {} {}", key.name, it.count, it.message))
        .collect()
}

#[test]
fn an_incident_names_the_cause_from_level_6_and_only_its_headline_without_a_record() {
    for (level, store, expected) in [
        (FeatureLevel::V5, true, "declined"),
        (FeatureLevel::V6, true, "KeyError: 'card'"),
        (FeatureLevel::V6, false, "application error: KeyError"),
    ] {
        let (mut shard, mut record) = (at_level(level), Activation { response: declined(), ..record(id(1)) });
        record.annotations.set(protocol::error_cause::ANNOTATION, protocol::RawJson::string("KeyError: 'card'"));
        shard.run(&ShardOp::Finish(Arc::new(Finish { session: ME, record: Arc::new(record), log_parts: 0, store })));
        assert!(open(&shard)[0].ends_with(&format!(" 1 {expected}")), "{:?}", open(&shard));
    }
}

fn key(name: &str) -> IncidentKey {
    IncidentKey::new(&namespace(), IncidentKind::Work, name)
}

fn fail(name: &str) -> ShardOp {
    let finding = Finding::Failed { message: "secret".to_owned(), activation: None, serial: None };
    ShardOp::Incident(Arc::new(IncidentOp::Observe { key: key(name), finding }))
}

fn advance(name: &str) -> ShardOp {
    ShardOp::Incident(Arc::new(IncidentOp::Advance { key: key(name), masked: "***".to_owned() }))
}

#[test]
fn accepted_work_counts_once_and_blocking_or_cancelled_calls_do_not() {
    let mut shard = at_level(FeatureLevel::V5);
    for (n, response) in [(1, declined()), (1, declined()), (2, Response::cancelled()), (9, declined())] {
        shard.run(&end(n, response, true));
    }
    assert_eq!(open(&shard), ["act 1 declined"]);
    shard.run(&fence(ME));
    assert_eq!(open(&shard), ["act 2 The node 'node one' was lost while it ran this activation."]);
}

#[test]
fn work_without_a_record_keeps_no_result_and_a_success_ends_the_incident() {
    let mut shard = at_level(FeatureLevel::V5);
    shard.run(&end(1, declined(), false));
    assert_eq!(open(&shard), ["act 1 application error"]);
    shard.run(&advance("act"));
    shard.run(&finish(id(2), ME, false));
    assert!(open(&shard).is_empty());
    for now_ms in [NOW + HOUR, NOW + HOUR, NOW + RETENTION_MS] {
        shard.at(now_ms, &advance("act"));
    }
    assert_eq!(incidents::notices(&shard.state, &namespace(), 0).unwrap().newest, 2);
    assert_eq!(incidents::list(&shard.state, None).unwrap(), []);
}

#[test]
fn an_earlier_level_stores_no_incident() {
    let mut shard = at_level(FeatureLevel::V4);
    shard.run(&end(1, declined(), true));
    assert_eq!(shard.run(&fail("act")), ShardReply::LevelTooLow);
    assert!(open(&shard).is_empty());
}

#[test]
fn incidents_and_notices_are_bounded_and_purged() {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V5));
    for n in 0..MAX_INCIDENTS + 2 {
        shard.run(&fail(&n.to_string()));
    }
    assert_eq!(open(&shard).len(), MAX_INCIDENTS as usize + 1);
    assert!(open(&shard).contains(&format!("{OVERFLOW} 2 secret")));
    for n in 0..MAX_NOTICES + 3 {
        shard.at(NOW + 2 * n * HOUR, &fail("0"));
        shard.at(NOW + (2 * n + 1) * HOUR, &advance("0"));
    }
    let page = incidents::notices(&shard.state, &namespace(), 1).unwrap();
    assert_eq!((page.missed, page.notices[0].number, page.notices[0].incident.message.as_str()), (2, 4, "***"));

    shard.run(&ShardOp::Purge(Arc::new(PurgeOp::Remainder { namespace: namespace() })));
    assert!(open(&shard).is_empty());
    assert_eq!(incidents::notices(&shard.state, &namespace(), 0).unwrap(), Default::default());
}

#[test]
fn an_attended_task_or_a_late_web_call_opens_no_incident_from_level_6() {
    let (attended, web) = (protocol::task::annotation::ATTENDED, protocol::call_stats::HTTP_STATUS);
    let (old, new) = (FeatureLevel::V5, FeatureLevel::V6);
    for (mark, level, expected) in [(attended, old, 1), (attended, new, 0), (web, old, 1), (web, new, 0)] {
        let (mut shard, mut record) = (at_level(level), Activation { response: declined(), ..record(id(1)) });
        record.annotations.set(mark, true);
        shard.run(&ShardOp::Finish(Arc::new(Finish {
            session: ME,
            record: Arc::new(record),
            log_parts: 0,
            store: true,
        })));
        assert_eq!(open(&shard).len(), expected);
    }
}

fn shop(kind: IncidentKind) -> IncidentKey {
    IncidentKey::new(&namespace(), kind, "shop")
}

fn observe(kind: IncidentKind, finding: Finding) -> ShardOp {
    ShardOp::Incident(Arc::new(IncidentOp::Observe { key: shop(kind), finding }))
}

fn down(kind: IncidentKind) -> ShardOp {
    observe(kind, Finding::Down { message: "down".to_owned(), count: 1 })
}

fn failed_calls(sequence: u64, count: u64) -> ShardOp {
    let failures = CallFailures {
        count,
        first_ms: NOW,
        earlier_successes: 0,
        later_successes: 0,
        cause: "no".to_owned(),
        activation: None,
        threshold: Default::default(),
    };
    let direct = vec![DirectCalls { key: shop(IncidentKind::Calls), calls: count, failures: Some(failures) }];
    ShardOp::AddCalls(Arc::new(AddCalls {
        session: ME,
        batch: BatchId { process: 1, sequence },
        rows: Vec::new(),
        direct,
    }))
}

#[test]
fn the_incident_of_a_rule_needs_level_6() {
    assert_eq!(at_level(FeatureLevel::V5).run(&down(IncidentKind::Rule)), ShardReply::LevelTooLow);
}

#[test]
fn failed_calls_count_once_and_towards_one_incident() {
    let mut shard = at_level(FeatureLevel::V6);
    for sequence in [1, 1, 2] {
        shard.run(&failed_calls(sequence, 3));
    }
    assert_eq!(open(&shard), ["shop 6 6 of 6 calls failed within 5 minutes. The latest: no"]);
    shard.run(&observe(IncidentKind::Calls, Finding::Dismissed));
    shard.run(&failed_calls(3, 4));
    assert!(open(&shard).is_empty());
}

#[test]
fn only_an_announced_outage_of_an_app_covers_its_failed_requests() {
    for (elapsed_ms, expected) in [(0, 2), (HOUR, 1)] {
        let mut shard = at_level(FeatureLevel::V6);
        shard.run(&down(IncidentKind::App));
        let advance = IncidentOp::Advance { key: shop(IncidentKind::App), masked: String::new() };
        shard.at(NOW + elapsed_ms, &ShardOp::Incident(Arc::new(advance)));
        shard.at(NOW + elapsed_ms, &failed_calls(1, 5));
        assert_eq!(open(&shard).len(), expected);
    }
}

#[test]
fn a_window_expires_unless_it_has_an_incident_and_is_purged() {
    let has_window =
        |shard: &Shard| crate::apply::get::<CallWindows>(&shard.state, &shop(IncidentKind::Calls)).unwrap().is_some();
    for (failures, elapsed_ms, is_kept) in [(4, 0, true), (4, HOUR, false), (5, HOUR, true)] {
        let mut shard = Shard::default();
        shard.run(&ShardOp::RaiseLevel(FeatureLevel::V6));
        shard.run(&failed_calls(1, failures));
        shard.at(NOW + elapsed_ms, &ShardOp::DropBefore { day: 1 });
        assert_eq!(has_window(&shard), is_kept);
        shard.run(&ShardOp::Purge(Arc::new(PurgeOp::Remainder { namespace: namespace() })));
        assert!(!has_window(&shard));
    }
}
