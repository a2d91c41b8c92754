//! A backup's groups in a new cluster: what users have is the same, what nodes had is gone.

use std::{sync::Arc, time::Duration};

use openraft::storage::RaftStateMachine;
use protocol::{
    ActivationStatus, ShardId,
    cluster::{ClusterSettings, NodeTable, ShardMap},
    codec,
    command::{Command, MetaCommand, MetaKey, MetaOp, MetaReply, MetaTxn, Origin, Reply, ShardOp},
    ids::{NodeId, Revision},
};
use raft_store::{GroupId, Member, Options, Restoring, Store, entities_in};

use crate::{
    network::{Net, Node, SHARDS},
    support::{NOW, SHARD, accept, apply, finish, fqn, id, meta, put, session, shard},
};

const TAKEN: u64 = NOW + 60_000;

fn setting<T: serde::Serialize>(name: &str, value: &T) -> Command {
    let put = MetaOp::Put { key: MetaKey::Setting(name.to_owned()), value: codec::encode(value), list: None };
    meta(None, MetaCommand::Write(MetaTxn { conditions: vec![], ops: vec![put] }))
}

/// The state of `group` after `commands`, which are its first entries, as chunks.
async fn chunks(store: &Store, group: GroupId, commands: Vec<Command>) -> anyhow::Result<Vec<Vec<u8>>> {
    let mut machine = store.state_machine(group, Arc::new(()));
    apply(&mut machine, 1, commands).await;
    let mut snapshot = machine.get_current_snapshot().await?.expect("entries are applied");
    let mut chunks = Vec::new();
    while let Some(chunk) = snapshot.snapshot.next_chunk()? {
        chunks.push(chunk);
    }
    Ok(chunks)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_what_users_had_and_takes_over_what_nodes_had_under_way() -> anyhow::Result<()> {
    let old = tempfile::tempdir()?;
    let old = Store::open(old.path(), Options::default())?;
    let open = |node: u64| MetaCommand::OpenSession { node: NodeId(node), node_name: format!("n{node}") };
    let origin = Some(Origin { session: session(2, 1), sequence: 7 });
    let settings = ClusterSettings { cluster_id: "old".to_owned(), shards: SHARDS };
    let mut commands = vec![meta(None, open(1)), meta(None, open(2)), put("first", 10), put("second", 600 << 10)];
    commands.push(meta(origin, MetaCommand::Write(MetaTxn::default())));
    commands.push(setting(ClusterSettings::SETTING, &settings));
    commands.push(setting(NodeTable::SETTING, &NodeTable::default()));
    commands.push(setting(ShardMap::SETTING, &ShardMap::default()));
    commands.push(setting("other", &7_u64));
    let departed = session(9, 1);
    commands.push(meta(None, open(9)));
    commands.push(meta(None, MetaCommand::ExpireSession { session: departed }));
    commands.push(meta(None, MetaCommand::ForgetSession { session: departed }));
    let last = commands.len() as u64;
    let of_meta = chunks(&old, GroupId::Meta, commands).await?;
    assert!(of_meta.len() > 1);
    let entities = of_meta.iter().map(|chunk| entities_in(chunk)).collect::<Result<Vec<_>, _>>()?.concat();
    let entities: Vec<_> = entities.into_iter().map(|(name, value)| (name.to_string(), value.len())).collect();
    assert_eq!(entities, [("ns/first".to_owned(), 10), ("ns/second".to_owned(), 600 << 10)]);

    let [waits, runs, ended, newer] = [1, 2, 3, 4].map(|n| id(0, n));
    let start = ShardOp::Start { id: runs, session: session(2, 1), attempt: 0 };
    let fence = ShardOp::Fence { session: session(1, 5), node_name: "n1".to_owned() };
    let ops = vec![
        fence,
        accept("ns", waits, session(2, 1)),
        accept("ns", runs, session(2, 1)),
        start,
        finish("ns", ended, session(2, 1)),
        // Of a node that joined when `meta` had been read.
        accept("ns", newer, session(3, 1)),
        ShardOp::RaiseLevel(protocol::level::FeatureLevel::V6),
        ShardOp::ForgetSessions(Arc::new(old.meta().forgotten_sessions()?)),
    ];
    let of_shard = chunks(&old, SHARD, vec![shard(ops)]).await?;
    assert_eq!(old.shard(ShardId(0)).fenced(departed.node)?, 1);

    let dir = tempfile::tempdir()?;
    let store = Store::open(dir.path(), Options::default())?;
    let founder = Member { cluster_id: "new".to_owned(), node: NodeId(1), founding: true };
    let mut restoring = Restoring::new(store.clone(), founder, TAKEN);
    of_meta.iter().try_for_each(|chunk| restoring.write(0, last, chunk))?;
    of_shard.iter().try_for_each(|chunk| restoring.write(1, 1, chunk))?;
    drop(restoring);
    store.close(Duration::from_secs(10))?;

    let net = Net::default();
    let node = Node::start(1, dir.path(), Options::default(), &net, true).await?;
    let users = node.store.meta();
    let revision =
        |name: &str| Ok::<_, anyhow::Error>(users.get(&MetaKey::Entity(fqn("ns", None, name)))?.map(|it| it.revision));
    assert_eq!((revision("first")?, revision("second")?), (Some(Revision(3)), Some(Revision(4))));
    assert_eq!(users.sessions()?, []);
    let value = |name: &str| Ok::<_, anyhow::Error>(users.get(&MetaKey::Setting(name.to_owned()))?.map(|it| it.value));
    let settings = ClusterSettings { cluster_id: "new".to_owned(), ..settings };
    assert_eq!(value(ClusterSettings::SETTING)?, Some(codec::encode(&settings)));
    assert_eq!((value(NodeTable::SETTING)?, value(ShardMap::SETTING)?), (None, None));
    assert_eq!(value("other")?, Some(codec::encode(&7_u64)));

    let work = node.store.shard(ShardId(0));
    for id in [waits, newer] {
        let unfinished = work.unfinished_one(&id)?.expect("it is there");
        assert_eq!((unfinished.owner, unfinished.started, unfinished.attempt), (None, None, 1));
        assert_eq!(unfinished.work, [7; 100]);
    }
    let ns = fqn("ns", None, "x").path.namespace;
    let lost = work.activation(&ns, &runs)?.expect("it has its record");
    assert_eq!((lost.response.status, lost.end_ms), (ActivationStatus::WhiskError, Some(TAKEN)));
    assert!(lost.response.result.expect("a reason").as_str().contains("'n2'"));
    assert!(work.activation(&ns, &ended)?.is_some());
    assert_eq!((work.backlog(&ns)?, work.fenced(NodeId(1))?, work.fenced(NodeId(2))?), (2, 0, 0));
    assert_eq!((users.forgotten_sessions()?.contains(departed), work.fenced(departed.node)?), (false, 0));

    // Its first node leads, and revisions go on.
    node.lead_alone().await?;
    let written = node.write(GroupId::Meta, put("third", 10)).await?;
    assert!(
        matches!(written, Reply::Meta(MetaReply::Written { revision }) if revision > Revision(last)),
        "{written:?}"
    );
    node.write(SHARD, shard(vec![ShardOp::Assign { id: waits, session: session(1, 1), attempt: 1 }])).await?;
    assert_eq!(work.unfinished_one(&waits)?.expect("it is there").owner, Some(session(1, 1)));
    // They hold the store.
    drop((users, work));
    node.stop(&net).await
}
