use std::collections::HashSet;

use proptest::prelude::*;

use super::*;

const NOW: u64 = 1_795_262_400_000;
const POLICY: RetryPolicy = RetryPolicy { max: 2, backoff_ms: 100 };
const TERMS: RetryTerms =
    RetryTerms { policy: Some(POLICY), limit: DeadLetterSize { count: 3, bytes: 4 }, when_full: WhenFull::RunOnce };

fn id(byte: u8) -> ActivationId {
    ActivationId::from_bytes([byte; 16])
}

#[test]
fn work_without_a_valid_header_is_left_as_it_is() {
    assert_eq!(RetryTerms::detach(&TERMS.attach(&[9])), (Some(TERMS), &[9][..]));
    assert_eq!(RetryTerms::detach(&TERMS.attach(&[])), (Some(TERMS), &[][..]));
    for bytes in [&[][..], &[1, 2], &[HEADER_TAG], &[HEADER_TAG, 9, 1], &[HEADER_TAG, 1, 1]] {
        assert_eq!(RetryTerms::detach(bytes), (None, bytes));
    }
}

#[test]
fn stored_types_have_their_frozen_bytes() {
    assert_eq!(
        hex::encode(TERMS.attach(&[9])),
        "81220101020000006400000000000000030000000000000004000000000000000100000009"
    );
    let letter = DeadLetter {
        id: id(1),
        last_attempt: id(2),
        attempts: 3,
        policy: POLICY,
        action: "n/a".into(),
        cause: Some(id(3)),
        fire: None,
        redrive_of: None,
        failed_ms: 5,
        status: ActivationStatus::ApplicationError,
        error: "e".into(),
        bytes: 6,
    };
    assert_eq!(
        hex::encode(codec::encode(&letter)),
        "0101010101010101010101010101010101020202020202020202020202020202020300000002000000640000000000000003000000000000006e2f61010303030303030303030303030303030300000500000000000000010000000100000000000000650600000000000000"
    );
    let namespace = EntityName::new("n").unwrap();
    let replacement = Some(RedrivenWork { work: vec![9], enclosing: vec![] });
    let redrive = Redrive { namespace: namespace.clone(), id: id(1), new_id: id(2), replacement, backlog_limit: 7 };
    assert_eq!(
        hex::encode(codec::encode(&RetryOp::WakeEarly { namespace: namespace.clone(), id: id(1) })),
        "010300000001000000000000006e01010101010101010101010101010101"
    );
    let ops = [RetryOp::Wake { now_ms: 5 }, RetryOp::Redrive(redrive), RetryOp::Purge { namespace, ids: vec![id(1)] }];
    assert_eq!(
        ops.map(|op| hex::encode(codec::encode(&op))),
        [
            "01000000000500000000000000",
            "010100000001000000000000006e010101010101010101010101010101010202020202020202020202020202020201010000000000000009000000000000000007000000",
            "010200000001000000000000006e010000000000000001010101010101010101010101010101",
        ]
    );
}

proptest! {
    #[test]
    fn delays_double_up_to_the_cap_and_ids_never_repeat(first: [u8; 16], backoff_ms in 0..=RetryPolicy::MAX_DELAY_MS) {
        let policy = RetryPolicy { max: RetryPolicy::MAX_RETRIES, backoff_ms };
        let (mut id, mut expected_ms) = (ActivationId::from_bytes(first), backoff_ms);
        let mut seen = HashSet::from([id]);
        for number in 1..=policy.max {
            id = policy.next_attempt(id, number, NOW);
            prop_assert!((expected_ms..=expected_ms + expected_ms / 10).contains(&(id.unix_ms() - NOW)));
            prop_assert!(seen.insert(id));
            expected_ms = (2 * expected_ms).min(RetryPolicy::MAX_DELAY_MS);
        }
    }
}

#[test]
fn the_id_of_an_attempt_identifies_the_attempts_before_it() {
    let policy = RetryPolicy { max: RetryPolicy::MAX_RETRIES, backoff_ms: 10 };
    let (first, unrelated) = (ActivationId::new(1), ActivationId::new(1));
    let mut attempt = first;
    for number in 1..=policy.max {
        attempt = policy.next_attempt(attempt, number, 2);
        assert!(is_later_attempt(first, attempt) && !is_later_attempt(attempt, first));
        assert!(!is_later_attempt(unrelated, attempt) && !is_later_attempt(attempt, attempt));
    }
}
