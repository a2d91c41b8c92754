//! A copy of a stopped node's store has all that the node knew, and the original does not change.

use std::{collections::BTreeMap, fs, io::Write, path::Path, sync::Arc, time::Duration};

use openraft::storage::RaftLogStorageExt;
use protocol::{
    ShardId,
    command::{Finish, INLINE_LOGS, MetaKey, ShardOp},
};
use raft_store::{GroupId, OpenError, Options, Store, StoreCopy};

use crate::support::{NOW, SHARD, accept, apply, entry, fqn, id, name, put, record, session, shard};

const CLOSE: Duration = Duration::from_secs(10);

fn files(dir: &Path) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
    let read = |entry: fs::DirEntry| Ok((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?));
    fs::read_dir(dir)?.map(|entry| read(entry?)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unapplied_entries_are_applied_in_the_copy_only() -> anyhow::Result<()> {
    let (dir, scratch) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let store = Store::open(dir.path(), Options::default())?;
    apply(&mut store.state_machine(GroupId::Meta, Arc::new(())), 1, vec![put("applied", 10)]).await;
    store.close(CLOSE)?;
    // Opening again turns the write-ahead log into a table. The entries exceed one read of the log.
    let store = Store::open(dir.path(), Options::default())?;
    let entries: Vec<_> = (2..=6).map(|index| entry(index, put(&format!("held-{index}"), 1 << 20))).collect();
    store.log(GroupId::Meta).blocking_append(entries).await?;
    assert!(matches!(StoreCopy::open(dir.path(), scratch.path()), Err(OpenError::InUse { .. })));
    store.close(CLOSE)?;

    // A crash leaves a torn log, and unfinished tables with the numbers that recovery would use next.
    let names: Vec<String> = files(dir.path())?.into_keys().collect();
    assert!(names.iter().any(|name| name.ends_with(".sst")), "{names:?}");
    let log = names.iter().rfind(|name| name.ends_with(".log")).expect("a write-ahead log");
    fs::File::options().append(true).open(dir.path().join(log))?.write_all(b"torn")?;
    let last = names.iter().filter_map(|name| name.trim_matches(|c: char| !c.is_ascii_digit()).parse::<u32>().ok());
    let last = last.filter(|number| *number < 1000).max().expect("numbered files");
    (last + 1..last + 30)
        .try_for_each(|number| fs::write(dir.path().join(format!("{number:06}.sst")), "unfinished"))?;

    let before = files(dir.path())?;
    let copy = StoreCopy::open(dir.path(), scratch.path())?;
    assert!(matches!(Store::open(dir.path(), Options::default()), Err(OpenError::InUse { .. })));
    assert_eq!(copy.store().replay_log(GroupId::Meta)?, 5);
    for entity in ["applied", "held-2", "held-6"] {
        assert!(copy.store().meta().get(&MetaKey::Entity(fqn("ns", None, entity)))?.is_some(), "{entity}");
    }
    assert_eq!(copy.snapshot(GroupId::Meta)?.map(|(index, _)| index), Some(6));
    assert!(copy.snapshot(SHARD)?.is_none());
    copy.close(CLOSE)?;
    assert!(files(dir.path())? == before, "the original has changed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_before_the_unapplied_entries_is_an_error() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Store::open(dir.path(), Options::default())?;
    store.log(GroupId::Meta).blocking_append([entry(2, put("late", 10))]).await?;
    let error = store.replay_log(GroupId::Meta).unwrap_err().to_string();
    assert_eq!(error, "log entry 1 of meta cannot be read: entry is missing");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_in_the_outbox_reach_their_shard_even_from_a_fenced_session() -> anyhow::Result<()> {
    let (dir, scratch) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let store = Store::open(dir.path(), Options::default())?;
    let (accepted, blocking) = (id(0, 1), id(0, 2));
    let fence = ShardOp::Fence { session: session(1, 1), node_name: "n1".to_owned() };
    let ops = vec![fence, accept("ns", accepted, session(1, 2))];
    apply(&mut store.state_machine(SHARD, Arc::new(())), 1, vec![shard(ops)]).await;
    let mut long = record("ns", blocking, NOW);
    long.logs = (0..7).map(|line| line.to_string().repeat(INLINE_LOGS / 3)).collect();
    let records = [record("ns", accepted, NOW), long];
    for (record, incarnation) in records.iter().zip([2, 1]) {
        let finish =
            Finish { session: session(1, incarnation), record: record.clone().into(), log_parts: 0, store: true };
        assert!(store.keep_for_later(ShardId(0), &finish, record.activation_id == accepted)?);
    }
    store.close(CLOSE)?;

    let copy = StoreCopy::open(dir.path(), scratch.path())?;
    assert_eq!(copy.apply_outbox(ShardId(0), NOW)?, 2);
    for record in records {
        let stored = copy.store().shard(ShardId(0)).activation(&name("ns"), &record.activation_id)?;
        assert!(stored.as_ref() == Some(&record), "{}", record.activation_id);
    }
    Ok(copy.close(CLOSE)?)
}
