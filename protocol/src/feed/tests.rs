//! The frozen bytes of feed ops.

use std::{fmt::Debug, sync::Arc};

use serde::de::DeserializeOwned;

use super::*;
use crate::{
    NodeId,
    command::{ShardOp, ShardReply},
    peer::leader::{Found, Query},
};

const FEED: FeedId = FeedId(7);
const FEED_HEX: &str = "07000000000000000000000000000000";
const NAMESPACE_HEX: &str = "0100000000000000 6e";
const PROGRESS_HEX: &str = "0100000000000000 70 01000000 0100000000000000 02";

#[track_caller]
fn assert_frozen<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, parts: &[&str]) {
    let bytes = codec::encode(&value);
    assert_eq!(hex::encode(&bytes), format!("01{}", parts.concat().replace(' ', "")));
    assert_eq!(codec::decode::<T>(&bytes).unwrap(), value);
}

fn namespace() -> EntityName {
    EntityName::new("n").unwrap()
}

fn progress() -> Progress {
    Progress { position: "p".into(), remaining: 1, deferred: vec![2] }
}

#[test]
fn ops_have_their_frozen_bytes() {
    let op = |op| ShardOp::Feed(Arc::new(op));
    assert_frozen(
        op(FeedOp::Open { feed: FEED, namespace: namespace(), seen: Revision(3), progress: progress() }),
        &["0f000000 00000000", FEED_HEX, NAMESPACE_HEX, "0300000000000000", PROGRESS_HEX],
    );
    assert_frozen(
        op(FeedOp::Remove { feed: FEED, namespace: namespace(), deleted: Revision(3) }),
        &["0f000000 02000000", FEED_HEX, NAMESPACE_HEX, "0300000000000000"],
    );
    let guards = [
        (Guard::Position { sequence: 4, progress: progress() }, ["00000000 0400000000000000", PROGRESS_HEX]),
        (Guard::Delivery(Some(DeliveryId(7))), ["01000000 01", FEED_HEX]),
    ];
    for (guard, guard_hex) in guards {
        let commit = FeedCommit {
            session: SessionId { node: NodeId(2), incarnation: 3 },
            namespace: namespace(),
            change: FeedChange { feed: FEED, guard, events: 5, gaps: 6, last_gap: Some("g".into()) },
            fires: Vec::new(),
            failures: Vec::new(),
        };
        let head = "0200000000000000 0300000000000000";
        let tail = "05000000 06000000 01 0100000000000000 67 0000000000000000 0000000000000000";
        let body = [head, NAMESPACE_HEX, FEED_HEX, &guard_hex.concat(), tail].concat();
        assert_frozen(op(FeedOp::Commit(commit.clone())), &["0f000000 01000000", &body]);
        assert_frozen(op(FeedOp::CommitUnlessRunning(commit)), &["0f000000 04000000", &body]);
    }
}

#[test]
fn replies_and_queries_have_their_frozen_bytes() {
    use FeedReply::*;
    assert_frozen(ShardReply::Feed(Committed { backlog: 9 }), &["13000000 02000000 09000000"]);
    assert_frozen(
        [Opened, Stale, Conflict, Redelivered, Gone, Removed],
        &["00000000 01000000 03000000 04000000 05000000 06000000"],
    );
    assert_frozen(
        Query::Feeds { namespace: namespace(), feeds: vec![FEED] },
        &["08000000", NAMESPACE_HEX, "0100000000000000", FEED_HEX],
    );
    assert_frozen(Query::DeferredEvents { feed: FEED }, &["09000000", FEED_HEX]);
    let state = FeedState {
        sequence: 1,
        position: "p".into(),
        remaining: 2,
        deliveries: 3,
        events: 4,
        failures: 5,
        gaps: 6,
        last_gap: Some((7, "g".into())),
    };
    assert_frozen(
        Found::Feeds { states: vec![Some(state)], backlog: 9 },
        &[
            "07000000 0100000000000000 01",
            "0100000000000000 0100000000000000 70 02000000 0300000000000000",
            "0400000000000000 0500000000000000 0600000000000000 01 0700000000000000 0100000000000000 67",
            "09000000",
        ],
    );
}
