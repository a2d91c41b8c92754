//! Blob replication over real connections in one process, with a fake `meta`.

mod packages;

use std::{
    fs::{self, File},
    sync::atomic::AtomicUsize,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{
    ByteSize, ErrorCode,
    peer::blobs::{CompleteBlobs, PART, StoreBlobPart},
};
use tempfile::TempDir;
use tokio::{net::TcpListener, time::Instant};
use whisp_base::clock;
use whisp_transport::peers::{Introduction, Runtimes};

use super::*;
use crate::blobs::files::{UNREFERENCED_FOR, sha256};

/// Patience with what has to happen.
const PATIENCE: Duration = Duration::from_secs(30);
/// Room for copies: for three of the smaller codes.
const CACHE: ByteSize = ByteSize::kib(400);
const SMALL: usize = 100 << 10;
/// Of several parts.
const LARGE: usize = (2 << 20) + 5;

/// What all nodes have applied.
#[derive(Default)]
struct Meta {
    voters: Mutex<Vec<NodeId>>,
    nodes: Vec<NodeId>,
    named: Mutex<NamedCode>,
    toolchains: Mutex<Vec<PinnedToolchain>>,
    /// Whose disks are almost full.
    short: Mutex<Vec<NodeId>>,
}

struct SeenFrom(NodeId, Arc<Meta>);

impl Voters for SeenFrom {
    fn voters(&self) -> Vec<NodeId> {
        self.1.voters.lock().clone()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.1.nodes.clone()
    }

    fn here(&self) -> NodeId {
        self.0
    }
}

impl Catalog for SeenFrom {
    fn applied(&self) -> u64 {
        5
    }

    fn named(&self) -> Result<NamedCode, EntityError> {
        Ok(self.1.named.lock().clone())
    }

    fn toolchains(&self) -> Result<Vec<PinnedToolchain>, EntityError> {
        Ok(self.1.toolchains.lock().clone())
    }

    fn is_short(&self) -> bool {
        self.1.short.lock().contains(&self.0)
    }
}

struct Node {
    blobs: SharedBlobs,
    peers: Peers,
    _dir: TempDir,
}

impl Node {
    fn has(&self, code: &CodeRef) -> bool {
        self.blobs.local.read(&code.sha256).is_ok()
    }

    fn damage(&self, code: &CodeRef) {
        let path = self.blobs.local.path(&code.sha256);
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&path, bytes).unwrap();
        // A while ago.
        let file = File::options().write(true).open(path).unwrap();
        file.set_modified(clock::now() - 2 * Duration::from_secs(3600)).unwrap();
    }
}

/// Nodes 1, 2, …, of which the first ones vote.
struct Rig {
    meta: Arc<Meta>,
    nodes: Vec<Node>,
}

impl Rig {
    async fn start(voters: u64, nodes: u64) -> Self {
        let meta = Meta {
            voters: Mutex::new((1..=voters).map(NodeId).collect()),
            nodes: (1..=nodes).map(NodeId).collect(),
            named: Mutex::default(),
            toolchains: Mutex::default(),
            short: Mutex::default(),
        };
        let meta = Arc::new(meta);
        let on = Handle::current();
        let mut started = Vec::new();
        let mut addresses = Vec::new();
        for &node in &meta.nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push((node, listener.local_addr().unwrap().to_string()));
            let me = Introduction { cluster: Some("c".to_owned()), node: Some(node), name: format!("n{node}") };
            let peers = Peers::start(listener, "a token of the cluster", me, Runtimes::only(&on));
            let dir = tempfile::tempdir().unwrap();
            let parts = Parts {
                blobs: Blobs::open(dir.path().join("blobs")).unwrap(),
                cache: CodeCache::open(dir.path().join("copies"), CACHE).unwrap(),
                peers: peers.clone(),
                voters: Arc::new(SeenFrom(node, Arc::clone(&meta))),
                catalog: Arc::new(SeenFrom(node, Arc::clone(&meta))),
            };
            started.push(Node { blobs: SharedBlobs::start(parts, &on), peers, _dir: dir });
        }
        for node in &started {
            addresses.iter().for_each(|(id, address)| node.peers.learn(*id, address));
        }
        Self { meta, nodes: started }
    }

    /// The node with the number `id`.
    fn node(&self, id: usize) -> &Node {
        &self.nodes[id - 1]
    }

    /// Stores code through a node and names it.
    async fn store(&self, through: usize, seed: u8, size: usize) -> Result<CodeRef, ShareError> {
        let code = bytes(seed, size);
        let named = CodeRef { sha256: sha256(&code), size: size as u64, binary: true, inline: false };
        let asked = self.node(through).blobs.store(named.sha256, code).await?;
        assert_eq!(asked.as_ref(), Some(&*self.meta.voters.lock()));
        self.meta.named.lock().insert(named.sha256, named.size);
        Ok(named)
    }

    /// The same, and all voters have it.
    async fn store_everywhere(&self, through: usize, seed: u8, size: usize) -> CodeRef {
        let code = self.store(through, seed, size).await.unwrap();
        let voters: Vec<_> = self.meta.voters.lock().iter().map(|node| node.0 as usize).collect();
        until("all voters have it", || voters.iter().all(|node| self.node(*node).has(&code))).await;
        code
    }
}

fn bytes(seed: u8, size: usize) -> Bytes {
    (0..size).map(|at| (at / 251) as u8 ^ (at as u8).wrapping_mul(seed)).collect()
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "in vain: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn code_goes_to_the_voters_and_a_majority_is_enough() {
    let rig = Rig::start(3, 4).await;
    for (through, size) in [(1, SMALL), (4, LARGE)] {
        let code = rig.store_everywhere(through, through as u8, size).await;
        assert!(!rig.node(4).has(&code), "it does not vote");
    }

    // One that takes connections and never answers does not fail the upload; two are too many.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_address = silent.local_addr().unwrap().to_string();
    rig.node(3).peers.stop().await;
    rig.node(1).peers.learn(NodeId(3), &silent_address);
    let code = rig.store(1, 3, SMALL).await.unwrap();
    assert!(rig.node(1).has(&code) && rig.node(2).has(&code) && !rig.node(3).has(&code));

    rig.node(2).peers.stop().await;
    let refused = rig.store(1, 4, SMALL).await.unwrap_err();
    assert!(matches!(refused, ShareError::NoMajority { have: 0 | 1, of: 3, .. }), "{refused}");
    assert_eq!(refused.code(), ErrorCode::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_upload_does_not_wait_for_a_slow_voter() {
    let rig = Rig::start(3, 3).await;
    let parts = Arc::new(AtomicUsize::new(0));
    let acknowledged = Arc::clone(&parts);
    rig.node(3).peers.serve(&Handle::current(), move |_, _: StoreBlobPart| {
        let acknowledged = Arc::clone(&acknowledged);
        async move {
            tokio::time::sleep(Duration::from_secs(4)).await;
            acknowledged.fetch_add(1, Ordering::SeqCst);
            Ok(())
        }
    });
    // There is memory for one at a time.
    let uploads = &rig.node(1).blobs.cluster.as_ref().unwrap().uploads;
    let _others = uploads.reserve(MEMORY_BUDGET - (10 << 20)).await;
    for seed in [1, 2] {
        rig.store(1, seed, LARGE).await.unwrap();
    }
    assert!(
        parts.load(Ordering::SeqCst) < LARGE.div_ceil(PART),
        "the uploads waited until the slow voter had a whole blob"
    );
}

#[tokio::test(start_paused = true)]
async fn an_upload_does_not_wait_for_memory_for_ever() {
    let rig = Rig::start(3, 3).await;
    let _others = rig.node(1).blobs.cluster.as_ref().unwrap().uploads.reserve(MEMORY_BUDGET).await;
    let refused = rig.store(1, 1, SMALL).await.unwrap_err();
    assert!(matches!(refused, ShareError::NoMajority { have: 0, of: 3, .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_renews_what_is_there() {
    let rig = Rig::start(3, 3).await;
    let code = rig.store_everywhere(1, 1, SMALL).await;
    let file = |node: usize| rig.node(node).blobs.local.path(&code.sha256);
    for node in 1..=3 {
        let file = File::options().write(true).open(file(node)).unwrap();
        file.set_modified(clock::now() - 2 * UNREFERENCED_FOR).unwrap();
    }
    rig.store(2, 1, SMALL).await.unwrap();
    let is_young = |node| {
        let age = clock::now().duration_since(fs::metadata(file(node)).unwrap().modified().unwrap());
        age.is_ok_and(|age| age < PATIENCE)
    };
    until("its day has begun anew everywhere", || (1..=3).all(is_young)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_bytes_than_announced_are_refused() {
    let rig = Rig::start(2, 2).await;
    let part = StoreBlobPart { upload: [1; 16], offset: 0, chunk: vec![1; 100], sha256: Some([2; 32]) };
    let answer = rig.node(1).peers.call(NodeId(2), &part, PATIENCE).await.unwrap();
    assert!(answer.as_ref().is_err_and(|cause| cause.contains(&"02".repeat(32))), "{answer:?}");
    assert_eq!(rig.node(2).blobs.local.list().unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_without_a_file_fetch_it_once() {
    let rig = Rig::start(3, 4).await;
    let code = rig.store_everywhere(1, 1, LARGE).await;
    // A voter whose file is damaged is passed over, whoever is asked first.
    rig.node(2).damage(&code);
    rig.node(3).damage(&code);
    let reader = &rig.node(4).blobs;
    // Past the local read, whose thread a busy machine can delay until the others' fetch has ended.
    let fetch = |_| reader.cluster.as_ref().unwrap().fetch(code.sha256, code.size);
    let read = futures_util::future::join_all((0..50).map(fetch)).await;
    let expected = bytes(1, LARGE);
    assert!(read.into_iter().all(|code| code.unwrap() == expected));
    assert_eq!(reader.fetched(), 1);

    // It has no copy of what does not fit among the others; what fits is not fetched again.
    let small = rig.store_everywhere(1, 2, SMALL).await;
    for _ in 0..3 {
        reader.read(&small).await.unwrap();
    }
    assert_eq!(reader.fetched(), 2);
    assert!(!rig.node(4).has(&small), "it need not keep it");

    // A voter heals itself by reading.
    assert_eq!(rig.node(2).blobs.read(&code).await.unwrap(), expected);
    assert!(rig.node(2).has(&code));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_nobody_gives_is_lost_or_out_of_reach() {
    let rig = Rig::start(3, 3).await;
    let code = CodeRef { sha256: [1; 32], size: 9, binary: false, inline: false };
    let refused = rig.node(1).blobs.read(&code).await.unwrap_err();
    assert!(matches!(&refused, ShareError::NotGiven(NotGiven { lost: true, .. })), "{refused}");
    assert_eq!(refused.code(), ErrorCode::Internal);
    rig.node(2).peers.stop().await;
    rig.node(3).peers.stop().await;
    let refused = rig.node(1).blobs.read(&code).await.unwrap_err();
    assert!(matches!(&refused, ShareError::NotGiven(NotGiven { lost: false, .. })), "{refused}");
    assert_eq!(refused.code(), ErrorCode::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_gets_what_it_misses() {
    let rig = Rig::start(3, 3).await;
    let mut codes = Vec::new();
    for seed in 1..=4 {
        codes.push(rig.store_everywhere(1, seed, SMALL).await);
    }
    let voter = rig.node(3);
    voter.damage(&codes[0]);
    voter.blobs.local.remove(&codes[1].sha256).unwrap();
    assert_eq!(voter.blobs.complete().await.unwrap(), 2);
    assert!(codes.iter().all(|code| voter.has(code)));
    assert_eq!(voter.blobs.complete().await.unwrap(), 0);

    // What is lost does not keep it from the rest.
    voter.damage(&codes[0]);
    rig.meta.named.lock().insert([1; 32], 9);
    assert_eq!(voter.blobs.complete().await.unwrap(), 1);
    assert!(voter.has(&codes[0]));
    rig.node(1).peers.stop().await;
    rig.node(2).peers.stop().await;
    let incomplete = voter.blobs.complete().await.unwrap_err();
    assert!(matches!(incomplete, Incomplete::Missing { missing: 1, fetched: 0, .. }), "{incomplete}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_needs_room_only_for_what_it_misses() {
    let rig = Rig::start(3, 3).await;
    let code = rig.store_everywhere(1, 1, SMALL).await;
    let voter = rig.node(3);
    rig.meta.short.lock().push(NodeId(3));
    assert_eq!(voter.blobs.complete().await.unwrap(), 0);
    voter.blobs.local.remove(&code.sha256).unwrap();
    let incomplete = voter.blobs.complete().await.unwrap_err();
    assert!(matches!(incomplete, Incomplete::Missing { missing: 1, cause: ShareError::NoSpace, .. }), "{incomplete}");
    rig.meta.short.lock().clear();
    assert_eq!(voter.blobs.complete().await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_low_disk_space_reads_missing_code_without_storing_it() {
    let rig = Rig::start(3, 3).await;
    let code = rig.store_everywhere(1, 1, SMALL).await;
    let voter = rig.node(3);
    rig.meta.short.lock().push(NodeId(3));
    voter.blobs.local.remove(&code.sha256).unwrap();
    assert_eq!(voter.blobs.read(&code).await.unwrap(), bytes(1, SMALL));
    assert!(!voter.has(&code));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_leaves_the_copies_of_a_learner_alone() {
    let rig = Rig::start(3, 4).await;
    let mut codes = Vec::new();
    for seed in 1..=6 {
        codes.push(rig.store_everywhere(1, seed, SMALL).await);
    }
    let learner = &rig.node(4).blobs;
    learner.read(&codes[0]).await.unwrap();
    for (code, seed) in codes.iter().zip(1..) {
        assert_eq!(learner.read_once(code).await.unwrap(), bytes(seed, SMALL));
    }
    assert_eq!(learner.fetched(), 6, "what is here is not fetched");
    learner.read(&codes[0]).await.unwrap();
    assert_eq!(learner.fetched(), 6, "it is here still");
    learner.read(&codes[5]).await.unwrap();
    assert_eq!(learner.fetched(), 7, "nothing else was kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_forgets_copies_but_not_what_it_needs_as_a_voter() {
    let rig = Rig::start(3, 4).await;
    let mut codes = Vec::new();
    for seed in 1..=6 {
        codes.push(rig.store_everywhere(1, seed, SMALL).await);
    }
    let learner = rig.node(4);
    for code in &codes {
        learner.blobs.read(code).await.unwrap();
    }
    let copies =
        || codes.iter().filter(|code| learner.blobs.cluster.as_ref().unwrap().cache.read(&code.sha256, 0).is_some());
    let kept = copies().count();
    assert!((1..=4).contains(&kept), "{kept} copies are in the room for 4");

    // Told before it is made a voter. What is among its copies need not travel.
    let missing = (codes.len() - kept) as u64;
    let told = |applied| CompleteBlobs { applied };
    let leader = &rig.node(1).peers;
    assert_eq!(leader.call(NodeId(4), &told(5), PATIENCE).await.unwrap(), Ok(missing));
    assert!(codes.iter().all(|code| learner.has(code)));
    rig.store_everywhere(1, 7, SMALL).await;
    for seed in 8..=14 {
        let code = rig.store_everywhere(1, seed, SMALL).await;
        learner.blobs.read(&code).await.unwrap();
    }
    assert!(codes.iter().all(|code| learner.has(code)), "other copies went");

    // From now on it does so by itself.
    rig.meta.voters.lock().push(NodeId(4));
    until("the new voter has all code", || {
        rig.meta.named.lock().keys().all(|hash| learner.blobs.local.read(hash).is_ok())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_upload_renews_its_copies_or_fails() {
    let rig = Rig::start(3, 3).await;
    let code = rig.store_everywhere(1, 1, SMALL).await;
    let (cluster, content) = (rig.node(1).blobs.cluster.as_ref().unwrap(), upload::Content::Memory(bytes(1, SMALL)));
    let (began, holders) = (Instant::now() - 2 * upload::MAX_COPY_AGE, [NodeId(1), NodeId(2)]);

    rig.node(2).blobs.local.remove(&code.sha256).unwrap();
    cluster.renew_if_slow(began, code.sha256, &content, &holders, 3).await.unwrap();
    assert!(rig.node(2).has(&code));

    rig.node(2).blobs.local.remove(&code.sha256).unwrap();
    rig.meta.short.lock().push(NodeId(2));
    let refused = cluster.renew_if_slow(began, code.sha256, &content, &holders, 3).await.unwrap_err();
    assert!(matches!(refused, ShareError::NoMajority { have: 1, of: 3, .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_read_reports_damage_until_the_code_is_stored_again() {
    let rig = Rig::start(1, 1).await;
    let code = rig.store_everywhere(1, 1, SMALL).await;
    let node = rig.node(1);
    node.damage(&code);
    node.blobs.read(&code).await.unwrap_err();
    until("the damage is reported", || node.blobs.missing().is_some()).await;

    // The file has the right size, which must not clear the report.
    node.blobs.refresh_missing().await;
    let missing = node.blobs.missing().unwrap();
    assert!(missing.is_lost && missing.blobs == Hashes::from([code.sha256]), "{missing:?}");

    rig.store(1, 1, SMALL).await.unwrap();
    node.blobs.complete().await.unwrap();
    assert_eq!(node.blobs.missing(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_repairs_each_voter_and_counts_what_it_cannot() {
    let rig = Rig::start(3, 4).await;
    let code = rig.store_everywhere(1, 1, SMALL).await;
    let verify = |node| rig.node(1).blobs.verify_on(NodeId(node), PATIENCE);
    let file = |node| rig.node(node).blobs.local.path(&code.sha256);
    fs::remove_dir_all(file(1).parent().unwrap()).unwrap();
    // Neither the size nor the age of this file shows the damage.
    fs::write(file(2), bytes(2, SMALL)).unwrap();
    for node in 1..=4 {
        assert_eq!(verify(node).await, Ok(0));
    }
    assert_eq!([1, 2, 3, 4].map(|node| rig.node(node).has(&code)), [true, true, true, false]);

    rig.meta.short.lock().push(NodeId(3));
    rig.node(3).damage(&code);
    assert_eq!(verify(3).await, Ok(1));
    assert!(!rig.node(3).blobs.missing().unwrap().is_lost, "the other voters have it");

    rig.node(1).damage(&code);
    rig.node(2).damage(&code);
    assert_eq!(verify(2).await, Ok(1));
    assert!(rig.node(2).blobs.missing().unwrap().is_lost);

    rig.node(2).peers.stop().await;
    verify(2).await.unwrap_err();
}
