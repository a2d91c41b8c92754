//! The share of due calls, and the turns of functions in it.

use std::ops::Range;

use protocol::{
    envelope::Envelope,
    retry::{DeadLetterSize, RetryPolicy, RetryTerms, WhenFull, annotation::NEXT_ATTEMPT},
    work::{Advance, NewWork, Step},
};

use super::*;
use crate::key_spaces::{WokenCalls, WokenCounts};

/// Adds the calls `numbers` of the function `name`, which are due now.
fn burst(shard: &mut Shard, name: &str, numbers: Range<u64>) {
    for n in numbers {
        let call = Activation { filter_name: name.into(), ..record(id(n)) };
        assert_eq!(shard.run(&delay_within(call, NO_LIMIT)), ShardReply::Accepted);
    }
}

/// Those of `numbers` that are in the backlog.
fn woken(shard: &Shard, numbers: Range<u64>) -> Vec<u64> {
    numbers.filter(|n| shard.unfinished(id(*n)).is_some()).collect()
}

fn assert_share_is_free(shard: &Shard) {
    assert_nothing_is_left(shard);
    assert_eq!(shard.state.0.keys().find(|key| [WokenCalls::NUMBER, WokenCounts::NUMBER].contains(&key[0])), None);
}

#[test]
fn a_burst_takes_half_of_the_limit_and_leaves_room_for_other_functions() {
    let mut shard = raised();
    burst(&mut shard, "remind", 0..100);
    assert_eq!(wake(&mut shard, NOW, 30), 15);
    assert!(!can_advance(&shard, NOW, 30), "the leader waits without commits");

    burst(&mut shard, "expire", 100..101);
    assert!(can_advance(&shard, NOW, 30));
    assert_eq!(wake(&mut shard, NOW, 30), 1);
    assert_eq!(woken(&shard, 0..101), Vec::from_iter((0..15).chain([100])));
}

#[test]
fn a_free_place_goes_to_the_function_with_the_fewest_and_equals_take_turns() {
    let mut shard = raised();
    burst(&mut shard, "a", 0..10);
    assert_eq!(wake(&mut shard, NOW, 8), 4);
    burst(&mut shard, "b", 10..20);
    assert_eq!(wake(&mut shard, NOW, 8), 2);
    shard.run(&finish(id(0), ME, true));
    assert_eq!(wake(&mut shard, NOW, 10), 1);
    assert_eq!(woken(&shard, 0..20), [1, 2, 3, 10, 11, 12]);

    let mut shard = raised();
    burst(&mut shard, "a", 0..2);
    burst(&mut shard, "b", 2..4);
    for n in [0, 2, 1, 3] {
        assert_eq!((wake(&mut shard, NOW, 1), woken(&shard, 0..4)), (1, vec![n]));
        shard.run(&finish(id(n), ME, true));
    }
    assert_share_is_free(&shard);
}

#[test]
fn the_calls_of_level_7_keep_its_rule_and_then_take_turns_in_bounded_ops() {
    let mut shard = Shard::default();
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V7));
    burst(&mut shard, "remind", 0..5000);
    burst(&mut shard, "expire", 5000..5001);
    assert!(can_advance(&shard, NOW, 10));
    assert_eq!(wake(&mut shard, NOW, 10), 10);
    assert!(!can_advance(&shard, NOW, 10));
    assert_eq!(shard.state.0.keys().find(|key| key[0] >= DueQueues::NUMBER), None);

    shard.run(&ShardOp::RaiseLevel(LEVEL));
    (0..10).for_each(|n| _ = shard.run(&finish(id(n), ME, true)));
    assert_eq!(wake(&mut shard, NOW, 10), 5);
    assert!(can_advance(&shard, NOW, 10), "one op does not sort them all");
    assert_eq!(wake(&mut shard, NOW, 10), 1);
    assert_eq!(woken(&shard, 0..5001), [10, 11, 12, 13, 14, 5000]);
    assert_eq!(wake(&mut shard, NOW, u32::MAX), 1024);
}

#[test]
fn calls_are_cancelled_and_added_among_those_that_wait_for_a_turn() {
    let mut shard = raised();
    burst(&mut shard, "a", 2..6);
    burst(&mut shard, "b", 6..7);
    assert_eq!(wake(&mut shard, NOW, 0), 0);
    for n in [2, 4, 6] {
        assert_eq!(shard.run(&cancel(namespace(), id(n))), cancelled(1));
    }
    burst(&mut shard, "a", 1..2);
    for n in [1, 3, 5] {
        assert_eq!((wake(&mut shard, NOW, 1), woken(&shard, 0..7)), (1, vec![n]));
        shard.run(&finish(id(n), ME, true));
    }
    assert_share_is_free(&shard);
}

#[test]
fn functions_beyond_the_limit_of_the_queue_follow_without_idle_commits() {
    let mut shard = raised();
    (0..300).for_each(|n| burst(&mut shard, &format!("f{n}"), n..n + 1));
    assert_eq!(wake(&mut shard, NOW, 0), 0);
    assert!(!can_advance(&shard, NOW, 0));
    assert_eq!([(); 2].map(|()| wake(&mut shard, NOW, 1000)), [256, 44]);
    assert_nothing_is_left(&shard);
}

#[test]
fn a_call_keeps_its_place_through_its_steps_and_retries() {
    let mut shard = raised();
    burst(&mut shard, "flow", 0..2);
    assert_eq!(wake(&mut shard, NOW, 2), 1);
    shard.run(&assign(id(0), ME, 0));

    let terms = RetryTerms {
        policy: Some(RetryPolicy { max: 1, backoff_ms: 100 }),
        limit: DeadLetterSize { count: u64::MAX, bytes: u64::MAX },
        when_full: WhenFull::Refuse,
    };
    let work = Envelope { terms: Some(terms), ..Envelope::default() }.encode();
    let step = Step { work: NewWork { work, if_lost: record(id(9)), started: true }, enclosing: vec![record(id(0))] };
    let expand = Advance { session: ME, current: id(0), finished: Vec::new(), next: Some(step) };
    assert_eq!(shard.run(&ShardOp::Advance(Arc::new(expand))), ShardReply::Advanced);
    assert_eq!(wake(&mut shard, NOW, 2), 0);

    shard.run(&fence(ME));
    assert_eq!(wake(&mut shard, NOW, 2), 0);
    let retry: ActivationId =
        shard.record(id(9)).unwrap().record.annotations.get(NEXT_ATTEMPT).unwrap().read().unwrap();
    shard.run(&ShardOp::Cancel(protocol::cancel::Cancel { namespace: namespace(), id: retry, store: true }));
    assert_eq!(wake(&mut shard, NOW, 2), 1);
    shard.run(&finish(id(1), session(2, 1), true));
    assert_share_is_free(&shard);
}
