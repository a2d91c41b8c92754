//! The shares of dead letters, letters without retries, and errors that decide their own outcome.

use protocol::{letter_share::SHARES_PER_NAMESPACE, usage::DAY_MS};

use super::*;
use crate::apply::activations::{incidents, letter_shares};

const UNRETRIED: RetryTerms =
    RetryTerms { policy: None, limit: LIMIT, when_full: WhenFull::DropLetter { may_retry_later: false } };

fn at_level(level: FeatureLevel) -> Shard {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(level));
    shard
}

fn call(name: &str, n: u64, terms: RetryTerms) -> ShardOp {
    let if_lost = Activation { filter_name: name.into(), ..record(id(n)) };
    let work = terms.attach(b"payload");
    ShardOp::Accept(Arc::new(Accept { owner: ME, work, if_lost, started: true, backlog_limit: 100 }))
}

fn fail_with(id: ActivationId, mark: &'static str, value: impl Into<RawJson>) -> ShardOp {
    let mut finish = failed(id);
    Arc::make_mut(&mut finish.record).annotations.set(mark, value);
    ShardOp::Finish(Arc::new(finish))
}

impl Shard {
    fn call_and_fail(&mut self, name: &str, n: u64, terms: RetryTerms) {
        assert_eq!(self.run(&call(name, n, terms)), ShardReply::Accepted);
        self.run(&fail(id(n)));
    }

    fn holds_no_letter(&self) -> bool {
        self.state.0.keys().all(|key| ![Work::NUMBER, 0x32, 0x33, 0x80, 0x81, 0x82, 0x83].contains(&key[0]))
    }
}

#[test]
fn work_without_retries_leaves_a_letter_that_expires_even_after_a_redrive() {
    let mut shard = at_level(FeatureLevel::V8);
    shard.call_and_fail("act", 1, UNRETRIED);
    shard.run(&call("act", 2, UNRETRIED));
    shard.run(&fence(ME));
    assert_eq!(shard.link(id(2), annotation::DEAD_LETTER), Some(id(2)));
    assert_eq!((shard.letters().len(), shard.backlog()), (2, 0));

    assert_eq!(shard.run(&redrive(1, 3, 9, None)), ShardReply::Accepted);
    shard.at(NOW + DAY_MS, &fail(id(3)));
    let mut kept_after = |days: u32| {
        assert_eq!(shard.run(&ShardOp::DropBefore { day: id(1).day() + days }), ShardReply::DroppedBefore);
        shard.letters().iter().map(|letter| letter.id).collect::<Vec<_>>()
    };
    assert_eq!([kept_after(0), kept_after(1), kept_after(2)], [vec![id(2), id(3)], vec![id(3)], vec![]]);
    assert!(shard.holds_no_letter());
}

#[test]
fn expiry_takes_several_ops_and_leaves_the_letters_with_retries() {
    let mut shard = at_level(FeatureLevel::V8);
    shard.call_and_fail("act", 0, terms(0));
    let roomy = RetryTerms { limit: DeadLetterSize { count: 2000, bytes: u64::MAX }, ..UNRETRIED };
    (1..=1025).for_each(|n| shard.call_and_fail("act", n, roomy));
    let expire = ShardOp::DropBefore { day: id(0).day() + 1 };
    assert_eq!(shard.run(&expire), ShardReply::Retry(RetryReply::MoreExpired));
    assert_eq!(shard.run(&expire), ShardReply::DroppedBefore);
    assert_eq!(shard.letters().len(), 1);
}

#[test]
fn a_full_share_affects_only_its_function_and_its_kind() {
    let mut shard = at_level(FeatureLevel::V8);
    (1..=4).for_each(|n| shard.call_and_fail("act", n, UNRETRIED));
    assert_eq!(shard.letters().len(), 2);
    let (_, incident) = incidents::list(&shard.state, None).unwrap().remove(0);
    assert!(incident.message.contains("inputs are lost (2 so far)"), "{incident:?}");

    (5..=6).for_each(|n| shard.call_and_fail("act", n, terms(0)));
    assert!(matches!(shard.run(&call("act", 7, terms(0))), ShardReply::DeadLettersFull(size) if size.count == 2));
    let flow = RetryTerms { when_full: WhenFull::DropLetter { may_retry_later: true }, ..UNRETRIED };
    assert!(matches!(shard.run(&call("act", 7, flow)), ShardReply::DeadLettersFull(_)));
    shard.call_and_fail("act", 7, UNRETRIED);
    shard.call_and_fail("other", 8, terms(0));
    shard.call_and_fail("other", 9, UNRETRIED);
    assert_eq!(shard.letters().len(), 6);

    shard.run(&purge((1..=9).map(id).collect()));
    assert!(shard.holds_no_letter());
}

#[test]
fn a_full_namespace_refuses_only_the_functions_that_have_letters() {
    let mut shard = at_level(FeatureLevel::V8);
    let all = LIMIT.count * SHARES_PER_NAMESPACE;
    (0..all).for_each(|n| shard.call_and_fail(&format!("act-{n}"), n, terms(0)));
    assert!(matches!(shard.run(&call("act-0", 100, terms(0))), ShardReply::DeadLettersFull(size) if size.count == all));
    assert_eq!(shard.run(&call("healthy", 100, terms(0))), ShardReply::Accepted);
    assert!(letter_shares::usage(&shard.state, &namespace()).unwrap().refuses_work(LIMIT));
}

#[test]
fn the_letters_of_level_7_close_no_function_and_can_be_purged() {
    let mut shard = at_level(FeatureLevel::V7);
    (1..=2).for_each(|n| shard.call_and_fail("act", n, terms(0)));
    assert!(matches!(shard.run(&call("other", 3, terms(0))), ShardReply::DeadLettersFull(_)));
    assert!(shard.state.0.keys().all(|key| key[0] < 0x80));
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V8));
    shard.call_and_fail("other", 3, terms(0));
    shard.run(&purge((1..=3).map(id).collect()));
    assert!(shard.holds_no_letter());
}

#[test]
fn an_error_is_final_or_names_its_delay_from_level_8() {
    for (level, expected) in [(FeatureLevel::V7, [2, 2]), (FeatureLevel::V8, [0, 1])] {
        let mut shard = at_level(level);
        (1..=2).for_each(|n| assert_eq!(shard.run(&call("act", n, terms(1))), ShardReply::Accepted));
        shard.run(&fail_with(id(1), annotation::FINAL_ERROR, true));
        shard.run(&fail_with(id(2), annotation::RETRY_AFTER, 5000_u64));
        let early = shard.woken_at(NOW + 4999);
        assert_eq!([early, early + shard.woken_at(NOW + 5500)], expected);
        assert_eq!(shard.letters(), []);
    }
}

#[test]
fn a_failure_that_a_conductor_receives_leaves_no_letter_and_any_other_counts_against_its_flow() {
    for (level, is_received, expected) in
        [(FeatureLevel::V7, true, 1), (FeatureLevel::V8, true, 0), (FeatureLevel::V8, false, 1)]
    {
        let (mut shard, flow) = (at_level(level), Activation { filter_name: "order".into(), ..record(id(FLOW)) });
        let step = |n| Step { work: new_work(n, terms(0)), enclosing: vec![flow.clone()] };
        shard.run(&ShardOp::AcceptStep(Arc::new(AcceptStep { owner: ME, step: step(1), backlog_limit: 9 })));
        let advance = Advance {
            session: PEER,
            current: id(1),
            finished: vec![failed(id(1))],
            next: is_received.then(|| step(2)),
        };
        assert_eq!(shard.run(&ShardOp::Advance(Arc::new(advance))), ShardReply::Advanced);
        assert_eq!(shard.letters().len(), expected);
        let shares = letter_shares::usage(&shard.state, &namespace()).unwrap().shares;
        assert_eq!(shares.first().map(|(share, _)| share.function.as_str()), (!is_received).then_some("order"));
    }
}
