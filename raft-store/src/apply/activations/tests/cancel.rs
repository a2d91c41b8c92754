//! Listing and cancelling accepted work.

use std::{cell::Cell, sync::Arc};

use protocol::{
    cancel::{ActiveQuery, ActiveState, Cancel},
    level::FeatureLevel,
    retry::{DeadLetterSize, RetryPolicy, RetryTerms, WhenFull},
    work::{AcceptStep, Advance, NewWork, Step},
};

use super::*;
use crate::{
    apply::{ReadState, Visit},
    error::StoreError,
    key_spaces::{CurrentSteps, FirstAttempts},
    query::active,
};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const FLOW: u64 = 1;

fn step(n: u64) -> Step {
    let work = NewWork { work: vec![1], if_lost: record(id(n)), started: true };
    Step { work, enclosing: vec![record(id(2)), record(id(FLOW))] }
}

/// A shard with the queued activation 5, and with the running step 6 of the flow 2 inside the flow 1.
fn busy() -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V2));
    shard.run(&accept(id(5), ME, false, 9));
    shard.run(&ShardOp::AcceptStep(Arc::new(AcceptStep { owner: ME, step: step(6), backlog_limit: 9 })));
    shard
}

fn cancel(n: u64, namespace: &str, store: bool) -> ShardOp {
    ShardOp::Cancel(Cancel { namespace: EntityName::new(namespace).unwrap(), id: id(n), store })
}

fn is_cancelled(shard: &Shard, n: u64) -> bool {
    let record = shard.record(id(n)).unwrap().record;
    record.response.is_cancelled() && record.annotations.get("cancelled").is_some()
}

#[test]
fn a_flow_is_listed_once_and_only_in_its_namespace() {
    let shard = busy();
    let list = |namespace, id| {
        let query = ActiveQuery { namespace: EntityName::new(namespace).unwrap(), id, name: None, limit: 9 };
        let found = active::list(&shard.state, &query).unwrap();
        found.into_iter().map(|active| (active.root.id, active.current.id, active.state)).collect::<Vec<_>>()
    };
    let flow = (id(FLOW), id(6), ActiveState::Running { node: ME.node, start_ms: None });
    assert_eq!(list("ns", None), [flow, (id(5), id(5), ActiveState::Queued)]);
    assert_eq!(list("ns", Some(id(FLOW))), [flow]);
    assert_eq!(list("ns", Some(id(6))), [flow]);
    assert_eq!((list("other", None), list("other", Some(id(6)))), (vec![], vec![]));
}

/// Counts the keys that are read.
struct CountedReads<'a>(&'a Shard, Cell<usize>);

impl ReadState for CountedReads<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.1.update(|count| count + 1);
        self.0.state.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        self.0.state.scan(from, to, &mut |key, value| {
            self.1.update(|count| count + 1);
            visit(key, value)
        })
    }
}

#[test]
fn a_lookup_by_id_does_not_read_the_queued_calls() {
    const ENDED: u64 = 5;
    const ABSENT: u64 = 9;
    let reads = |queued: u64| {
        let mut shard = busy();
        shard.run(&cancel(ENDED, "ns", true));
        for n in 0..queued {
            assert_eq!(shard.run(&accept(id(10 + n), ME, false, 1000)), ShardReply::Accepted);
        }
        [(ENDED, 0), (ABSENT, 0), (FLOW, 1), (10, 1)].map(|(n, expected)| {
            let query =
                ActiveQuery { namespace: EntityName::new("ns").unwrap(), id: Some(id(n)), name: None, limit: 1 };
            let counted = CountedReads(&shard, Cell::new(0));
            assert_eq!(active::list(&counted, &query).unwrap().len(), expected, "{n}");
            counted.1.get()
        })
    };
    assert_eq!(reads(10), reads(100));
}

#[test]
fn cancelled_work_never_starts_and_keeps_its_one_record() {
    let mut shard = busy();
    assert_eq!(shard.run(&cancel(5, "other", true)), ShardReply::Dropped);
    assert_eq!(shard.at(NOW + 50, &cancel(5, "ns", true)), ShardReply::Finished);
    assert_eq!(shard.run(&start(id(5), ME, 0)), ShardReply::NotGranted);
    assert_eq!(shard.run(&finish(id(5), ME, true)), ShardReply::Dropped);
    assert_eq!(shard.run(&cancel(5, "ns", true)), ShardReply::Dropped);
    assert!(is_cancelled(&shard, 5));
    assert_eq!((shard.backlog(), shard.record(id(5)).unwrap().record.duration_ms), (1, Some(0)));
}

#[test]
fn cancelling_a_step_ends_its_flows_before_their_next_step() {
    for store in [true, false] {
        let mut shard = busy();
        assert_eq!(shard.run(&cancel(6, "ns", store)), ShardReply::Finished);
        let finished = vec![Finish { session: ME, record: record(id(6)).into(), log_parts: 0, store: true }];
        let advance = Advance { session: ME, current: id(6), finished, next: Some(step(7)) };
        assert_eq!(shard.run(&ShardOp::Advance(Arc::new(advance))), ShardReply::Dropped);
        assert_eq!((shard.backlog(), shard.unfinished(id(7))), (1, None));
        for n in [6, 2, FLOW] {
            assert!(if store { is_cancelled(&shard, n) } else { shard.record(id(n)).is_none() }, "{n}");
        }
    }
}

/// A shard at `level` with `count` each of flows, attempts in backoff and queued calls. The attempt `middle` has no record.
fn backlog_of(count: u64, level: FeatureLevel) -> (Shard, ActivationId) {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(level));
    let policy = RetryPolicy { max: 5, backoff_ms: 100 };
    let terms =
        RetryTerms { policy: Some(policy), limit: DeadLetterSize { count: 9, bytes: 9 }, when_full: WhenFull::Refuse };
    let fail = |shard: &mut Shard, id: ActivationId, number: u32| {
        let record = Activation { response: Response::failure(ActivationStatus::ApplicationError, "no"), ..record(id) };
        shard.run(&ShardOp::Finish(Arc::new(Finish {
            session: ME,
            record: record.into(),
            log_parts: 0,
            store: false,
        })));
        policy.next_attempt(id, number, NOW)
    };
    let mut middle = id(0);
    for n in (0..count).rev() {
        let work = NewWork { work: vec![1], if_lost: record(id(9000 + n)), started: false };
        let step = Step { work, enclosing: vec![record(id(3 * n))] };
        shard.run(&ShardOp::AcceptStep(Arc::new(AcceptStep { owner: ME, step, backlog_limit: 999 })));
        let (work, if_lost) = (terms.attach(b"payload"), record(id(3 * n + 1)));
        shard.run(&ShardOp::Accept(Arc::new(Accept { owner: ME, work, if_lost, started: true, backlog_limit: 999 })));
        middle = fail(&mut shard, id(3 * n + 1), 1);
        fail(&mut shard, middle, 2);
        shard.run(&accept(id(3 * n + 2), ME, false, 999));
    }
    (shard, middle)
}

#[test]
fn from_level_7_lookups_and_pages_cost_the_same_in_any_backlog() {
    let reads = |count: u64| {
        let (shard, middle) = backlog_of(count, FeatureLevel::V7);
        let page: Vec<u64> = (0..5).collect();
        let cases =
            [(Some(id(3)), &[3][..]), (Some(id(4)), &[4]), (Some(middle), &[1]), (Some(id(8000)), &[]), (None, &page)];
        cases.map(|(wanted, roots)| {
            let query = ActiveQuery { namespace: namespace(), id: wanted, name: None, limit: 5 };
            let counted = CountedReads(&shard, Cell::new(0));
            let found = active::list(&counted, &query).unwrap();
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.root.id)), Vec::from_iter(roots.iter().map(|n| id(*n))));
            counted.1.get()
        })
    };
    assert_eq!(reads(10), reads(100));
}

#[test]
fn raising_the_level_indexes_unfinished_work_and_its_end_leaves_no_entry() {
    let (mut raised, _) = backlog_of(5, FeatureLevel::V6);
    raised.run(&ShardOp::RaiseLevel(FeatureLevel::V7));
    assert_eq!(raised.state, backlog_of(5, FeatureLevel::V7).0.state);

    let is_index = |key: &&Vec<u8>| [CurrentSteps::NUMBER, FirstAttempts::NUMBER].contains(&key[0]);
    assert_eq!(raised.state.0.keys().filter(is_index).count(), 10);
    let all = ActiveQuery { namespace: namespace(), id: None, name: None, limit: 99 };
    for active in active::list(&raised.state, &all).unwrap() {
        raised.run(&ShardOp::Cancel(Cancel { namespace: namespace(), id: active.current.id, store: true }));
    }
    assert_eq!((raised.backlog(), raised.state.0.keys().filter(is_index).count()), (0, 0));
}
