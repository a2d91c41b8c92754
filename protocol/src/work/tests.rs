//! The frozen bytes of feature level 2.

use std::{fmt::Debug, sync::Arc};

use serde::de::DeserializeOwned;

use super::*;
use crate::{
    ActivationStatus, EntityName, FullyQualifiedName, NodeId, Revision,
    activation::Response,
    call::{Principal, Version},
    command::{MetaKey, ShardOp, ShardReply},
    entity::{ActionLimits, Entity, Parameter, Parameters, Rule, RuleLink, RuleStatus, SemVer, Trigger},
    flow::{Awaiting, Frame, Progress},
    level::FeatureLevel,
    peer::{
        invoke::{RunHere, RunStep},
        leader::Query,
    },
};

const ID: ActivationId = ActivationId::from_bytes([7; 16]);
const SESSION: SessionId = SessionId { node: NodeId(2), incarnation: 3 };

fn name(text: &str) -> EntityName {
    EntityName::new(text).unwrap()
}

fn fqn(text: &str) -> FullyQualifiedName {
    FullyQualifiedName::parse(text).unwrap()
}

fn record() -> Activation {
    Activation {
        namespace: name("n"),
        name: name("a"),
        version: SemVer::FIRST,
        subject: "s".into(),
        activation_id: ID,
        cause: None,
        start_ms: 1,
        end_ms: None,
        duration_ms: Some(2),
        response: Response { status: ActivationStatus::Success, result: None, size: None },
        logs: vec![],
        annotations: Parameters::default(),
        publish: false,
        filter_name: "a".into(),
    }
}

fn work() -> ActionCall {
    ActionCall {
        activation_id: ID,
        action: fqn("n/a"),
        binding: None,
        version: Version::Routed(Revision(4)),
        subject: "s".into(),
        namespace: name("n"),
        principal: Principal::Key("u".into()),
        lineage: "t".into(),
        arguments: "".into(),
        init_env: vec![],
        cause: Some(ID),
        received_ms: 5,
        extra_logging: false,
    }
}

pub(crate) fn flow() -> Flow {
    let composition = |awaiting| Progress::Composition { conductor: fqn("n/c"), conductor_runs: 6, awaiting };
    let progress = [
        Progress::Sequence { remaining: vec![fqn("n/p/b")] },
        composition(Awaiting::Component { state: Some(RawJson::empty_object()) }),
        composition(Awaiting::Conductor),
    ];
    let limits = ActionLimits::default();
    let frame = |progress| Frame { record: record(), limits, max_memory_mb: Some(128), components: 8, progress };
    let [top, outer @ ..] = progress.map(frame);
    Flow { top, outer: outer.into(), steps: 9, blocking: true }
}

fn line<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, value: &T) -> String {
    let bytes = codec::encode(value);
    assert_eq!(codec::decode::<T>(&bytes).unwrap(), *value, "{name}");
    format!("{name} {}\n", hex::encode(bytes))
}

fn stored(name: &str, value: &StoredWork) -> String {
    assert_eq!(StoredWork::decode(&value.encode()).unwrap(), *value, "{name}");
    format!("{name} {}\n", hex::encode(value.encode()))
}

#[test]
fn a_direct_invocation_is_stored_as_at_level_1() {
    assert_eq!(StoredWork::Action(work()).encode(), codec::encode(&work()));
    assert_eq!(StoredWork::decode(&codec::encode(&work())).unwrap(), StoredWork::Action(work()));
}

#[test]
fn level_2_types_have_their_frozen_bytes() {
    let new = NewWork { work: vec![1], if_lost: record(), started: true };
    let step = Step { work: new.clone(), enclosing: vec![record()] };
    let finish = Finish { session: SESSION, record: Arc::new(record()), log_parts: 1, store: true };
    let (parameters, payload) = (RawJson::empty_object(), RawJson::null());
    let fire = Fire {
        trigger: finish.clone(),
        parameters: parameters.clone(),
        sealed_headers: vec![2],
        activations: vec![new],
        backlog_limit: 3,
    };
    let accept = AcceptStep { owner: SESSION, step: step.clone(), backlog_limit: 3 };
    let advance = Advance { session: SESSION, current: ID, finished: vec![finish], next: Some(step) };
    let link = |status| RuleLink { rule: fqn("n/r"), action: fqn("n/a"), status };
    let annotations = Parameters(vec![Parameter::new("k", true)]);
    let trigger = Trigger {
        namespace: name("n"),
        name: name("t"),
        version: SemVer::FIRST,
        publish: true,
        parameters: Parameters::default(),
        annotations: annotations.clone(),
        rules: Some(vec![link(RuleStatus::Active), link(RuleStatus::Inactive)]),
        updated_ms: 1,
    };
    let rule = Rule {
        namespace: name("n"),
        name: name("r"),
        version: SemVer::FIRST,
        publish: true,
        trigger: fqn("n/t"),
        action: fqn("n/a"),
        annotations,
        updated_ms: 1,
    };
    let run = RunHere { work: work(), applied: 1, wait_ms: 2, must_stay: true, accepted: None };
    let now = [
        line("raise-level", &ShardOp::RaiseLevel(FeatureLevel(2))),
        line("fire", &ShardOp::Fire(Arc::new(fire))),
        line("accept-step", &ShardOp::AcceptStep(Arc::new(accept))),
        line("advance", &ShardOp::Advance(Arc::new(advance))),
        line("replies", &[ShardReply::LevelRaised, ShardReply::LevelTooLow, ShardReply::Advanced]),
        line("fire-input", &FireInput { parameters, sealed_headers: vec![2], payload }),
        line("fire-input-query", &Query::FireInput { id: ID }),
        line("enforced-rates-key", &MetaKey::EnforcedRates(name("n"))),
        line("trigger", &Entity::Trigger(trigger)),
        line("rule", &Entity::Rule(rule)),
        line("run-step", &RunStep { run, flow: flow() }),
        stored("rule-work", &StoredWork::Rule { work: work(), fire: ID }),
        stored("step-work", &StoredWork::Step { work: work(), sealed_arguments: vec![3], flow: flow().into() }),
    ]
    .concat();
    assert!(now == include_str!("../fixtures/level2.hex"), "the bytes are now:\n{now}");
}
