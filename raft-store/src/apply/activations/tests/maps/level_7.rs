//! Isolation and probes.

use proptest::prelude::*;
use protocol::{
    Activation, ActivationStatus,
    activation::Response,
    command::ShardOp,
    level::FeatureLevel,
    map::{
        MapChange, MapState, RETURNED,
        isolation::{Isolation, NEEDS_ISOLATION},
        run::RETURN_DELAY_MS,
    },
};

use super::{
    super::{HOUR, record},
    fixture::{ME, TestMap},
};
use crate::{
    apply,
    key_spaces::{Diagnosis, MapDiagnoses},
};

impl TestMap {
    pub(super) fn finalize_level_7(&mut self) {
        self.shard.run(&ShardOp::RaiseLevel(FeatureLevel::V7));
    }

    /// Fails the item with the input `index`, with a record that asks for `isolation`.
    pub(super) fn fail_asking(&mut self, index: u32, isolation: Isolation) {
        let response = Response::failure(ActivationStatus::DeveloperError, "crashed");
        let mut record = Activation { cause: Some(self.id), response, ..record(self.item(index)) };
        record.annotations.set(NEEDS_ISOLATION, isolation.annotation());
        self.finish(ME, record);
    }

    fn batched(total: u32, batch: u32, parallel: u32) -> Self {
        Self::submit(total, |map| {
            map.finalize_level_7();
            (map.plan.options.batch, map.plan.options.parallel) = (Some(batch), parallel);
            map.plan.limits.max_item_bytes = 1 << 20;
        })
    }

    fn isolation(&self, index: u32) -> Option<Isolation> {
        apply::get::<MapDiagnoses>(&self.shard.state, &(self.id, index)).unwrap()?.isolation
    }
}

#[test]
fn a_diagnosis_is_frozen() {
    let [isolation, requested] = Isolation::ALL.map(Some);
    let bytes = protocol::codec::encode(&Diagnosis { isolation, requested, waiting: vec![3], failed_probes: 2 });
    assert_eq!(bytes, b"\x01\x01\0\0\0\0\x01\x01\0\0\0\x01\0\0\0\0\0\0\0\x03\0\0\0\x02\0\0\0");
    assert_eq!(Isolation::ALL.map(|it| it.annotation().as_str().to_owned()), [r#""unshared""#, r#""fresh""#]);
    assert_eq!(Isolation::ALL.map(Isolation::element), ["alone", "alone_fresh"]);
}

#[test]
fn an_input_runs_again_at_most_twice_and_only_from_level_7() {
    let mut map = TestMap::submit(4, |_| {});
    map.fail_asking(0, Isolation::Unshared);
    assert_eq!(map.results(false), "0-");

    map.finalize_level_7();
    for isolation in Isolation::ALL {
        map.fail_asking(1, isolation);
        assert_eq!((map.isolation(1), map.get().progress.failed), (Some(isolation), 1));
    }
    map.fail_asking(1, Isolation::Fresh);
    map.fail_asking(2, Isolation::Unshared);
    map.succeed(2);
    map.fail(3);
    assert_eq!(map.results(false), "0- 1- 2+ 3-");
    map.change(MapChange::Delete).unwrap();
    assert!(map.has_no_map_rows());
}

#[test]
fn isolation_uses_no_retry_and_outlasts_returns_losses_and_retries() {
    let mut map = TestMap::submit(1, |map| map.plan.options.retry.max = 1);
    map.finalize_level_7();
    map.fail_asking(0, Isolation::Fresh);
    map.end_marked(0, 1, RETURNED);
    map.wait(RETURN_DELAY_MS);
    map.end(map.item(0), ActivationStatus::WhiskError, "{}");
    map.wait(HOUR);
    map.fail(0);
    map.wait(HOUR);
    assert_eq!((map.window(), map.isolation(0)), (vec![vec![0]], Some(Isolation::Fresh)));
    map.fail(0);
    assert_eq!((map.results(false).as_str(), map.isolation(0)), ("0-", None));
}

#[test]
fn halving_loses_no_good_input_unless_nearly_all_fail() {
    let patterns: [fn(u32) -> bool; 4] = [
        |index| index % 3 != 0,
        |index| index % 6 != 5,
        |index| index < 440 || index % 30 == 7,
        |index| index < 440 || index % 30 > 27,
    ];
    for (number, is_bad) in patterns.into_iter().enumerate() {
        for parallel in [1, 16] {
            let mut map = TestMap::batched(900, 30, parallel);
            map.run_batches(is_bad);
            let good = (0..900).filter(|index| !is_bad(*index)).count() as u32;
            // Both probes of the batch at the end of a block can be bad.
            let allowed = if number == 3 { 10 } else { 0 };
            let lost = good - map.get().progress.succeeded;
            assert!(lost <= allowed, "pattern {number} with {parallel} at once lost {lost} of {good}");
        }
    }
}

#[test]
fn a_hopeless_batch_costs_four_calls() {
    let mut map = TestMap::batched(4000, 50, 1);
    // The initial budget halves the first batch completely.
    assert_eq!(map.run_batches(|_| true), 99 + 4 * 79);
    assert_eq!(map.get().progress.failed, 4000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn no_input_that_waits_for_a_probe_is_forgotten(events in prop::collection::vec((0..12u8, 0..2usize), 0..30)) {
        let mut map = TestMap::batched(80, 8, 2);
        while !map.run_state().unwrap().split_budget.is_spent() {
            map.fail(map.window()[0][0]);
        }
        for (event, choice) in events {
            let window = map.window();
            match (event, window.get(choice % window.len().max(1)).map(|inputs| inputs[0])) {
                (0, Some(index)) => map.run_batch(index, |_| false),
                (1, Some(index)) => _ = map.end(map.item(index), ActivationStatus::WhiskError, "{}"),
                (2, Some(index)) => map.end_marked(index, 1, RETURNED),
                (3 | 4, Some(index)) => map.fail_asking(index, Isolation::ALL[choice]),
                (5, _) | (_, None) => map.wait(20_000),
                (_, Some(index)) => map.fail(index),
            }
        }
        map.cancel();
        prop_assert!((0..80).all(|index| apply::get::<MapDiagnoses>(&map.shard.state, &(map.id, index)).unwrap().is_none()));
        map.rerun().unwrap();
        map.run_batches(|_| false);
        prop_assert_eq!((map.get().state, map.get().progress.succeeded), (MapState::Succeeded, 80));
    }
}
