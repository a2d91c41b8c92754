//! Finalize on nodes in this process, where a test can stop it between two steps and race it with admissions.

use std::{
    fs::File,
    future::poll_fn,
    net::SocketAddr,
    path::Path,
    pin::Pin,
    task::Poll,
    thread,
    time::{Duration, Instant},
};

use protocol::{
    NodeId, ShardId,
    level::FeatureLevel,
    peer::{
        PeerCall,
        join::Join,
        level::{Admission, PrepareLevel, VersionedJoin},
    },
};
use raft_store::Timers;
use serde_json::Value;
use whisp_cluster::{membership::admission::ProfiledJoin, upgrade::FinalizeError};

use crate::TestNode;

const TIMEOUT: Duration = Duration::from_secs(60);
const OLD: FeatureLevel = FeatureLevel::OLDEST_SERVED;
const NEW: FeatureLevel = FeatureLevel::NEWEST;
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster-tests/fixtures/level-1.zip");

type Finalizing<'a> = Pin<Box<dyn Future<Output = Result<(), FinalizeError>> + 'a>>;

/// A cluster that was migrated from level 1. Its nodes are named `n1` and up, like their ids.
struct Cluster(Vec<TestNode>);

impl Cluster {
    fn start(size: usize) -> Self {
        let addresses: Vec<SocketAddr> = (0..size).map(|_| whisp_testkit::free_address()).collect();
        let start = |(index, address): (usize, &SocketAddr)| {
            TestNode::start(&format!("n{}", index + 1), |config| {
                config.cluster.addr = Some(*address);
                config.cluster.advertise_addr = address.to_string();
                config.cluster.token = Some("levels".to_owned());
                (config.raft.meta, config.raft.shard) = (Timers::RELAXED, Timers::RELAXED);
                match index {
                    0 => restore_fixture(&config.data_dir),
                    _ => config.cluster.join = vec![addresses[0].to_string()],
                }
            })
        };
        let cluster = Self(addresses.iter().enumerate().map(start).collect());
        until("every node to vote in every shard", || {
            let shards = cluster.0[0].groups.report().into_iter().filter(|group| group.group != "meta");
            shards.map(|shard| shard.voters.len()).eq([size; 2])
        });
        cluster
    }

    fn data_versions(&self) -> Vec<FeatureLevel> {
        self.0.iter().map(|node| node.groups.store().data_version()).collect()
    }

    fn finalize(&self, node: usize) -> Result<(), FinalizeError> {
        self.0[node].runtime.block_on(self.0[node].groups.finalize())
    }

    /// Runs finalize on the first node, and stops polling it as soon as `reached` holds.
    fn finalize_until(&self, reached: impl Fn() -> bool) -> Finalizing<'_> {
        let mut finalizing: Finalizing<'_> = Box::pin(self.0[0].groups.finalize());
        self.0[0].runtime.block_on(poll_fn(|context| {
            if reached() {
                return Poll::Ready(());
            }
            finalizing.as_mut().poll(context).map(|outcome| panic!("finalize ended early: {outcome:?}"))
        }));
        finalizing
    }

    /// Sends `call` from the first node to the second.
    fn call<C: PeerCall>(&self, call: &C) -> C::Answer {
        self.0[0].runtime.block_on(self.0[0].groups.peers().call(NodeId(2), call, TIMEOUT)).expect("an answer")
    }

    fn admit(&self, join: Join, highest: FeatureLevel) -> Admission {
        let request = VersionedJoin { join, highest };
        self.call(&ProfiledJoin { request, profile: Default::default(), node: None }).expect("no refusal")
    }

    fn isolate(&self, node: usize, cut: bool) {
        for other in (0..self.0.len()).filter(|other| *other != node) {
            self.0[other].groups.peers().cut(self.0[node].groups.node(), cut);
            self.0[node].groups.peers().cut(self.0[other].groups.node(), cut);
        }
    }

    /// Waits until `whisp status` on the first node shows this level and next step.
    #[track_caller]
    fn wait_for_stage(&self, level: FeatureLevel, next_step: &str) {
        until(next_step, || {
            let mut status = std::process::Command::new(env!("CARGO_BIN_EXE_whisp"));
            status.args(["status", "--json", "--data-dir"]).arg(self.0[0]._folder.path().join("n1"));
            let status: Value = serde_json::from_slice(&status.output().expect("whisp runs").stdout).expect("JSON");
            status["upgrade"]["level"] == level.0 && status["upgrade"]["next_step"] == next_step
        });
    }
}

fn restore_fixture(data_dir: &Path) {
    let mut archive = zip::ZipArchive::new(File::open(FIXTURE).expect("the fixture exists")).expect("a valid archive");
    let mut backup = tempfile::NamedTempFile::new().expect("a file");
    std::io::copy(&mut archive.by_name("backup").expect("a backup"), &mut backup).expect("it is unpacked");
    node::backup::restore(backup.path(), data_dir, &mut |_, _| {}).expect("it is restored");
}

/// The request of a node that never starts.
fn join_request() -> Join {
    Join { ticket: "ticket".to_owned(), name: "late".to_owned(), address: whisp_testkit::free_address().to_string() }
}

#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

#[track_caller]
fn assert_not_ready(outcome: Result<(), FinalizeError>, reason: &str) {
    let error = outcome.expect_err("finalize must refuse").to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn an_interrupted_finalize_resumes_on_another_node() {
    let cluster = Cluster::start(3);
    cluster.wait_for_stage(OLD, "finalize");

    drop(cluster.finalize_until(|| cluster.data_versions().contains(&NEW)));
    cluster.wait_for_stage(OLD, "resume_finalize");

    drop(cluster.finalize_until(|| cluster.0.iter().any(|node| node.groups.feature_level() == NEW)));
    assert_eq!(cluster.data_versions(), [NEW; 3], "every member is prepared before the commit");
    cluster.wait_for_stage(NEW, "resume_finalize");

    cluster.finalize(2).expect("it resumes");
    cluster.wait_for_stage(NEW, "none");
    for (node, shard) in cluster.0.iter().flat_map(|node| [0, 1].map(|shard| (node, ShardId(shard)))) {
        until("the shard's level", || node.groups.store().shard(shard).level().expect("a read") == NEW);
    }
}

#[test]
fn finalize_refuses_and_changes_nothing_while_a_learner_is_absent() {
    // Of two nodes only the first votes in `meta`, so a quorum alone would not notice the second.
    let cluster = Cluster::start(2);
    cluster.isolate(1, true);
    assert_not_ready(cluster.finalize(0), "node n2 does not answer");
    cluster.wait_for_stage(OLD, "upgrade_nodes");
    assert_eq!(cluster.data_versions(), [OLD; 2]);

    // Both shards need the second node for a quorum, so its replicas cannot move.
    cluster.0[0].runtime.block_on(cluster.0[0].groups.remove_node(NodeId(2))).expect("it is removed");
    assert_not_ready(cluster.finalize(0), "removed node n2 may still hold a replica");
    assert_eq!(cluster.data_versions(), [OLD; 2]);
}

#[test]
fn a_node_that_is_admitted_during_finalize_is_checked_too() {
    let cluster = Cluster::start(3);
    let first = &cluster.0[0];
    let finalizing = cluster.finalize_until(|| cluster.data_versions().contains(&NEW));
    let Admission::Admitted { joined, .. } = cluster.admit(join_request(), NEW) else {
        panic!("a current binary is admitted");
    };
    assert_not_ready(first.runtime.block_on(finalizing), "node late does not answer");
    assert_eq!(first.groups.feature_level(), OLD);

    first.runtime.block_on(first.groups.remove_node(joined.node)).expect("it is removed");
    until("the removed node to leave all groups", || first.runtime.block_on(first.groups.check_finalize()).is_ok());
    let before = first.groups.node_table().expect("the registry");
    cluster.finalize(0).expect("all members are ready");
    let after = first.groups.node_table().expect("the registry");
    assert!(after.value == before.value && after.revision > before.revision, "a racing admission must conflict");
}

#[test]
fn a_prepared_node_admits_no_older_binary() {
    let cluster = Cluster::start(2);
    let unknown = cluster.call(&PrepareLevel { level: FeatureLevel(NEW.0 + 1) });
    assert!(unknown.expect_err("the level is unknown").contains("this build supports levels up to"));
    assert_eq!(cluster.data_versions(), [OLD; 2]);
    cluster.call(&PrepareLevel { level: NEW }).expect("it is prepared");
    assert_eq!(cluster.data_versions(), [OLD, NEW]);

    let join = join_request();
    assert_eq!(cluster.admit(join.clone(), OLD), Admission::TooOld { required: NEW });
    assert_eq!(cluster.0[0].groups.node_table().expect("the registry").value.0.len(), 2);
    assert!(matches!(cluster.admit(join, NEW), Admission::Admitted { level: NEW, .. }));
}
