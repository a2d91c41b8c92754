//! Feed positions, delivery ids and their fires.

use std::sync::Arc;

use protocol::{
    Revision,
    feed::{
        DELIVERY_WINDOW, DeliveryId, FeedChange, FeedCommit, FeedId, FeedOp, FeedReply, FeedState, Guard, Progress,
    },
    level::FeatureLevel,
    task::annotation::SKIPPED,
    work::{Advance, Fire, NewWork, Step},
};

use super::*;
use crate::key_spaces::{DeferredEvents, Deliveries, DeliveryRing, FeedStates, LastRuns};

const ME: SessionId = SessionId { node: NodeId(1), incarnation: 1 };
const FEED: FeedId = FeedId(u128::MAX);
/// The id of a fire's one activation is that of the fire plus this.
const RULE: u64 = 1 << 40;

fn progress(position: u64) -> Progress {
    Progress { position: position.to_string(), remaining: 0, deferred: Vec::new() }
}

fn at(sequence: u64, position: u64) -> Guard {
    Guard::Position { sequence, progress: progress(position) }
}

fn delivery(id: u64) -> Guard {
    Guard::Delivery(Some(DeliveryId(id.into())))
}

fn open(feed: FeedId, seen: u64) -> ShardOp {
    ShardOp::Feed(Arc::new(FeedOp::Open { feed, namespace: namespace(), seen: Revision(seen), progress: progress(0) }))
}

fn remove(feed: FeedId, deleted: u64) -> ShardOp {
    ShardOp::Feed(Arc::new(FeedOp::Remove { feed, namespace: namespace(), deleted: Revision(deleted) }))
}

fn ended(n: u64) -> Finish {
    Finish { session: ME, record: record(id(n)).into(), log_parts: 0, store: true }
}

fn proposal(guard: Guard, fires: &[u64], backlog_limit: u32) -> FeedCommit {
    let fire = |n: &u64| Fire {
        trigger: ended(*n),
        parameters: RawJson::empty_object(),
        sealed_headers: Vec::new(),
        activations: vec![NewWork { work: vec![1], if_lost: record(id(n + RULE)), started: false }],
        backlog_limit,
    };
    FeedCommit {
        session: ME,
        namespace: namespace(),
        change: FeedChange { feed: FEED, guard, events: fires.len() as u32, gaps: 0, last_gap: None },
        fires: fires.iter().map(fire).collect(),
        failures: Vec::new(),
    }
}

fn op(commit: FeedCommit) -> ShardOp {
    ShardOp::Feed(Arc::new(FeedOp::Commit(commit)))
}

fn commit(guard: Guard, fires: &[u64]) -> ShardOp {
    op(proposal(guard, fires, u32::MAX))
}

fn committed(backlog: u32) -> ShardReply {
    ShardReply::Feed(FeedReply::Committed { backlog })
}

fn opened() -> Shard {
    let mut shard = Shard::default();
    assert_eq!(shard.run(&open(FEED, 1)), ShardReply::LevelTooLow);
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V2));
    assert_eq!(shard.run(&open(FEED, 1)), ShardReply::Feed(FeedReply::Opened));
    shard
}

fn stored(shard: &Shard) -> FeedState {
    common::get::<FeedStates>(&shard.state, &FEED).unwrap().unwrap()
}

fn keys_in(shard: &Shard, space: u8) -> usize {
    shard.state.0.keys().filter(|key| key[0] == space).count()
}

/// Asserts that `op` gets `reply` and changes nothing.
#[track_caller]
fn assert_inert(shard: &mut Shard, op: &ShardOp, reply: ShardReply) {
    let before = shard.state.0.clone();
    assert_eq!(shard.run(op), reply);
    assert!(shard.state.0 == before, "the state changed");
}

#[test]
fn a_position_moves_only_together_with_its_fires_and_failures() {
    let mut shard = opened();
    let mut first = proposal(at(0, 4), &[1, 2], u32::MAX);
    first.failures = vec![ended(3), ended(4)];
    (first.change.gaps, first.change.last_gap) = (1, Some("lost".into()));
    assert_eq!(shard.run(&op(first)), committed(2));
    let expected = FeedState {
        sequence: 1,
        position: "4".into(),
        events: 2,
        failures: 1,
        gaps: 1,
        last_gap: Some((NOW, "lost".into())),
        ..FeedState::default()
    };
    assert_eq!(stored(&shard), expected);
    assert!((1..=4).all(|n| shard.record(id(n)).is_some()));
    assert_eq!(shard.unfinished(id(2 + RULE)).unwrap().owner, Some(ME));

    assert_inert(&mut shard, &commit(at(0, 4), &[5]), ShardReply::Feed(FeedReply::Conflict));
    assert_inert(&mut shard, &open(FEED, 9), ShardReply::Feed(FeedReply::Opened));
    assert_inert(&mut shard, &op(proposal(at(1, 6), &[5, 6], 3)), ShardReply::BacklogFull { count: 2 });
    assert_eq!(shard.at(NOW + HOUR + 1, &commit(at(1, 6), &[5, 6])), ShardReply::IdOutOfRange);
    assert_eq!(shard.run(&op(proposal(at(1, 6), &[5, 6], 4))), committed(4));
    shard.run(&fence(ME));
    assert_inert(&mut shard, &commit(at(2, 7), &[7]), ShardReply::SessionFenced);
}

#[test]
fn a_repeated_commit_is_recognized_after_the_feed_has_moved_on_or_is_gone() {
    let mut shard = opened();
    let (first, empty) = (commit(at(0, 1), &[1]), commit(at(1, 2), &[]));
    shard.run(&first);
    shard.run(&empty);
    assert_inert(&mut shard, &first, committed(1));
    assert_inert(&mut shard, &empty, committed(1));
    assert_inert(&mut shard, &commit(at(1, 3), &[]), ShardReply::Feed(FeedReply::Conflict));
    shard.run(&remove(FEED, 5));
    assert_inert(&mut shard, &first, committed(1));
}

#[test]
fn a_withdrawn_commit_never_takes_effect() {
    let mut shard = opened();
    assert_eq!(shard.run(&finish(id(1), ME, false)), ShardReply::Finished);
    assert_inert(&mut shard, &commit(at(0, 2), &[1, 2]), committed(0));
}

#[test]
fn a_removed_feed_neither_fires_nor_comes_back() {
    let mut shard = opened();
    assert_eq!(shard.run(&remove(FEED, 5)), ShardReply::Feed(FeedReply::Removed));
    shard.run(&remove(FeedId(1), 3));
    assert_inert(&mut shard, &commit(at(0, 1), &[1]), ShardReply::Feed(FeedReply::Gone));
    assert_inert(&mut shard, &commit(delivery(1), &[1]), ShardReply::Feed(FeedReply::Gone));
    assert_inert(&mut shard, &open(FEED, 4), ShardReply::Feed(FeedReply::Stale));
    assert_eq!(shard.run(&open(FeedId(2), 5)), ShardReply::Feed(FeedReply::Opened));
}

#[test]
fn deferred_events_are_kept_until_the_last_has_fired() {
    let mut shard = opened();
    let step = |sequence, remaining, deferred: &[u8]| {
        let progress = Progress { position: "3".into(), remaining, deferred: deferred.to_vec() };
        commit(Guard::Position { sequence, progress }, &[sequence])
    };
    let deferred = |shard: &Shard| common::get::<DeferredEvents>(&shard.state, &FEED).unwrap().map(|value| value.work);
    shard.run(&step(0, 2, &[9]));
    shard.run(&step(1, 1, &[]));
    assert_eq!((deferred(&shard), stored(&shard).remaining), (Some(vec![9]), 1));
    shard.run(&step(2, 0, &[]));
    assert_eq!(deferred(&shard), None);
    shard.run(&step(3, 1, &[8]));
    shard.run(&remove(FEED, 5));
    assert_eq!(deferred(&shard), None);
}

#[test]
fn delivery_ids_are_remembered_within_the_window_and_removed_with_the_feed() {
    let mut shard = opened();
    assert_eq!(shard.run(&commit(delivery(0), &[1])), committed(1));
    assert_eq!(shard.run(&commit(Guard::Delivery(None), &[2])), committed(2));
    for number in 1..DELIVERY_WINDOW {
        shard.run(&commit(delivery(number), &[]));
    }
    assert_inert(&mut shard, &commit(delivery(0), &[3]), ShardReply::Feed(FeedReply::Redelivered));
    shard.run(&commit(delivery(DELIVERY_WINDOW), &[]));
    assert_eq!(shard.run(&commit(delivery(0), &[3])), committed(3));
    assert_eq!(keys_in(&shard, Deliveries::NUMBER) as u64, DELIVERY_WINDOW);

    shard.run(&open(FeedId(1), 1));
    let mut other = proposal(delivery(0), &[4], u32::MAX);
    other.change.feed = FeedId(1);
    assert_eq!(shard.run(&op(other)), committed(4));
    shard.run(&remove(FEED, 5));
    assert_eq!([Deliveries::NUMBER, DeliveryRing::NUMBER].map(|space| keys_in(&shard, space)), [1, 1]);
}

fn unless_running(guard: Guard, fires: &[u64]) -> ShardOp {
    ShardOp::Feed(Arc::new(FeedOp::CommitUnlessRunning(proposal(guard, fires, u32::MAX))))
}

/// Whether the fire `n` was skipped. Otherwise it has accepted its activation.
#[track_caller]
fn was_skipped(shard: &Shard, n: u64) -> bool {
    let is_skipped = shard.record(id(n)).unwrap().record.annotations.get(SKIPPED).is_some();
    assert_eq!(shard.unfinished(id(n + RULE)).is_none(), is_skipped);
    is_skipped
}

#[test]
fn a_tick_is_skipped_until_the_last_run_and_its_steps_have_ended() {
    let mut shard = opened();
    let first = unless_running(at(0, 2), &[1, 2]);
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V7));
    assert_inert(&mut shard, &first, ShardReply::LevelTooLow);
    shard.run(&ShardOp::RaiseLevel(FeatureLevel::V8));
    assert_inert(&mut shard, &unless_running(at(9, 9), &[9]), ShardReply::Feed(FeedReply::Conflict));

    assert_eq!(shard.run(&first), committed(1));
    assert_eq!([1, 2].map(|n| was_skipped(&shard, n)), [false, true]);
    assert_inert(&mut shard, &first, committed(1));

    // The activation is a flow, and its first step replaces it.
    let (flow, step) = (id(1 + RULE), id(100));
    let work = NewWork { work: vec![1], if_lost: record(step), started: true };
    let next = Some(Step { work, enclosing: vec![record(flow)] });
    let advance = Advance { session: ME, current: flow, finished: Vec::new(), next };
    assert_eq!(shard.run(&ShardOp::Advance(Arc::new(advance))), ShardReply::Advanced);
    shard.run(&unless_running(Guard::Delivery(None), &[3]));
    assert!(was_skipped(&shard, 3));

    shard.run(&finish(step, ME, true));
    let last = unless_running(at(1, 4), &[4]);
    shard.run(&last);
    assert!(!was_skipped(&shard, 4));
    assert_eq!((stored(&shard).position.as_str(), keys_in(&shard, LastRuns::NUMBER)), ("4", 1));

    shard.run(&remove(FEED, 5));
    assert_inert(&mut shard, &last, committed(1));
    assert_eq!(keys_in(&shard, LastRuns::NUMBER), 0);
}

proptest! {
    /// Owners read the position at any time, and their commits arrive late, repeatedly or never.
    #[test]
    fn competing_owners_fire_each_event_once(steps in prop::collection::vec((any::<bool>(), any::<usize>()), 1..60)) {
        let mut shard = opened();
        // Each proposal with the numbers of its events and the ids of their fires.
        let mut proposals: Vec<(ShardOp, Vec<(u64, u64)>)> = Vec::new();
        for (is_proposal, choice) in steps {
            if is_proposal || proposals.is_empty() {
                let state = stored(&shard);
                let from: u64 = state.position.parse().unwrap();
                let to = from + 1 + choice as u64 % 3;
                let fires: Vec<_> = (from..to).map(|event| (event, proposals.len() as u64 * 1000 + event)).collect();
                let ids: Vec<u64> = fires.iter().map(|(_, id)| *id).collect();
                proposals.push((commit(at(state.sequence, to), &ids), fires));
            } else {
                let (op, fires) = &proposals[choice % proposals.len()];
                let is_committed = matches!(shard.run(op), ShardReply::Feed(FeedReply::Committed { .. }));
                prop_assert!(fires.iter().all(|(_, n)| shard.unfinished(id(n + RULE)).is_some() == is_committed));
            }
        }
        let all = proposals.iter().flat_map(|(_, fires)| fires);
        let mut fired: Vec<u64> = all.filter(|(_, n)| shard.record(id(*n)).is_some()).map(|(event, _)| *event).collect();
        fired.sort_unstable();
        prop_assert_eq!(fired, (0..stored(&shard).position.parse().unwrap()).collect::<Vec<u64>>());
    }
}
