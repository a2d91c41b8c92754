//! What a node keeps for itself alone.

use std::time::Duration;

use protocol::{ActivationId, ShardId, command::ShardOp, ids::NodeId, level::FeatureLevel};
use raft_store::{Identity, Member, Options, Store};

use crate::support::{finish, id, session};

fn kept(store: &Store, shard: u16, accepted: bool) -> Vec<ActivationId> {
    let kept = store.kept_for_later(ShardId(shard), accepted, 10).expect("it can be read");
    kept.into_iter().map(|finish| finish.record.activation_id).collect()
}

#[test]
fn the_data_version_starts_at_1_and_only_rises() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Store::open(dir.path(), Options::default())?;
    assert_eq!(store.data_version(), FeatureLevel::V1);
    let error = store.raise_data_version(FeatureLevel(99)).expect_err("the level is unknown");
    assert!(error.to_string().contains("feature level 99"), "{error}");
    assert_eq!(store.data_version(), FeatureLevel::V1);
    store.raise_data_version(FeatureLevel::NEWEST)?;
    store.raise_data_version(FeatureLevel::V1)?;
    assert_eq!(store.data_version(), FeatureLevel::NEWEST);
    store.close(Duration::from_secs(10))?;
    assert_eq!(Store::open(dir.path(), Options::default())?.data_version(), FeatureLevel::NEWEST);
    Ok(())
}

#[test]
fn records_and_the_identity_outlive_the_process_and_sent_ones_go() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Store::open(dir.path(), Options::default())?;
    assert_eq!(store.identity()?, None);
    let member = Some(Member { cluster_id: "c".to_owned(), node: NodeId(3), founding: false });
    let identity = Identity { ticket: "t".to_owned(), token: "secret".to_owned(), member };
    store.set_identity(&identity)?;
    for n in [2, 1, 3] {
        let ShardOp::Finish(record) = finish("ns", id(0, n), session(3, 1)) else { panic!("it is one") };
        assert!(store.keep_for_later(ShardId(1 + u16::from(n == 3)), &record, false)?);
    }
    let ShardOp::Finish(accepted) = finish("ns", id(0, 4), session(3, 1)) else { panic!("it is one") };
    assert!(store.keep_for_later(ShardId(1), &accepted, true)?);
    store.close(Duration::from_secs(10))?;

    let store = Store::open(dir.path(), Options::default())?;
    assert_eq!(store.identity()?, Some(identity));
    assert_eq!(kept(&store, 1, false), [id(0, 1), id(0, 2)], "the oldest are first");
    assert_eq!(kept(&store, 2, false), [id(0, 3)], "each shard's by themselves");
    assert_eq!(kept(&store, 1, true), [id(0, 4)], "apart from the others");
    store.sent(ShardId(1), &id(0, 4))?;
    assert_eq!(kept(&store, 1, true), []);
    store.sent(ShardId(1), &id(0, 1))?;
    store.sent(ShardId(1), &id(0, 1))?;
    assert_eq!(kept(&store, 1, false), [id(0, 2)]);
    Ok(())
}

#[test]
fn records_that_wait_are_bounded_and_those_of_what_runs_already_have_the_last_of_the_room() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let options = Options { outbox: 8 << 10, ..Options::default() };
    let keep = |store: &Store, n| {
        let ShardOp::Finish(record) = finish("ns", id(0, n), session(3, 1)) else { panic!("it is one") };
        store.keep_for_later(ShardId(1), &record, false)
    };
    let store = Store::open(dir.path(), options.clone())?;
    let mut count = 0;
    while !store.outbox_is_full() {
        assert!(keep(&store, count)?);
        count += 1;
    }
    let others = count;
    while keep(&store, count)? {
        count += 1;
    }
    assert!(others < count, "what runs already has no room");
    store.close(Duration::from_secs(10))?;

    let store = Store::open(dir.path(), options)?;
    assert!(store.outbox_is_full() && !keep(&store, count)?, "what an earlier process left counts");
    for n in 0..count {
        store.sent(ShardId(1), &id(0, n))?;
    }
    assert!(!store.outbox_is_full() && keep(&store, count)?);
    Ok(())
}
