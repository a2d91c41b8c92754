use protocol::{
    ShardId,
    command::{Condition, MetaKey},
};
use raft_store::{MetaChange, Observer, Options, ShardChange, Store, Timers};

use super::*;
use crate::raft::GroupTimers;

struct NobodyListens;

impl Observer for NobodyListens {
    fn meta_applied(&self, _changes: &[MetaChange]) {}
    fn shard_applied(&self, _shard: ShardId, _changes: &[ShardChange]) {}
}

async fn start(dir: &std::path::Path) -> Groups {
    let store = Store::open(dir, Options::default()).unwrap();
    let timers = GroupTimers { meta: Timers::META, shards: Timers::SHARD };
    Groups::alone(store, 1, timers, Arc::new(NobodyListens)).await.unwrap()
}

fn actor(namespace: &str) -> Actor {
    let (who, from, request) = ("user:ada".to_owned(), "192.0.2.7".to_owned(), "é".repeat(5000));
    Actor { namespace: EntityName::new(namespace).ok(), who, key: None, from, request }
}

async fn write(groups: &Groups, namespace: &str, conditions: Vec<Condition>) -> bool {
    let ops = vec![MetaOp::Put { key: MetaKey::Setting("s".to_owned()), value: b"value".to_vec(), list: None }];
    acting(Some(actor(namespace)), groups.write_if(conditions, ops)).await.unwrap().is_some()
}

fn keys(groups: &Groups, prefix: &str) -> Vec<String> {
    groups.documents::<Entry>(prefix).unwrap().into_iter().map(|(key, _)| key).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_evicts_only_the_oldest_entries_of_its_own_author_and_trail() {
    let dir = tempfile::tempdir().unwrap();
    let groups = start(dir.path()).await;
    for namespace in ["", "ab"] {
        assert!(write(&groups, namespace, vec![]).await);
    }
    let text = String::new;
    for (age, who, key, count) in [
        ("other-user", "user:bob", None, 1),
        ("other-key", "user:ada", Some("ci"), 1),
        ("oldest", "user:ada", None, TRIM_INTERVAL as usize + 7),
        ("newer", "user:ada", None, KEPT - TRIM_INTERVAL as usize - 2),
    ] {
        let (who, key) = (who.to_owned(), key.map(str::to_owned));
        let old = Entry { time: u64::MAX, who, key, from: text(), request: text(), changes: vec![] };
        // One write of them all can outlast a proposal's timeout.
        for ops in Vec::from_iter((0..count).map(|n| old.put(&format!("a/{age}{n}")))).chunks(500) {
            groups.write_if(vec![], ops.to_vec()).await.unwrap().unwrap();
        }
    }
    assert!(write(&groups, "a", vec![]).await);
    assert_eq!(keys(&groups, "a/").len(), KEPT + 1);
    let flood = (0..TRIM_INTERVAL - 1).map(|_| write(&groups, "a", vec![]));
    futures_util::future::join_all(flood).await;
    assert_eq!(keys(&groups, "a/").len(), KEPT + TRIM_INTERVAL as usize);
    assert!(write(&groups, "a", vec![]).await);
    assert_eq!(
        ["a/", "a/oldest", "a/other", "ab/", "/"].map(|prefix| keys(&groups, prefix).len()),
        [KEPT + 1, 0, 2, 1, 1]
    );
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_committed_write_of_an_actor_has_an_entry() {
    let dir = tempfile::tempdir().unwrap();
    let groups = start(dir.path()).await;
    assert!(!write(&groups, "a", vec![Condition::Exists(MetaKey::Setting("absent".to_owned()))]).await);
    assert!(write(&groups, "a", vec![]).await && write(&groups, "", vec![]).await);
    let all = groups.audit_trail(Trails::All, None, MAX_AUDIT_PAGE).await.unwrap();
    assert_eq!(all.iter().map(|listed| listed.namespace.as_deref()).collect::<Vec<_>>(), [None, Some("a")]);
    assert_eq!(all[0].changes, ["set setting s"]);
    assert_eq!(all[0].request, "é".repeat(MAX_REQUEST / 2) + "…");
    groups.shutdown().await;
}

#[test]
fn a_large_write_is_summarized() {
    let delete = |table, n| MetaOp::Delete(MetaKey::Document(table, format!("a/S{n}")));
    let ops: Vec<_> = (0..100).flat_map(|n| [delete(Table::SECRETS, n), delete(Table::KEY_USES, n)]).collect();
    assert_eq!(changes::describe(&ops)[4..], ["delete secret a/S4", "and 95 more"]);
}
