//! Retries and dead letters.

mod level_8;

use std::sync::Arc;

use protocol::{
    level::FeatureLevel,
    retry::{
        DeadLetter, DeadLetterQuery, DeadLetterSize, PageStart, Redrive, RedrivenWork, RetryOp, RetryPolicy,
        RetryReply, RetryTerms, WhenFull, annotation,
    },
    work::{AcceptStep, Advance, Fire, NewWork, Step},
};

use super::{super::retries, *};
use crate::{
    key_spaces::{DAYS, Fences, Level, Usage},
    query,
};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const PEER: SessionId = SessionId { node: NodeId(2), incarnation: 1 };
const LIMIT: DeadLetterSize = DeadLetterSize { count: 2, bytes: 1000 };
const FLOW: u64 = 100;

fn raised() -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V2));
    shard
}

fn terms(max: u32) -> RetryTerms {
    RetryTerms { policy: Some(RetryPolicy { max, backoff_ms: 100 }), limit: LIMIT, when_full: WhenFull::Refuse }
}

fn new_work(n: u64, terms: RetryTerms) -> NewWork {
    NewWork { work: terms.attach(b"payload"), if_lost: record(id(n)), started: true }
}

fn accept_bytes(n: u64, work: Vec<u8>) -> ShardOp {
    ShardOp::Accept(Arc::new(Accept { owner: ME, work, if_lost: record(id(n)), started: true, backlog_limit: 100 }))
}

fn accept_retryable(n: u64, max: u32) -> ShardOp {
    accept_bytes(n, terms(max).attach(b"payload"))
}

fn failed(id: ActivationId) -> Finish {
    let record = Activation { response: Response::failure(ActivationStatus::ApplicationError, "no"), ..record(id) };
    Finish { session: PEER, record: record.into(), log_parts: 0, store: true }
}

fn fail(id: ActivationId) -> ShardOp {
    ShardOp::Finish(Arc::new(failed(id)))
}

fn retry_op(op: RetryOp) -> ShardOp {
    ShardOp::Retry(Arc::new(op))
}

fn redrive(from: u64, to: u64, backlog_limit: u32, replacement: Option<RedrivenWork>) -> ShardOp {
    retry_op(RetryOp::Redrive(Redrive {
        namespace: namespace(),
        id: id(from),
        new_id: id(to),
        replacement,
        backlog_limit,
    }))
}

fn purge(ids: Vec<ActivationId>) -> ShardOp {
    retry_op(RetryOp::Purge { namespace: namespace(), ids })
}

impl Shard {
    fn link(&self, id: ActivationId, key: &str) -> Option<ActivationId> {
        self.record(id)?.record.annotations.get(key).map(|link| link.read().unwrap())
    }

    fn letters(&self) -> Vec<DeadLetter> {
        let query =
            DeadLetterQuery { namespace: namespace(), start: PageStart::First, limit: 100, max_payload_bytes: 9999 };
        let page = query::retries::page(&self.state, &query).unwrap();
        let bytes = page.letters.iter().map(|(letter, _)| letter.bytes).sum();
        assert_eq!(page.size, DeadLetterSize { count: page.letters.len() as u64, bytes });
        page.letters.into_iter().map(|(letter, _)| letter).collect()
    }

    fn woken_at(&mut self, now_ms: u64) -> u64 {
        match self.run(&retry_op(RetryOp::Wake { now_ms })) {
            ShardReply::Retry(RetryReply::Woken { count }) => count,
            reply => panic!("{reply:?}"),
        }
    }

    fn holds_only_records(&self) -> bool {
        self.state.0.keys().all(|key| [DAYS, Fences::NUMBER, Level::NUMBER, Usage::NUMBER].contains(&key[0]))
    }
}

#[test]
fn a_shard_at_level_1_accepts_no_retryable_work() {
    assert_eq!(Shard::default().run(&accept_retryable(1, 1)), ShardReply::LevelTooLow);
}

#[test]
fn attempts_back_off_link_to_the_first_and_end_in_a_dead_letter() {
    let mut shard = raised();
    shard.run(&accept_retryable(1, 2));
    let mut attempt = id(1);
    for delay_ms in [100, 200] {
        assert_eq!(shard.run(&fail(attempt)), ShardReply::Finished);
        assert_eq!(shard.run(&fail(attempt)), ShardReply::Dropped);
        attempt = shard.link(attempt, annotation::NEXT_ATTEMPT).unwrap();
        assert_eq!(retries::current_attempt(&shard.state, &id(1)).unwrap(), attempt);
        assert_eq!(common::get::<Work>(&shard.state, &attempt).unwrap().unwrap().work, terms(2).attach(b"payload"));
        assert_eq!(shard.backlog(), 1);

        assert_eq!(shard.woken_at(NOW + delay_ms - 1), 0);
        assert_eq!(shard.run(&assign(attempt, PEER, 0)), ShardReply::NotAssigned, "it is in backoff");
        assert_eq!(shard.woken_at(NOW + delay_ms + delay_ms / 10), 1);
        assert_eq!(shard.batch.changes, [ShardChange::TakenBack(attempt)]);
        assert_eq!(shard.run(&assign(attempt, PEER, 0)), ShardReply::Assigned);
        assert_eq!(shard.run(&start(attempt, PEER, 0)), ShardReply::Granted);
    }
    shard.run(&fail(attempt));
    assert_eq!(shard.link(attempt, annotation::RETRY_OF), Some(id(1)));
    assert_eq!(shard.link(attempt, annotation::DEAD_LETTER), Some(id(1)));
    let [letter] = shard.letters().try_into().unwrap();
    assert_eq!((letter.id, letter.last_attempt, letter.attempts, &*letter.error), (id(1), attempt, 3, "no"));
    assert_eq!(shard.backlog(), 0);

    shard.run(&ShardOp::DropBefore { day: id(1).day() + 1000 });
    assert_eq!(shard.letters(), [letter], "retention leaves dead letters");
    shard.run(&purge(vec![id(1), id(2)]));
    assert!(shard.holds_only_records());
}

#[test]
fn work_that_was_lost_with_its_node_is_retried() {
    let mut shard = raised();
    shard.run(&accept_retryable(1, 1));
    assert_eq!(shard.run(&fence(ME)), ShardReply::Fenced { taken_back: 0, lost: 1 });
    assert_eq!(shard.record(id(1)).unwrap().record.response.status, ActivationStatus::WhiskError);
    let second = shard.link(id(1), annotation::NEXT_ATTEMPT).unwrap();
    shard.run(&finish(second, PEER, true));
    assert_eq!(shard.link(second, annotation::RETRY_OF), Some(id(1)));
    assert!(shard.holds_only_records());
}

#[test]
fn an_unstored_failure_is_retried_but_a_withdrawal_or_cancellation_is_not() {
    let mut shard = raised();
    shard.run(&accept_retryable(1, 1));
    let mut withdrawal = Finish { store: false, ..failed(id(1)) };
    Arc::make_mut(&mut withdrawal.record).annotations.set(annotation::WITHDRAWN, true);
    shard.run(&ShardOp::Finish(Arc::new(withdrawal)));
    shard.run(&accept_retryable(2, 1));
    let mut cancellation = failed(id(2));
    Arc::make_mut(&mut cancellation.record).response = Response::cancelled();
    shard.run(&ShardOp::Finish(Arc::new(cancellation)));
    assert!(shard.holds_only_records());

    shard.run(&accept_retryable(3, 1));
    shard.run(&ShardOp::Finish(Arc::new(Finish { store: false, ..failed(id(3)) })));
    assert_eq!(shard.woken_at(u64::MAX), 1);
}

#[test]
fn a_full_list_refuses_only_new_retryable_work_and_drops_nothing() {
    let mut shard = raised();
    (1..=3).for_each(|n| assert_eq!(shard.run(&accept_retryable(n, 0)), ShardReply::Accepted));
    (1..=3).for_each(|n| assert_eq!(shard.run(&fail(id(n))), ShardReply::Finished));
    assert_eq!(shard.letters().len(), 3, "work that was accepted may exceed the limit");
    assert!(matches!(shard.run(&accept_retryable(4, 0)), ShardReply::DeadLettersFull(size) if size.count == 3));
    assert_eq!(shard.run(&accept_retryable(1, 0)), ShardReply::Duplicate);
    assert_eq!(shard.run(&accept_bytes(5, vec![1])), ShardReply::Accepted);

    let run_once = RetryTerms { when_full: WhenFull::RunOnce, ..terms(0) };
    assert_eq!(shard.run(&accept_bytes(6, run_once.attach(&[]))), ShardReply::Accepted);
    shard.run(&fail(id(6)));
    assert_eq!(shard.letters().len(), 3);

    shard.run(&purge(vec![id(1), id(2), id(3)]));
    assert_eq!(shard.run(&accept_bytes(7, terms(0).attach(&[0; 1000]))), ShardReply::Accepted);
    shard.run(&fail(id(7)));
    assert!(matches!(shard.run(&accept_retryable(8, 0)), ShardReply::DeadLettersFull(size) if size.count == 1));
}

#[test]
fn a_redrive_removes_the_letter_and_accepts_its_work_or_does_neither() {
    let mut shard = raised();
    shard.run(&accept_retryable(1, 0));
    shard.run(&fail(id(1)));
    let before = shard.state.clone();
    assert_eq!(shard.run(&redrive(1, 2, 0, None)), ShardReply::BacklogFull { count: 0 });
    assert_eq!(shard.state, before);

    assert_eq!(shard.run(&redrive(1, 2, 9, None)), ShardReply::Accepted);
    assert_eq!(shard.run(&redrive(1, 2, 9, None)), ShardReply::Duplicate);
    assert_eq!(shard.run(&redrive(1, 3, 9, None)), ShardReply::Retry(RetryReply::NoDeadLetter));
    assert_eq!((shard.letters().len(), shard.backlog()), (0, 1));
    assert_eq!(shard.run(&assign(id(2), PEER, 0)), ShardReply::Assigned);
    shard.run(&fail(id(2)));
    let [letter] = shard.letters().try_into().unwrap();
    assert_eq!((letter.id, letter.redrive_of), (id(2), Some(id(1))));
}

#[test]
fn the_dead_letter_of_a_rule_keeps_the_input_of_its_fire() {
    let mut shard = raised();
    let fire = |n, rules: &[u64]| {
        let mut trigger = record(id(n));
        trigger.response.result = Some(RawJson::string("event"));
        ShardOp::Fire(Arc::new(Fire {
            trigger: Finish { session: ME, record: trigger.into(), log_parts: 0, store: true },
            parameters: RawJson::empty_object(),
            sealed_headers: vec![],
            activations: rules.iter().map(|n| new_work(*n, terms(0))).collect(),
            backlog_limit: 9,
        }))
    };
    shard.run(&fire(0, &[1, 2]));
    shard.run(&fail(id(1)));
    shard.run(&fail(id(2)));
    assert!(matches!(shard.run(&fire(3, &[4])), ShardReply::DeadLettersFull(_)));

    shard.run(&purge(vec![id(1)]));
    let query =
        DeadLetterQuery { namespace: namespace(), start: PageStart::At(id(2)), limit: 1, max_payload_bytes: 999 };
    let [(letter, payload)] = query::retries::page(&shard.state, &query).unwrap().letters.try_into().unwrap();
    assert_eq!((letter.fire, payload.unwrap().event), (Some(id(0)), Some(RawJson::string("event"))));
    shard.run(&redrive(2, 5, 9, None));
    shard.run(&finish(id(5), PEER, true));
    assert!(shard.holds_only_records());
}

#[test]
fn a_flow_waits_for_the_retries_of_its_step_and_fails_with_the_last() {
    let mut shard = raised();
    let step = Step { work: new_work(1, terms(1)), enclosing: vec![record(id(FLOW))] };
    shard.run(&ShardOp::AcceptStep(Arc::new(AcceptStep { owner: ME, step, backlog_limit: 9 })));
    let advance = |current| {
        let finished = vec![failed(current), failed(id(FLOW))];
        ShardOp::Advance(Arc::new(Advance { session: PEER, current, finished, next: None }))
    };
    assert_eq!(shard.run(&advance(id(1))), ShardReply::Retry(RetryReply::StepRetried));
    assert_eq!(shard.run(&advance(id(1))), ShardReply::Dropped);
    assert_eq!(shard.record(id(FLOW)), None);
    let second = shard.link(id(1), annotation::NEXT_ATTEMPT).unwrap();
    assert_eq!(shard.run(&advance(second)), ShardReply::Advanced);
    assert!(shard.record(id(FLOW)).is_some());
    assert_eq!(shard.link(second, annotation::DEAD_LETTER), Some(id(1)));

    // The redriven step is lost twice, which fails its new flow.
    let replacement = RedrivenWork { work: vec![7], enclosing: vec![record(id(FLOW + 1))] };
    shard.run(&redrive(1, 2, 9, Some(replacement)));
    for incarnation in 1..=2 {
        assert_eq!(shard.record(id(FLOW + 1)), None);
        let (attempt, session) = (retries::current_attempt(&shard.state, &id(2)).unwrap(), session(3, incarnation));
        shard.woken_at(u64::MAX);
        shard.run(&assign(attempt, session, 0));
        shard.run(&start(attempt, session, 0));
        shard.run(&fence(session));
    }
    let [letter] = shard.letters().try_into().unwrap();
    assert_eq!(letter.cause, Some(id(FLOW + 1)));
    assert_eq!(shard.record(id(FLOW + 1)).unwrap().record.logs, [letter.last_attempt.to_string()]);
}

proptest! {
    /// Whatever happens to its attempts, accepted work is unfinished, has succeeded or is a dead letter.
    #[test]
    fn retryable_work_is_always_in_exactly_one_place(events in prop::collection::vec((0u64..3, 0u8..6), 1..80)) {
        let mut shard = raised();
        (0..3).for_each(|n| assert_eq!(shard.run(&accept_retryable(n, 3)), ShardReply::Accepted));
        let (mut succeeded, mut runner) = ([false; 3], ME);
        for (n, event) in events {
            let attempt = retries::current_attempt(&shard.state, &id(n)).unwrap();
            match event {
                0 => succeeded[n as usize] |= shard.run(&finish(attempt, PEER, true)) == ShardReply::Finished,
                1 => drop(shard.run(&fail(attempt))),
                2 => drop(shard.woken_at(NOW + 250 * n)),
                3 => {
                    shard.run(&fence(runner));
                    runner.incarnation += 1;
                }
                _ => {
                    let number = shard.unfinished(attempt).map_or(0, |unfinished| unfinished.attempt);
                    shard.run(&assign(attempt, runner, number));
                    shard.run(&start(attempt, runner, number));
                }
            }
            let (letters, mut unfinished) = (shard.letters(), 0);
            for n in 0..3 {
                let is_unfinished = shard.unfinished(retries::current_attempt(&shard.state, &id(n)).unwrap()).is_some();
                let is_dead = letters.iter().any(|letter| letter.id == id(n) && letter.attempts == 4);
                let places = [is_unfinished, is_dead, succeeded[n as usize]];
                prop_assert_eq!(places.iter().filter(|is_there| **is_there).count(), 1, "{} is in {:?}", n, places);
                unfinished += u32::from(is_unfinished);
            }
            prop_assert_eq!(shard.backlog(), unfinished);
        }
    }
}

#[test]
fn only_its_namespace_wakes_an_attempt_early_and_only_once() {
    let mut shard = raised();
    shard.run(&accept_retryable(1, 1));
    shard.run(&fail(id(1)));
    let attempt = shard.link(id(1), annotation::NEXT_ATTEMPT).unwrap();
    let wake = |namespace| retry_op(RetryOp::WakeEarly { namespace, id: attempt });
    assert_eq!(shard.run(&wake(namespace())), ShardReply::LevelTooLow);

    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V5));
    for (namespace, count) in [(EntityName::new("other").unwrap(), 0), (namespace(), 1), (namespace(), 0)] {
        assert_eq!(shard.run(&wake(namespace)), ShardReply::Retry(RetryReply::Woken { count }));
    }
    assert_eq!(shard.run(&assign(attempt, PEER, 0)), ShardReply::Assigned);
    assert_eq!(shard.woken_at(NOW + HOUR), 0);
}
