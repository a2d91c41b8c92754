//! Forgetting the sessions of departed nodes.

use std::sync::Arc;

use protocol::{
    command::Origin,
    forgotten::ForgottenSessions,
    kv::{Refusal, Write},
    level::FeatureLevel,
    usage::{AddUsage, BatchId, DAY_MS},
};

use super::*;
use crate::key_spaces::{Forgotten, KvOutcomes, KvSummaries, Level};

fn write(session: SessionId, sequence: u64) -> ShardOp {
    let origin = Origin { session, sequence };
    let write =
        Write { namespace: namespace(), origin, request: None, max_bytes: 0, depth: 0, changes: vec![], writer: None };
    ShardOp::Kv(Arc::new(write))
}

fn usage(session: SessionId) -> ShardOp {
    ShardOp::AddUsage(Arc::new(AddUsage { session, batch: BatchId { process: 7, sequence: 1 }, rows: vec![] }))
}

fn forget(forgotten: &ForgottenSessions) -> ShardOp {
    ShardOp::ForgetSessions(Arc::new(forgotten.clone()))
}

/// A shard that has fenced session 2/3, and what `meta` has after forgetting it while node 1 stays.
fn after_departure() -> (Shard, ForgottenSessions) {
    let (mut shard, departed) = (Shard::default(), session(2, 3));
    for op in [ShardOp::RaiseLevel(FeatureLevel::V6), write(departed, 1), usage(departed), fence(departed)] {
        shard.run(&op);
    }
    (shard, ForgottenSessions::default().with(departed, &[NodeId(1)]))
}

#[test]
fn a_departed_node_leaves_no_key() {
    let (mut shard, forgotten) = after_departure();
    shard.run(&forget(&forgotten));
    for delayed in [fence, usage, |session| write(session, 2)] {
        shard.run(&delayed(session(2, 3)));
    }
    shard.run(&ShardOp::DropBefore { day: (NOW / DAY_MS) as u32 + 1 });
    let spaces = shard.state.0.keys().map(|key| key[0]).filter(|space| *space != KvSummaries::NUMBER);
    assert_eq!(spaces.collect::<Vec<_>>(), [Level::NUMBER, Forgotten::NUMBER]);
}

#[test]
fn old_commands_stay_rejected_after_their_node_has_returned() {
    let (mut shard, first) = after_departure();
    let second = first.with(session(3, 9), &[NodeId(1), NodeId(2)]);
    for (n, forgotten) in [(10, &first), (20, &second), (30, &first)] {
        shard.run(&forget(forgotten));
        assert_eq!(shard.run(&accept(id(n), session(1, 1), false, 9)), ShardReply::Accepted);
        assert_eq!(shard.run(&start(id(n), session(2, 3), 0)), ShardReply::SessionFenced);
        assert_eq!(shard.run(&start(id(n), session(2, 4), 0)), ShardReply::Granted);
        assert_eq!(shard.run(&write(session(2, 3), 1)), ShardReply::Kv(Err(Refusal::Forgotten)));
        assert_eq!(shard.run(&usage(session(2, 4))), ShardReply::Duplicate);
    }
    assert_eq!(shard.run(&usage(session(3, 9))), ShardReply::SessionFenced, "an older copy changes nothing");
}

#[test]
fn a_late_cleanup_keeps_what_newer_sessions_need() {
    let (mut shard, forgotten) = after_departure();
    for op in [write(session(2, 4), 2), fence(session(3, 4)), forget(&forgotten)] {
        shard.run(&op);
    }
    let slots = common::entries::<KvOutcomes>(&shard.state).unwrap().into_iter().map(|(slot, _)| slot);
    assert_eq!(slots.collect::<Vec<_>>(), [(NodeId(2), 2)]);
    assert_eq!(shard.run(&usage(session(3, 4))), ShardReply::SessionFenced);
}
