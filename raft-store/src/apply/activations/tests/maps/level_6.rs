//! Halving, backoff, failed starts, shared limits, the quota and reducers.

use proptest::prelude::*;
use protocol::{
    Activation, ActivationStatus,
    activation::Response,
    cancel::Cancel,
    command::ShardOp,
    map::{
        FAILED_TO_START, MAP_OVERHEAD_BYTES, MapChange, MapRefusal, MapState, RETURNED, SharedParameters,
        isolation::Isolation,
        query::{MapAnswer, MapQuery, PageQuery, ResultQuery},
        run::{ITEM_OVERHEAD_BYTES, MAX_WINDOW_BYTES, MapWait, RETURN_DELAY_MS, START_COOLDOWN_MS},
        share::{ItemRates, ShareLimits},
    },
};

use super::{
    super::{HOUR, namespace, record},
    fixture::{ME, TestMap, map_id},
};
use crate::{
    apply,
    key_spaces::{KeySpace, MapDiagnoses, MapOutcomes, Maps},
    query::maps,
};

impl TestMap {
    /// Ends the item with the input `index`, as an action does that throws if any input `is_bad`.
    pub(super) fn run_batch(&mut self, index: u32, is_bad: impl Fn(u32) -> bool) {
        let inputs = self.window().into_iter().find(|inputs| inputs.contains(&index)).unwrap();
        match inputs.iter().copied().any(is_bad) {
            true => self.fail(index),
            false => _ = self.end(self.item(index), ActivationStatus::Success, &format!("{inputs:?}")),
        }
    }

    /// Returns the number of calls.
    pub(super) fn run_batches(&mut self, is_bad: impl Fn(u32) -> bool) -> usize {
        let mut calls = 0;
        while let Some(oldest) = self.window().first() {
            self.run_batch(oldest[0], &is_bad);
            calls += 1;
        }
        calls
    }

    fn set_rates(&mut self, per_minute: Option<u32>, concurrent: Option<u32>) {
        self.limits = self.limits.map(|limits| ShareLimits { rates: ItemRates { per_minute, concurrent }, ..limits });
        self.change(MapChange::SetLimits(self.limits.unwrap())).unwrap();
    }

    fn add_map(&mut self, number: u32, total: u32) {
        self.id = map_id(number);
        self.create(Some(total)).unwrap();
    }

    fn active<const N: usize>(&mut self, numbers: [u32; N]) -> [u32; N] {
        numbers.map(|number| {
            self.id = map_id(number);
            self.get().progress.active
        })
    }

    fn wait_cause(&self) -> Option<MapWait> {
        let Ok(MapAnswer::Report(Some(report))) =
            maps::read(&self.shard.state, &namespace(), MapQuery::Report(self.id))
        else {
            panic!("no map")
        };
        report.0.run.unwrap().wait
    }

    pub(super) fn has_no_map_rows(&self) -> bool {
        !self.shard.state.0.keys().any(|key| (Maps::NUMBER..=MapDiagnoses::NUMBER).contains(&key[0]))
    }
}

#[test]
fn halving_isolates_bad_inputs_without_a_retry_or_a_wait() {
    let mut map = TestMap::submit(200, |map| (map.plan.options.batch, map.plan.options.parallel) = (Some(100), 2));
    let calls = map.run_batches(|index| [7, 8, 199].contains(&index));
    assert_eq!((map.results(true).as_str(), map.get().progress.succeeded), ("7- 8- 199-", 197));
    assert!(calls < 40, "{calls} calls");

    let mut retried = TestMap::submit(2, |map| (map.plan.options.batch, map.plan.options.retry.max) = (Some(2), 1));
    retried.run_batches(|index| index == 0);
    retried.wait(2000);
    assert_eq!(retried.window(), [[0]], "the input that stands alone has its retry");
}

#[test]
fn halving_stops_while_everything_fails_and_resumes_with_a_probe() {
    let start = || TestMap::submit(4000, |map| (map.plan.options.batch, map.plan.options.parallel) = (Some(50), 1));
    let mut hopeless = start();
    let calls = hopeless.run_batches(|_| true);
    assert!(calls < 4 * 80, "{calls} calls for 80 batches");
    let last = apply::get::<MapOutcomes>(&hopeless.shard.state, &(hopeless.id, 3999)).unwrap().unwrap();
    assert!(last.result.as_str().contains("failed with its batch of 50, which was not halved"), "{last:?}");

    // The first inputs are bad, and so is one of each later batch.
    for (first_good, good) in [(40, 3880), (100, 3750)] {
        let mut map = start();
        map.run_batches(|index| index < first_good || index % 50 == 49);
        assert!(map.get().progress.succeeded >= good, "{:?}", map.get().progress);
    }
}

#[test]
fn a_wrong_number_of_results_shows_what_was_returned() {
    let mut map = TestMap::submit(1, |map| map.plan.options.batch = Some(2));
    map.end(map.item(0), ActivationStatus::Success, r#"{"result":[1]}"#);
    let outcome = apply::get::<MapOutcomes>(&map.shard.state, &(map.id, 0)).unwrap().unwrap();
    assert!(protocol::error_cause::detach(outcome.result).1.unwrap().ends_with(r#"It returned {"result":[1]}"#));
}

#[test]
fn a_cancelled_batch_is_not_halved() {
    let mut map = TestMap::submit(3, |map| map.plan.options.batch = Some(3));
    map.shard.run(&ShardOp::Cancel(Cancel { namespace: namespace(), id: map.item(0), store: true }));
    assert_eq!(map.results(false), "0- 1- 2-");
}

#[test]
fn an_item_in_backoff_holds_no_slot_and_needs_one_to_return() {
    let mut map = TestMap::submit(2000, |map| (map.plan.options.parallel, map.plan.options.retry.max) = (1, 1));
    map.fail(0);
    map.wait(HOUR);
    assert_eq!((map.window(), map.shard.backlog()), (vec![vec![1]], 1));
    map.succeed(1);
    assert_eq!(map.window(), [[0]]);
    map.succeed(0);

    (2..1002).for_each(|index| map.fail(index));
    assert_eq!((map.window().len(), map.wait_cause()), (0, Some(MapWait::Backoff)));
    map.wait(2000);
    assert_eq!(map.window().len(), 1);
}

#[test]
fn failed_starts_end_a_map_only_once_every_node_has_kept_failing_and_nothing_runs() {
    let mut map = TestMap::submit(100, |map| map.plan.options.parallel = 3);
    let fail_on = |map: &mut TestMap, node| {
        map.end_marked(map.window().last().unwrap()[0], node, FAILED_TO_START);
        map.wait(START_COOLDOWN_MS);
    };
    (0..3).for_each(|_| fail_on(&mut map, 1));
    assert_eq!((map.window(), map.wait_cause()), (vec![vec![0], vec![1]], Some(MapWait::StartFailures)));
    map.succeed(0);
    assert_eq!(map.window().len(), 3, "another node has run an item");

    for node in [1, 2, 1, 2, 1, 2, 1] {
        fail_on(&mut map, node);
        assert_eq!(map.get().state, MapState::Running);
    }
    fail_on(&mut map, 1);
    let ended = map.get();
    assert_eq!((ended.state, ended.progress.succeeded, ended.progress.failed), (MapState::Failed, 1, 0));
    assert!(ended.error.unwrap().ends_with("): no module"));
    map.rerun().unwrap();
    assert_eq!(map.window(), [[1], [2], [3]]);
}

#[test]
fn parameters_are_stored_once_and_a_rerun_replaces_them() {
    let parameters = |bytes: u64| Some(SharedParameters { sealed: vec![7; bytes as usize], bytes });
    let copies = |map: &TestMap| map.shard.state.0.values().filter(|value| value.len() > 100_000).count();
    let mut map =
        TestMap::submit(20, |map| (map.plan.limits.max_item_bytes, map.parameters) = (200_000, parameters(150_000)));
    assert_eq!((map.window().len(), copies(&map)), (10, 1));
    map.cancel();

    let before = map.get().bytes;
    map.parameters = parameters(199_999);
    assert_eq!(map.rerun(), Err(MapRefusal::InputTooLarge { index: 19, allowed: 200_000 }));
    map.parameters = parameters(10);
    map.rerun().unwrap();
    assert_eq!((before - map.get().bytes, copies(&map)), (149_990, 0));
}

#[test]
fn the_window_is_bounded_in_bytes_and_by_the_quota() {
    let mut flow = TestMap::new(|plan| (plan.options.parallel, plan.limits.max_item_bytes) = (100, 2 << 20));
    flow.finalize();
    flow.parameters = Some(SharedParameters { sealed: Vec::new(), bytes: MAX_WINDOW_BYTES / 32 });
    let mut first = flow.new_run().unwrap();
    first.is_flow = true;
    flow.change(MapChange::Submit { first, inputs: Some(super::fixture::inputs(0..100)) }).unwrap();
    assert_eq!((flow.window().len(), flow.wait_cause()), (32, Some(MapWait::WindowBytes)));

    let max_bytes = MAP_OVERHEAD_BYTES + 2 * ITEM_OVERHEAD_BYTES;
    let mut map = TestMap::submit(9, |map| map.limits.as_mut().unwrap().max_bytes = max_bytes);
    assert_eq!((map.window().len(), map.wait_cause()), (2, Some(MapWait::Quota)));
    (0..9).for_each(|index| map.succeed(index));
    assert_eq!(map.get().state, MapState::Succeeded);
}

#[test]
fn a_new_map_cannot_stop_a_running_one_by_taking_its_quota() {
    let large = format!(r#"{{"a":"{}"}}"#, "x".repeat(20_000));
    let mut map = TestMap::submit(3, |map| map.limits.as_mut().unwrap().max_bytes = 60_000);
    map.add_map(1, 2);
    map.end(map.item(0), ActivationStatus::Success, &large);
    map.id = map_id(0);
    (0..3).for_each(|index| _ = map.end(map.item(index), ActivationStatus::Success, &large));
    assert_eq!(map.results(false), "0+ 1+ 2?", "it gets as far as it would have alone");
    map.id = map_id(2);
    assert_eq!(map.create(Some(1)), Err(MapRefusal::Full { allowed: 60_000 }));
}

#[test]
fn maps_divide_half_of_the_concurrency_and_get_a_cancelled_part_at_once() {
    let mut map = TestMap::submit(99, |map| map.limits.as_mut().unwrap().rates.concurrent = Some(8));
    map.add_map(1, 99);
    assert_eq!((map.active([0, 1]), map.wait_cause()), ([4, 1], Some(MapWait::Concurrency(8))));
    for index in 0..4 {
        map.id = map_id(0);
        map.succeed(index);
    }
    assert_eq!(map.active([0, 1]), [2, 2]);
    map.cancel();
    assert_eq!(map.active([1, 0]), [0, 4]);
    map.set_rates(None, Some(20));
    assert_eq!(map.active([0]), [10]);
}

#[test]
fn stuck_items_keep_no_map_from_its_first_item_and_callers_keep_a_quarter() {
    let mut map = TestMap::submit(9, |map| map.limits.as_mut().unwrap().rates.concurrent = Some(8));
    (1..4).for_each(|number| map.add_map(number, 1));
    assert_eq!(map.active([0, 3, 2, 1]), [4, 0, 1, 1]);
    map.succeed(0);
    assert_eq!(map.active([0, 3]), [4, 1]);
}

#[test]
fn maps_take_turns_at_the_rate_and_reserve_none_of_it() {
    let mut map = TestMap::submit(99, |map| map.limits.as_mut().unwrap().rates.per_minute = Some(60));
    map.add_map(1, 99);
    map.add_map(2, 99);
    (0..6).for_each(|_| map.wait(1000));
    assert_eq!(map.active([2, 1, 0]), [2, 2, 3]);
    map.cancel();
    (0..2).for_each(|_| map.wait(1000));
    assert_eq!(map.active([1, 2]), [3, 3]);
}

#[test]
fn a_limit_of_zero_holds_returned_items_until_it_is_raised() {
    let mut map = TestMap::submit(5, |map| map.plan.options.parallel = 2);
    map.set_rates(Some(0), None);
    (0..2).for_each(|index| map.end_marked(index, 1, RETURNED));
    map.wait(RETURN_DELAY_MS);
    assert_eq!((map.shard.backlog(), map.wait_cause()), (0, Some(MapWait::Rate(0))));
    assert_eq!(maps::next_wake_ms(&map.shard.state).unwrap(), None);
    map.set_rates(None, None);
    assert_eq!(map.window(), [[0], [1]]);
}

#[test]
fn a_page_by_indexes_passes_unfinished_inputs_and_shows_failed_ones() {
    let mut map = TestMap::submit(20, |map| map.plan.options.parallel = 3);
    [1, 3, 4].into_iter().for_each(|index| map.succeed(index));
    map.fail(5);
    let page = |indexes: &[(u32, u32)], limit, omits_successes| {
        let indexes = Some(indexes.iter().map(|(start, end)| *start..*end).collect());
        let query = PageQuery { results: ResultQuery { id: map.id, from: 0, limit, omits_successes }, indexes };
        let Ok(MapAnswer::Page(Some(page))) = maps::read(&map.shard.state, &namespace(), MapQuery::Page(query)) else {
            panic!("no map")
        };
        let entries: Vec<_> =
            page.entries.iter().map(|it| (it.index, it.input.as_ref().map(|it| it.as_str()))).collect();
        format!("{entries:?} {:?} {:?}", page.unfinished.as_ref().unwrap(), page.next).replace(['"', '\\'], "")
    };
    assert_eq!(page(&[(0, u32::MAX)], 9, true), "[(5, Some({n:5}))] [0..1, 2..3, 6..20] None");
    assert_eq!(page(&[(0, u32::MAX)], 2, false), "[(1, None), (3, None)] [0..1, 2..3] Some(4)");
    assert_eq!(page(&[(2, 4), (9, 10)], 9, false), "[(3, None)] [2..3, 9..10] None");
}

#[test]
fn a_failed_reducer_shows_and_is_repeated() {
    let mut map = TestMap::submit(1, |_| {});
    map.succeed(0);
    let reducer = map.get().progress.then_activation.unwrap();
    map.finish(
        ME,
        Activation { response: Response::failure(ActivationStatus::ApplicationError, "no"), ..record(reducer) },
    );
    assert_eq!((map.get().state, map.run_state().unwrap().has_reducer_failed), (MapState::Succeeded, true));

    map.change(MapChange::Resubmit { run: 2, next: map.new_run().unwrap(), repeats_reducer: true }).unwrap();
    let second = map.get().progress.then_activation.unwrap();
    assert!(second != reducer && !map.run_state().unwrap().has_reducer_failed);
    map.shard.run(&ShardOp::Cancel(Cancel { namespace: namespace(), id: second, store: true }));
    assert!(map.run_state().unwrap().has_reducer_failed);
}

#[test]
fn a_run_from_level_5_ends_by_its_rules_and_its_rerun_has_the_new_ones() {
    let mut map = TestMap::new(|plan| plan.options.batch = Some(2));
    map.parameters = Some(SharedParameters { sealed: vec![1], bytes: 2 });
    map.create(Some(2)).unwrap();
    let stored = map.parameters.take();
    map.finalize();
    map.run_batches(|index| index == 0);
    assert_eq!(map.results(false), "0- 1-");
    map.rerun().unwrap();
    map.run_batches(|index| index == 0);
    assert_eq!(map.results(false), "0- 1+");
    let read = maps::read(&map.shard.state, &namespace(), MapQuery::Parameters { id: map.id, run: 2 });
    assert_eq!(read.unwrap(), MapAnswer::Parameters(stored));
}

proptest! {
    #[test]
    fn no_map_stalls_or_exceeds_a_limit_and_deletion_leaves_nothing(
        events in prop::collection::vec((0..13u8, 0..3u32, 0..3usize), 0..80),
    ) {
        let mut map = TestMap::submit(12, |map| {
            let options = &mut map.plan.options;
            (options.parallel, options.retry.max, options.batch) = (2, 1, Some(3));
            map.limits.as_mut().unwrap().rates.concurrent = Some(6);
        });
        (1..3).for_each(|number| map.add_map(number, 12));
        for (event, number, choice) in events {
            map.id = map_id(number);
            let window = map.window();
            match (event, window.get(choice % window.len().max(1)).map(|inputs| inputs[0])) {
                (0, Some(index)) => map.run_batch(index, |_| false),
                (1 | 2, Some(index)) => map.fail(index),
                (3, Some(index)) => _ = map.end(map.item(index), ActivationStatus::WhiskError, "{}"),
                (4, Some(index)) => map.end_marked(index, 1, [RETURNED, FAILED_TO_START][choice % 2]),
                (5, _) => map.cancel(),
                (6, _) => map.set_rates([None, Some(0), Some(60)][choice], Some(6)),
                (7, _) => _ = map.rerun(),
                (8 | 9, Some(index)) => map.fail_asking(index, Isolation::ALL[choice % 2]),
                (10, _) => map.finalize_level_7(),
                _ => map.wait(700),
            }
            let active = map.active([0, 1, 2]);
            prop_assert!(active.iter().all(|active| *active <= 2) && active.iter().sum::<u32>() <= 4, "{active:?}");
        }
        // The maps must end by the ends of their items and by the timer alone.
        map.set_rates(Some(60), Some(2));
        for round in 0.. {
            prop_assert!(round < 500, "a map has stalled");
            for number in 0..3 {
                map.id = map_id(number);
                _ = map.rerun();
                map.run_batches(|_| false);
            }
            if (0..3).all(|number| {
                map.id = map_id(number);
                map.get().state == MapState::Succeeded
            }) {
                break;
            }
            map.wait(1000);
        }
        for number in 0..3 {
            map.id = map_id(number);
            prop_assert_eq!(map.results(false).matches('+').count(), 12);
            map.change(MapChange::Delete).unwrap();
        }
        prop_assert!(map.has_no_map_rows());
    }
}
