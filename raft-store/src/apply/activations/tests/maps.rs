//! Maps at feature level 5: uploads, the window, outcomes, reruns and deletion. `level_6` has what differs from then on.

mod fixture;
mod level_6;
mod level_7;

use std::sync::Arc;

use protocol::{
    cancel::Cancel,
    map::{
        MAP_OVERHEAD_BYTES, MAX_LOSSES, MAX_RECORDS, MAX_UNFINISHED, MapChange, MapRefusal, MapState as Phase,
        UPLOAD_TIMEOUT_MS,
    },
    retry::{DeadLetterSize, RetryOp, RetryPolicy, RetryTerms, WhenFull},
    work::{Advance, NewWork, Step},
};

use self::fixture::{ME, TestMap, inputs, map_id};
use super::*;
use crate::{
    apply::activations::{dead_letters, incidents::list as list_incidents},
    key_spaces::{Ended, Level},
};

#[test]
fn the_window_is_bounded_and_results_appear_in_order() {
    let mut map = TestMap::start(5, |plan| plan.options.parallel = 2);
    assert_eq!(map.window(), [[0], [1]]);
    map.succeed(1);
    assert_eq!(map.window(), [[0], [2]]);
    assert_eq!(map.results(false), "");
    assert_eq!(map.shard.unfinished(map.item(2)).unwrap().owner, Some(ME));
    map.fail(2);
    assert_eq!(map.results(true), "", "input 0 may yet fail");
    map.succeed(0);
    assert_eq!([map.results(false), map.results(true)], ["0+ 1+ 2-", "2-"]);
    assert_eq!(map.shard.backlog(), 2);
}

#[test]
fn an_upload_is_repeatable_and_has_no_gap() {
    let mut map = TestMap::new(|plan| plan.limits.max_item_bytes = 7);
    let append = |from, to| MapChange::Append { from, inputs: inputs(from..to) };
    map.create(None).unwrap();
    for (from, to) in [(0, 2), (0, 2), (1, 3)] {
        map.change(append(from, to)).unwrap();
    }
    assert_eq!(map.change(append(4, 5)), Err(MapRefusal::OtherTotal { total: 3 }));
    assert_eq!(map.change(append(3, 11)), Err(MapRefusal::InputTooLarge { index: 10, allowed: 7 }));
    assert_eq!(
        map.change(MapChange::Append { from: 1, inputs: inputs(5..6) }),
        Err(MapRefusal::OtherInput { index: 1 })
    );
    assert_eq!(map.change(MapChange::Start { total: 2 }), Err(MapRefusal::OtherTotal { total: 3 }));
    assert_eq!(map.shard.backlog(), 0);
    for change in [MapChange::Start { total: 3 }, MapChange::Start { total: 3 }, append(0, 3)] {
        map.change(change).unwrap();
    }
    assert_eq!(map.change(append(3, 4)), Err(MapRefusal::Closed));
    assert_eq!(map.shard.backlog(), 3);
}

#[test]
fn only_an_expired_map_is_deleted_and_nothing_of_it_stays() {
    let mut map = TestMap::start(2, |_| {});
    map.succeed(0);
    map.now_ms += 2 * UPLOAD_TIMEOUT_MS;
    map.change(MapChange::Expire).unwrap();
    assert_eq!(map.change(MapChange::Delete), Err(MapRefusal::Running));
    map.cancel();
    map.change(MapChange::Expire).unwrap();
    assert_eq!(map.results(false), "0+ 1?");
    map.now_ms += map.plan.limits.retention_ms;
    map.change(MapChange::Expire).unwrap();
    assert_eq!(map.create(None), Err(MapRefusal::Missing));

    map.id = map_id(1);
    map.create(None).unwrap();
    map.now_ms += UPLOAD_TIMEOUT_MS;
    map.change(MapChange::Expire).unwrap();
    assert!(map.shard.state.0.keys().all(|key| key[0] == Level::NUMBER || Ended::parse(key).is_some()));
}

#[test]
fn a_lost_item_runs_again_without_retries_but_not_forever() {
    let mut map = TestMap::start(1, |_| {});
    for losses in 0..=MAX_LOSSES {
        let (item, holder) = (map.item(0), session(2, u64::from(losses)));
        map.shard.run(&ShardOp::Retry(Arc::new(RetryOp::Wake { now_ms: NOW + HOUR })));
        map.shard.run(&assign(item, holder, losses));
        assert_eq!(map.shard.run(&start(item, holder, losses)), ShardReply::Granted);
        map.shard.run(&fence(holder));
    }
    assert_eq!(map.results(false), "0-");
}

#[test]
fn only_the_failed_inputs_of_a_batch_are_retried_after_their_backoff() {
    let mut map = TestMap::start(4, |plan| (plan.options.batch, plan.options.retry.max) = (Some(3), 1));
    map.end(map.item(0), ActivationStatus::Success, r#"[{"error":1},1,{"error":1}]"#);
    assert_eq!(map.window(), [vec![3], vec![0, 2]]);
    assert_eq!(map.shard.run(&assign(map.item(0), ME, 0)), ShardReply::NotAssigned);
    map.end(map.item(0), ActivationStatus::Success, r#"[0,{"error":1}]"#);
    assert_eq!(map.results(false), "0+ 1+ 2-");

    let small = TestMap::start(4, |plan| (plan.options.batch, plan.limits.max_item_bytes) = (Some(3), 30));
    assert_eq!(small.window(), [[0, 1], [2, 3]]);
}

#[test]
fn many_failures_leave_few_records_one_incident_and_no_dead_letter() {
    let total = MAX_RECORDS + 10;
    let mut map = TestMap::start(total, |plan| (plan.options.retry.max, plan.options.parallel) = (1, total));
    (0..MAX_RECORDS).for_each(|index| map.fail(index));
    let last_attempt = map.item(0);
    (0..total).chain(MAX_RECORDS..total).for_each(|index| map.fail(index));
    assert!(map.shard.record(last_attempt).is_some(), "earlier attempts have used up the records");
    let state = &map.shard.state;
    assert_eq!(state.0.keys().filter_map(|key| Records::parse(key)).count(), MAX_RECORDS as usize);
    assert!(matches!(&list_incidents(state, None).unwrap()[..], [(_, incident)] if incident.count == 1));
    assert_eq!(dead_letters::size(state, &namespace()).unwrap().count, 0);
    assert_eq!(map.get().progress.then_activation, None);
}

#[test]
fn a_rerun_completes_a_stopped_map_and_ignores_the_items_of_the_first_run() {
    let mut map = TestMap::start(5, |plan| (plan.options.parallel, plan.options.max_failures) = (3, Some(0)));
    let stopped = map.item(0);
    map.succeed(1);
    map.fail(2);
    assert_eq!([map.results(false), map.results(true)], ["0? 1+ 2- 3? 4?", "0? 2- 3? 4?"]);
    assert_eq!((map.get().state, map.shard.backlog()), (Phase::Failed, 0));

    map.rerun().unwrap();
    map.change(MapChange::Stop { run: 1, error: None }).unwrap();
    assert_eq!(map.end(stopped, ActivationStatus::Success, "{}"), ShardReply::Dropped);
    assert_eq!(map.window(), [[0], [2], [3]]);
    [0, 2, 3, 4].into_iter().for_each(|index| map.succeed(index));
    assert_eq!(map.results(false), "0+ 1+ 2+ 3+ 4+");
    assert_eq!(map.rerun(), Err(MapRefusal::NothingLeft));
    assert!(map.shard.unfinished(map.get().progress.then_activation.unwrap()).is_some());
}

#[test]
fn a_result_beyond_the_quota_stops_the_map() {
    let allowed = MAP_OVERHEAD_BYTES + 120;
    let mut map = TestMap::new(|plan| plan.limits.max_bytes = allowed);
    let empty = map.shard.state.clone();
    assert_eq!(map.create(Some(4)), Err(MapRefusal::Full { allowed }));
    assert_eq!(map.shard.state, empty);
    map.create(Some(2)).unwrap();
    map.succeed(0);
    map.succeed(1);
    assert_eq!(map.results(false), "0+ 1?");
    assert!(map.get().error.unwrap().contains("maps.max_size"));
}

#[test]
fn maps_share_the_backlog_and_the_rate_limit() {
    let mut map = TestMap::new(|plan| (plan.limits.backlog_share, plan.limits.interval_us) = (4, 1_000_000));
    for n in 0..MAX_UNFINISHED {
        map.id = map_id(n);
        map.create(Some(9)).unwrap();
    }
    let backlog = 4 + (MAX_UNFINISHED - 1);
    assert_eq!(map.shard.backlog(), backlog);
    assert_eq!(map.item(0).unix_ms(), NOW + u64::from(backlog - 1) * 1000);
    map.id = map_id(MAX_UNFINISHED);
    assert_eq!(map.create(None), Err(MapRefusal::TooManyMaps));
}

#[test]
fn the_steps_of_an_item_leave_no_dead_letter_and_stop_with_the_map() {
    let mut map = TestMap::start(2, |_| {});
    for index in 0..2 {
        let item = map.item(index);
        let policy = Some(RetryPolicy { max: index, backoff_ms: 1 });
        let terms = RetryTerms { policy, limit: DeadLetterSize { count: 9, bytes: 9999 }, when_full: WhenFull::Refuse };
        let step = Activation { cause: Some(item), ..record(id(index.into())) };
        let work = NewWork { work: terms.attach(&[1]), if_lost: step.clone(), started: true };
        let next = Some(Step { work, enclosing: vec![Activation { cause: Some(map.id), ..record(item) }] });
        map.shard.run(&assign(item, ME, 0));
        map.shard.run(&ShardOp::Advance(Arc::new(Advance { session: ME, current: item, finished: vec![], next })));
        let record =
            Arc::new(Activation { response: Response::failure(ActivationStatus::ApplicationError, "no"), ..step });
        map.shard.run(&ShardOp::Finish(Arc::new(Finish { session: ME, record, log_parts: 0, store: true })));
    }
    assert_eq!(map.shard.backlog(), 1);
    map.cancel();
    assert_eq!((map.results(false).as_str(), map.shard.backlog()), ("0- 1?", 0));
    assert_eq!(dead_letters::size(&map.shard.state, &namespace()).unwrap().count, 0);
}

proptest! {
    #[test]
    fn each_input_ends_with_one_outcome_whatever_happens(
        events in prop::collection::vec((0..7u8, 0..3usize), 0..60),
        max_failures in prop::option::of(0..3u32),
    ) {
        let mut map = TestMap::start(12, |plan| {
            (plan.options.parallel, plan.options.retry.max, plan.options.max_failures) = (3, 1, max_failures);
        });
        for (event, choice) in events.into_iter().chain([(0, 0); 30]) {
            let window = map.window();
            if window.is_empty() {
                prop_assert!(matches!(map.rerun(), Ok(()) | Err(MapRefusal::NothingLeft)));
                continue;
            }
            let index = window[choice % window.len()][0];
            let item = map.item(index);
            match event {
                0 | 1 => map.succeed(index),
                2 | 3 => map.fail(index),
                4 => _ = map.end(item, ActivationStatus::WhiskError, "{}"),
                5 => _ = map.shard.run(&ShardOp::Cancel(Cancel { namespace: namespace(), id: item, store: true })),
                _ => map.cancel(),
            }
            prop_assert_eq!(map.end(item, ActivationStatus::Success, "{}"), ShardReply::Dropped);
            prop_assert!(map.get().progress.active <= 3);
        }
        prop_assert_eq!(map.results(false).matches('+').count(), 12);
        prop_assert_eq!((map.get().state, map.get().progress.succeeded), (Phase::Succeeded, 12));
        prop_assert_eq!(map.get().bytes, TestMap::completed(12).get().bytes);
    }
}

#[test]
fn a_map_that_ends_on_a_disputed_clock_expires_by_the_latest() {
    let mut map = TestMap::start(1, |_| {});
    map.shard.batch.clock_spread_ms = HOUR;
    map.succeed(0);
    map.now_ms += map.plan.limits.retention_ms;
    map.change(MapChange::Expire).unwrap();
    assert_eq!(map.results(false), "0+");
}
