//! The errors and incidents of events that active rules have dropped.

use std::sync::Arc;

use protocol::{
    FullyQualifiedName, Revision,
    call_stats::{CallType, Callee},
    entity::{RuleLink, RuleStatus},
    feed::{FeedChange, FeedCommit, FeedId, FeedOp, Guard, Progress},
    incident::{Finding, Incident, IncidentKey, IncidentKind, IncidentOp},
    level::FeatureLevel,
    messages,
    purge::PurgeOp,
    retry::annotation::WITHDRAWN,
    rule_log::{self, RuleLine},
    work::{Advance, Fire},
};

use super::{super::incidents, *};
use crate::key_spaces::{CalleeTotals, Incidents, Usage};

const LEVEL: FeatureLevel = FeatureLevel::V7;

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };

fn at_level(level: FeatureLevel) -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(level));
    shard
}

fn link(rule: &str) -> RuleLink {
    let name = |name| FullyQualifiedName::parse(&format!("ns/{name}")).unwrap();
    RuleLink { rule: name(rule), action: name("mail"), status: RuleStatus::Active }
}

fn refused(rule: &str) -> RuleLine {
    RuleLine::not_invoked(&link(rule), ActivationStatus::ApplicationError, "Too many.")
}

fn invoked(rule: &str) -> RuleLine {
    RuleLine::invoked(&link(rule), id(1000))
}

fn inactive(rule: &str) -> RuleLine {
    let link = link(rule);
    RuleLine::not_invoked(&link, ActivationStatus::ApplicationError, &messages::rule_inactive(&link.rule, &link.action))
}

fn event(n: u64, lines: &[RuleLine], store: bool) -> Fire {
    let mut record = Activation { end_ms: None, duration_ms: None, ..record(id(n)) };
    rule_log::write(&mut record, lines);
    Fire {
        trigger: Finish { session: ME, record: record.into(), log_parts: 0, store },
        parameters: RawJson::empty_object(),
        sealed_headers: Vec::new(),
        activations: Vec::new(),
        backlog_limit: 9,
    }
}

fn fire(n: u64, lines: &[RuleLine]) -> ShardOp {
    ShardOp::Fire(Arc::new(event(n, lines, true)))
}

fn key(rule: &str) -> IncidentKey {
    IncidentKey::new(&namespace(), IncidentKind::Rule, rule)
}

fn check(rule: &str, finding: Finding) -> ShardOp {
    ShardOp::Incident(Arc::new(IncidentOp::Observe { key: key(rule), finding }))
}

fn down(rule: &str) -> ShardOp {
    check(rule, Finding::Down { message: "gone".to_owned(), count: 1 })
}

fn incident(shard: &Shard, rule: &str) -> Incident {
    common::get::<Incidents>(&shard.state, &key(rule)).unwrap().unwrap()
}

fn open(shard: &Shard) -> Vec<String> {
    let all = incidents::list(&shard.state, None).unwrap();
    all.iter().filter(|(_, it)| it.is_open()).map(|(key, it)| format!("{} {}", key.name, it.count)).collect()
}

fn errors(shard: &Shard) -> u64 {
    let key = (namespace(), Callee { name: "act".into(), call_type: CallType::Trigger });
    common::get::<CalleeTotals>(&shard.state, &key).unwrap().map_or(0, |totals| totals.counts.errors)
}

#[test]
fn each_active_rule_counts_once_with_or_without_a_record_and_until_a_purge() {
    for store in [true, false] {
        let mut shard = at_level(LEVEL);
        let lines = [refused("a"), refused("b"), invoked("c"), inactive("d")];
        let op = ShardOp::Fire(Arc::new(event(1, &lines, store)));
        assert_eq!([shard.run(&op), shard.run(&op)], [ShardReply::Accepted, ShardReply::Duplicate]);
        assert_eq!(open(&shard), ["a 1", "b 1"]);
        assert_eq!((errors(&shard), incident(&shard, "a").activation), (2, store.then_some(id(1))));
        assert!(!common::has_prefix(&shard.state, &[Usage::NUMBER]).unwrap());

        shard.run(&fire(2, &[invoked("a"), inactive("b")]));
        assert_eq!(open(&shard), ["b 1"]);
        let records = vec![(NOW, id(1)), (NOW, id(2))];
        shard.run(&ShardOp::Purge(Arc::new(PurgeOp::Records { namespace: namespace(), records })));
        shard.run(&ShardOp::Purge(Arc::new(PurgeOp::Remainder { namespace: namespace() })));
        assert_eq!((errors(&shard), open(&shard).len()), (0, 0));
    }
}

#[test]
fn a_shard_at_level_6_neither_counts_a_refusal_nor_ends_an_incident() {
    let mut shard = at_level(FeatureLevel::V6);
    shard.run(&down("b"));
    shard.run(&fire(1, &[refused("a"), invoked("b")]));
    assert_eq!(open(&shard), ["b 1"]);
    assert_eq!(errors(&shard), 0);
}

#[test]
fn only_a_run_ends_the_incident_of_a_rule_that_has_dropped_an_event_and_it_is_still_announced() {
    let mut shard = at_level(LEVEL);
    for op in [down("a"), fire(1, &[refused("a")]), down("a"), check("a", Finding::Healthy)] {
        shard.run(&op);
        assert_eq!(open(&shard), ["a 1"]);
    }
    shard.run(&fire(2, &[invoked("a")]));
    assert!(open(&shard).is_empty());
    assert!(incident(&shard, "a").has_unannounced_failures());

    shard.run(&down("b"));
    shard.run(&check("b", Finding::Healthy));
    shard.run(&fire(3, &[refused("c")]));
    shard.run(&check("c", Finding::Dismissed));
    assert!(open(&shard).is_empty());
}

#[test]
fn the_last_event_of_a_feeds_batch_decides_whether_the_incident_stays_open() {
    for (failed, expected) in [(1, &[][..]), (3, &["a 1"])] {
        let (mut shard, feed) = (at_level(LEVEL), FeedId(1));
        let progress = Progress { position: String::new(), remaining: 0, deferred: Vec::new() };
        shard.run(&ShardOp::Feed(Arc::new(FeedOp::Open { feed, namespace: namespace(), seen: Revision(1), progress })));
        let commit = ShardOp::Feed(Arc::new(FeedOp::Commit(FeedCommit {
            session: ME,
            namespace: namespace(),
            change: FeedChange { feed, guard: Guard::Delivery(None), events: 1, gaps: 0, last_gap: None },
            fires: vec![event(2, &[invoked("a")], true)],
            failures: vec![event(failed, &[refused("a")], true).trigger],
        })));
        assert_eq!(shard.run(&commit), shard.run(&commit));
        assert_eq!(open(&shard), expected);
        assert_eq!(errors(&shard), 1);
    }
}

#[test]
fn a_flow_that_refuses_its_event_is_an_incident_from_level_7_unlike_other_withdrawn_work() {
    for (level, status, incidents) in [
        (FeatureLevel::V6, ActivationStatus::ApplicationError, 0),
        (LEVEL, ActivationStatus::ApplicationError, 1),
        (LEVEL, ActivationStatus::WhiskError, 0),
    ] {
        let mut shard = at_level(level);
        shard.run(&accept(id(1), ME, true, 9));
        let mut flow = Activation { response: Response::failure(status, "no"), ..record(id(1)) };
        flow.annotations.set(WITHDRAWN, true);
        let finished = vec![Finish { session: ME, record: flow.into(), log_parts: 0, store: true }];
        let advance = Advance { session: ME, current: id(1), finished, next: None };
        assert_eq!(shard.run(&ShardOp::Advance(Arc::new(advance))), ShardReply::Advanced);
        assert_eq!(open(&shard).len(), incidents);
    }
}

#[test]
fn the_lines_keep_the_text_that_earlier_releases_wrote() {
    let logs = &event(1, &[invoked("a"), refused("b")], true).trigger.record.logs;
    let first = format!(r#"{{"statusCode":0,"success":true,"activationId":"{}","#, id(1000));
    assert_eq!(logs[0], first + r#""rule":"ns/a","action":"ns/mail"}"#);
    assert_eq!(logs[1], r#"{"statusCode":1,"success":false,"error":"Too many.","rule":"ns/b","action":"ns/mail"}"#);
}
