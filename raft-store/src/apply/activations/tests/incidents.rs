//! Which ends of work count as failures, and the limits of incidents.

use std::sync::Arc;

use protocol::{
    incident::{Finding, IncidentKey, IncidentKind, IncidentOp, MAX_INCIDENTS, MAX_NOTICES, OVERFLOW, RETENTION_MS},
    level::FeatureLevel,
    purge::PurgeOp,
};

use super::{super::incidents, *};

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
        (FeatureLevel::INCARNATIONS, true, "declined"),
        (FeatureLevel::RELEASE_0_6, true, "KeyError: 'card'"),
        (FeatureLevel::RELEASE_0_6, false, "application error: KeyError"),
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
    let mut shard = at_level(FeatureLevel::INCARNATIONS);
    for (n, response) in [(1, declined()), (1, declined()), (2, Response::cancelled()), (9, declined())] {
        shard.run(&end(n, response, true));
    }
    assert_eq!(open(&shard), ["act 1 declined"]);
    shard.run(&fence(ME));
    assert_eq!(open(&shard), ["act 2 The node 'node one' was lost while it ran this activation."]);
}

#[test]
fn work_without_a_record_keeps_no_result_and_a_success_ends_the_incident() {
    let mut shard = at_level(FeatureLevel::INCARNATIONS);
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
    let mut shard = at_level(FeatureLevel::OPERATIONS);
    shard.run(&end(1, declined(), true));
    assert_eq!(shard.run(&fail("act")), ShardReply::LevelTooLow);
    assert!(open(&shard).is_empty());
}

#[test]
fn incidents_and_notices_are_bounded_and_purged() {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::INCARNATIONS));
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
