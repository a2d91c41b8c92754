//! Calls that an activation has made, and flows inside others.

use std::sync::Arc;

use protocol::{
    called_by::{self, CallerQuery},
    cancel::{ActiveQuery, Cancel},
    delay::{AcceptDelayed, DelayOp, DelayedSize},
    level::FeatureLevel,
    purge::PurgeOp,
    work::{AcceptStep, NewWork, Step},
};

use super::*;
use crate::{
    key_spaces::NestedSteps,
    query::{active, open_calls},
};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const CALLER: u64 = 99;

fn shard_at(level: FeatureLevel) -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(level));
    shard
}

fn called(n: u64) -> Activation {
    let mut record = record(id(n));
    record.annotations.set(called_by::ANNOTATION, RawJson::string(&id(CALLER).to_string()));
    record
}

/// The step 3 of the flow 2, which is inside the flow 1 that [`CALLER`] has called.
fn accept_nested_step() -> ShardOp {
    let work = NewWork { work: vec![1], if_lost: record(id(3)), started: true };
    let step = Step { work, enclosing: vec![record(id(2)), called(1)] };
    ShardOp::AcceptStep(Arc::new(AcceptStep { owner: ME, step, backlog_limit: 9 }))
}

#[test]
fn from_level_8_a_record_is_listed_by_its_caller_until_it_is_deleted() {
    let name: String = called_by::filter_name(id(CALLER));
    let entries = |shard: &Shard| {
        shard.state.0.keys().filter(|key| key.windows(name.len()).any(|part| part == name.as_bytes())).count()
    };
    for (level, expected) in [(FeatureLevel::V7, 0), (FeatureLevel::V8, 1)] {
        let mut shard = shard_at(level);
        shard.run(&ShardOp::Finish(Arc::new(Finish {
            session: ME,
            record: called(1).into(),
            log_parts: 0,
            store: true,
        })));
        assert_eq!(entries(&shard), expected);
        shard.run(&ShardOp::Purge(Arc::new(PurgeOp::Records { namespace: namespace(), records: vec![(NOW, id(1))] })));
        assert_eq!(entries(&shard), 0);
    }
}

#[test]
fn the_unfinished_calls_of_a_caller_are_found_only_in_its_namespace() {
    let mut shard = shard_at(FeatureLevel::V8);
    shard.run(&accept_nested_step());
    for if_lost in [called(4), record(id(5))] {
        shard.run(&ShardOp::Accept(Arc::new(Accept {
            owner: ME,
            work: vec![1],
            if_lost,
            started: false,
            backlog_limit: 9,
        })));
    }
    for if_lost in [called(6), record(id(7))] {
        let call = AcceptDelayed { work: vec![1], if_lost, limit: DelayedSize { count: 9, bytes: u64::MAX } };
        shard.run(&ShardOp::Delay(Arc::new(DelayOp::Accept(Box::new(call)))));
    }
    let find = |name: &str, caller: u64| {
        let namespace = EntityName::new(name).unwrap();
        let query = CallerQuery { namespace, callers: vec![id(caller)], since_ms: NOW, upto_ms: NOW };
        let found = open_calls::find(&shard.state, &query).unwrap();
        assert!(!found.is_partial);
        let roots = found.active.iter().map(|active| active.root.id);
        roots.chain(found.delayed.iter().map(|call| call.id)).collect::<Vec<ActivationId>>()
    };
    assert_eq!(find("ns", CALLER), [id(1), id(4), id(6)]);
    assert!(find("ns", 98).is_empty() && find("other", CALLER).is_empty());
}

#[test]
fn from_level_8_a_flow_inside_another_leads_to_its_step_until_it_ends() {
    for (level, expected) in [(FeatureLevel::V7, None), (FeatureLevel::V8, Some((id(1), id(3))))] {
        let mut shard = shard_at(level);
        shard.run(&accept_nested_step());
        let query = ActiveQuery { namespace: namespace(), id: Some(id(2)), name: None, limit: 1 };
        let found = active::list(&shard.state, &query).unwrap().pop();
        assert_eq!(found.map(|active| (active.root.id, active.current.id)), expected);
        shard.run(&ShardOp::Cancel(Cancel { namespace: namespace(), id: id(3), store: true }));
        assert!(shard.state.0.keys().all(|key| key[0] != NestedSteps::NUMBER));
    }
}
