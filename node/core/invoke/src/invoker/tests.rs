//! Invocations on a node without its HTTP side: containers are simulated, and the disk does what a test says.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use prometheus_client::registry::Registry;
use protocol::{
    Activation, ActivationStatus, ByteSize, EntityName, FullyQualifiedName, NodeId, RawJson, ShardId, TransactionId,
    codec,
    command::{Accept, MetaCommand, MetaKey, MetaOp, MetaTxn, ShardOp, ShardReply},
    entity::{ExecBody, action::ActionContent, exec::CodeBody, package::PackageBody},
    identity::{Identity, NamespaceLimits},
    limits::SystemLimits,
    peer::leader::Which,
};
use raft_store::{MetaChange, Observer, Options, ShardChange, Store, Timers};
use serde_json::json;
use tokio::{runtime::Handle, time::Instant};
use whisp_cluster::{
    blobs::{SharedBlobs, files::Blobs},
    raft::GroupTimers,
    sessions::lifecycle,
};
use whisp_containers::{
    PoolConfig,
    backend::simulated::{SimulatedBackend, SimulatedConfig},
    kinds::Kinds,
    manifest::Manifest,
    metrics::PoolMetrics,
    pool_state::Limits,
};
use whisp_entities::{
    EntityCaches,
    actions::PutAction,
    auth::{DataKey, Directory, Users, create_guest},
    encryption::Keyring,
};
use whisp_transport::liveness::Members;

use super::*;
use crate::{
    InvokeError, activations::query::Activations, backlog::record_if_lost, config::StoreLevel, context::UNCOUNTED,
};

/// Patience with what has to happen.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Memory of one container.
const ONE: ByteSize = ByteSize::mib(256);

struct Caches(Arc<EntityCaches>, Arc<Directory>);

impl Observer for Caches {
    fn meta_applied(&self, changes: &[MetaChange]) {
        self.0.meta_applied(changes);
        self.1.meta_applied(changes);
    }

    fn shard_applied(&self, _: ShardId, _: &[ShardChange]) {}
}

struct Rig {
    invoker: Invoker,
    backend: SimulatedBackend,
    /// While true, the disk does not answer.
    stalled: Arc<AtomicBool>,
    dir: tempfile::TempDir,
}

impl Rig {
    /// A node with one shard and memory for so many containers of the standard size.
    async fn start(containers: u64) -> Self {
        Self::with(Options::default(), containers).await
    }

    async fn with(options: Options, containers: u64) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let stalled = Arc::clone(&options.faults.stalled);
        let backend = SimulatedBackend::new(SimulatedConfig::default());
        let invoker = invoker(dir.path(), options, &backend, containers).await;
        Self { invoker, backend, stalled, dir }
    }

    fn context(&self) -> &Context {
        &self.invoker.0.context
    }

    /// An action whose runs take `ms`.
    async fn action(&self, name: &str, ms: u64) -> Arc<ResolvedAction> {
        self.script(name, json!({ "run": { "after_ms": ms } })).await
    }

    /// An action whose runs last until [`Self::open_gate`].
    async fn gated_action(&self) -> Arc<ResolvedAction> {
        self.script("gated", json!({ "run": { "until": self.gate() } })).await
    }

    /// The file that [`Self::open_gate`] creates.
    fn gate(&self) -> PathBuf {
        self.dir.path().join("gate")
    }

    fn open_gate(&self) {
        std::fs::write(self.gate(), "").expect("a file");
    }

    async fn script(&self, name: &str, script: serde_json::Value) -> Arc<ResolvedAction> {
        let code = script.to_string();
        let code = CodeBody { sent: code.len() as u64, bytes: code.into(), binary: false };
        let exec = ExecBody::Managed { kind: "nodejs:20".into(), main: None, code };
        let content = ActionContent { exec: Some(exec), ..ActionContent::default() };
        let put = PutAction { overwrite: true, content, settings: Default::default() };
        let name = FullyQualifiedName::parse(&format!("guest/{name}")).expect("a name");
        self.context().entities.put_action(name.clone(), put).await.expect("it is written");
        self.context().entities.resolve(&guest(), &name).await.expect("it is there")
    }

    fn invocation(&self, action: &Arc<ResolvedAction>, blocking: Option<Duration>) -> Invocation {
        let identity = Identity { subject: "guest".into(), namespace: guest(), uuid: "uuid".into() };
        Invocation {
            identity: Arc::new(identity),
            action: Arc::clone(action),
            arguments: RawJson::empty_object(),
            init_env: Vec::new(),
            blocking,
            transaction_id: TransactionId("t".into()),
            received_ms: clock::unix_ms(),
            extra_logging: false,
        }
    }

    /// Invokes without waiting for the result.
    async fn accept(&self, action: &Arc<ResolvedAction>) -> Result<ActivationId, InvokeError> {
        match self.invoker.invoke(self.invocation(action, None)).await? {
            Invoked::Accepted(id) => Ok(id),
            Invoked::Done(record) => panic!("it was not to be waited for: {record:?}"),
        }
    }

    async fn records(&self) -> Vec<Activation> {
        let activations = Activations::new(self.context().groups.clone());
        activations.summaries(&guest(), Which::default(), 0, 1000).await.expect("they can be read")
    }

    fn backlog(&self) -> u32 {
        let groups = &self.context().groups;
        groups.store().shard(groups.shard_of(&guest())).backlog(&guest()).expect("it can be read")
    }

    async fn until(&self, what: &str, holds: impl AsyncFn(&Self) -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !holds(self).await {
            assert!(Instant::now() < deadline, "in vain: {what}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn stop(self) {
        self.context().pools.shutdown(WAIT_TIMEOUT).await;
        self.context().groups.shutdown().await;
    }
}

impl Drop for Rig {
    /// A test that fails while the disk is stalled ends all the same.
    fn drop(&mut self) {
        self.stalled.store(false, Ordering::SeqCst);
    }
}

async fn invoker(dir: &Path, options: Options, backend: &SimulatedBackend, containers: u64) -> Invoker {
    let store = Store::open(&dir.join("store"), options).expect("a fresh store");
    let directory = Arc::new(Directory::load(store.meta()).expect("an empty directory"));
    let caches = Arc::new(EntityCaches::default());
    let timers = GroupTimers { meta: Timers::META, shards: Timers::SHARD };
    let groups = Groups::alone(store, 1, timers, Arc::new(Caches(Arc::clone(&caches), Arc::clone(&directory)))).await;
    let groups = groups.expect("the groups start");
    lifecycle::open(&groups, "one").await.expect("a session");
    create_guest(&Users::new(groups.clone(), DataKey::of(&[0; 32]))).await.expect("the user is created");
    let kinds = Kinds::new(&Manifest::upstream(), &["nodejs:20".to_owned()]);
    let blobs = SharedBlobs::alone(Blobs::open(dir.join("blobs")).expect("a folder for code"));
    let entities = Entities::new(groups.clone(), caches, kinds, SystemLimits::default(), blobs, Keyring::default());
    let pool_config = PoolConfig {
        node: NodeId(1),
        limits: Limits { memory: ByteSize(containers * ONE.bytes()), ..Limits::default() },
        stem_cells: Vec::new(),
        prewarm_interval: Duration::MAX,
        env: Vec::new(),
    };
    let mut registry = Registry::default();
    let metrics = PoolMetrics::register(&mut registry);
    let pools = Pools::start(pool_config, Arc::new(backend.clone()), Handle::current(), metrics);
    let config = InvokeConfig {
        backlog_limit: 1000,
        store_blocking: StoreLevel::StoreAlways,
        store_accepted: StoreLevel::StoreAlways,
        log_unstored: false,
    };
    Invoker::new(Parts {
        config,
        entities,
        keys: Arc::new(Authenticator::new(directory, DataKey::of(&[0; 32]), 0)),
        pools: pools.expect("a thread for the actors"),
        remote: Remote::new(Members::alone(), Arc::default()),
        records: Records::new(groups.clone()),
        metrics: ActivationMetrics::register(&mut registry),
        groups,
        background: Handle::current(),
    })
}

fn guest() -> EntityName {
    EntityName::new("guest").expect("a name")
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_not_recorded_in_time_is_withdrawn() {
    let rig = Rig::start(2).await;
    let action = rig.action("quick", 0).await;
    for round in 1..=2 {
        // The second time a container is warm, and accepting would have started it at once.
        rig.stalled.store(true, Ordering::SeqCst);
        let refused =
            tokio::time::timeout(WAIT_TIMEOUT, rig.accept(&action)).await.expect("it does not wait for the disk");
        assert!(matches!(refused, Err(InvokeError::NotRecorded(_))), "{refused:?}");
        rig.stalled.store(false, Ordering::SeqCst);

        // All that waits is committed before this one.
        let id = rig.accept(&action).await.expect("the disk is well again");
        rig.until("the record of what was accepted", async |rig| {
            rig.records().await.iter().any(|record| record.activation_id == id)
        })
        .await;
        rig.until("the refused one does not count any more", async |rig| rig.backlog() == 0).await;
        assert_eq!((rig.backend.runs(), rig.records().await.len()), (round, round), "the refused one never ran");
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_who_goes_away_does_not_take_the_work_along() {
    let rig = Rig::start(1).await;
    let action = rig.gated_action().await;
    let call = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT)));
    assert!(tokio::time::timeout(Duration::from_millis(50), call).await.is_err(), "the call was dropped in the middle");
    rig.open_gate();
    rig.until("the record of the dropped call", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::Success);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_work_that_takes_long_gets_more_containers() {
    let rig = Rig::start(8).await;
    let slow = rig.gated_action().await;
    for _ in 0..8 {
        rig.accept(&slow).await.expect("it is accepted");
    }
    rig.until("all to run", async |rig| rig.backend.runs() == 8).await;
    assert!(rig.records().await.is_empty(), "they ran one after another");
    rig.open_gate();
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_work_runs_only_if_its_start_is_granted() {
    let rig = Rig::start(1).await;
    let slow = rig.gated_action().await;
    let blocking = tokio::spawn({
        let (invoker, call) = (rig.invoker.clone(), rig.invocation(&slow, Some(WAIT_TIMEOUT)));
        async move { invoker.invoke(call).await }
    });
    rig.until("the container to be busy", async |rig| rig.backend.runs() == 1).await;
    let quick = rig.action("quick", 0).await;
    rig.accept(&quick).await.expect("it waits for the container");
    // The cluster takes this node for gone, and gives its work to others.
    let groups = &rig.context().groups;
    let session = groups.session().expect("it has one");
    let fence = ShardOp::Fence { session, node_name: "one".into() };
    groups.propose_shard(groups.shard_of(&guest()), fence).await.expect("it is fenced");
    rig.open_gate();
    blocking.await.expect("no panic").expect("its caller has an answer all the same");
    rig.until("nothing to be under way", async |rig| rig.invoker.running() == 0).await;
    assert_eq!(rig.backend.runs(), 1, "work of another session was run");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_starts_no_containers_for_what_stays_in_its_shard() {
    let rig = Rig::start(1).await;
    let slow = rig.gated_action().await;
    rig.accept(&slow).await.expect("it is accepted");
    rig.until("the container to be busy", async |rig| rig.backend.runs() == 1).await;
    let mut waiting = 0;
    for name in ["a", "b", "c"] {
        let action = rig.action(name, 0).await;
        for _ in 0..5 {
            rig.accept(&action).await.expect("it is accepted");
            waiting += 1;
        }
    }
    rig.invoker.stop_placing();
    rig.until("the container requests to be cancelled", async |rig| rig.context().pools.in_use() == 1).await;
    rig.open_gate();
    tokio::time::timeout(WAIT_TIMEOUT, rig.invoker.drained()).await.expect("what runs ends");
    assert_eq!((rig.backend.created(), rig.backend.runs()), (1, 1));
    assert_eq!((rig.records().await.len(), rig.backlog()), (1, waiting), "the rest is for the next process");
    let refused = rig.accept(&slow).await;
    assert!(matches!(refused, Err(InvokeError::Stopping)), "{refused:?}");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_accepts_for_others_and_begins_nothing_as_long_as_it_runs_something() {
    let rig = Rig::start(2).await;
    let (slow, quick) = (rig.gated_action().await, rig.action("quick", 0).await);
    rig.accept(&slow).await.expect("it is accepted");
    rig.until("it to run", async |rig| rig.backend.runs() == 1).await;
    rig.invoker.stop_placing();
    rig.accept(&quick).await.expect("others run it");
    let nobody = rig.invoker.invoke(rig.invocation(&quick, Some(WAIT_TIMEOUT))).await;
    assert!(matches!(nobody, Err(InvokeError::Stopping)), "there are no others: {nobody:?}");
    assert_eq!(rig.invoker.0.backlog.release_all(), 1, "what was accepted is given back");
    rig.open_gate();

    tokio::time::timeout(WAIT_TIMEOUT, rig.invoker.containers_idle()).await.expect("what runs ends");
    tokio::time::timeout(WAIT_TIMEOUT, rig.invoker.drained()).await.expect("nothing is under way");
    assert_eq!((rig.backend.runs(), rig.records().await.len(), rig.backlog()), (1, 1, 1));
    let refused = rig.accept(&quick).await;
    assert!(matches!(refused, Err(InvokeError::Stopping)), "{refused:?}");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_waits_for_the_records_of_calls_that_were_answered() {
    let rig = Rig::start(1).await;
    let action = rig.action("quick", 0).await;
    rig.stalled.store(true, Ordering::SeqCst);
    let answer = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await.expect("it needs no disk");
    assert!(matches!(answer, Invoked::Done(_)), "{answer:?}");
    rig.until("nothing to be under way", async |rig| rig.invoker.running() == 0).await;
    let drained = tokio::time::timeout(Duration::from_millis(300), rig.invoker.drained()).await;
    assert!(drained.is_err(), "a node that stops now loses the record");
    rig.stalled.store(false, Ordering::SeqCst);
    rig.invoker.drained().await;
    assert_eq!(rig.records().await.len(), 1);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_wait_are_bounded_by_their_bytes() {
    let rig = Rig::start(1).await;
    let action = rig.action("quick", 0).await;
    let small = match rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await.expect("it runs") {
        Invoked::Done(record) => Arc::unwrap_or_clone(record),
        Invoked::Accepted(id) => panic!("{id} was waited for"),
    };
    let large = Activation { logs: vec!["l".repeat(1 << 20); 40], ..small.clone() };
    let records = &rig.context().records;
    let first = records.place(&large, false).await;
    let second = records.place(&large, false);
    assert!(tokio::time::timeout(Duration::from_millis(50), second).await.is_err(), "80 MiB do not wait");
    let beside = tokio::time::timeout(WAIT_TIMEOUT, records.place(&small, false)).await;
    assert!(beside.is_ok(), "but small ones do beside it");
    drop((first, beside));
    drop(tokio::time::timeout(WAIT_TIMEOUT, records.place(&large, false)).await.expect("the first one is written"));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_whose_record_would_find_no_room_is_refused_before_it_runs() {
    let rig = Rig::with(Options { outbox: 16 << 10, ..Options::default() }, 1).await;
    let action = rig.action("quick", 0).await;
    let call = || rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT)));
    // The cluster takes this node for gone: its shard takes no records until there is another session.
    let groups = &rig.context().groups;
    let (shard, session) = (groups.shard_of(&guest()), groups.session().expect("it has one"));
    groups.propose_shard(shard, ShardOp::Fence { session, node_name: "one".into() }).await.expect("it is fenced");
    let mut answered = 0;
    let refused = loop {
        match call().await {
            Ok(_) => answered += 1,
            Err(refused) => break refused,
        }
        rig.until("its record to wait on the disk", async |_| {
            groups.store().kept_for_later(shard, false, 1000).expect("it can be read").len() == answered
        })
        .await;
    };
    assert!(matches!(refused, InvokeError::RecordsWait), "{refused:?}");
    assert!(answered > 0, "there was room");

    let store_activations = async |store_activations| {
        let limits = NamespaceLimits { store_activations, ..NamespaceLimits::default() };
        let put = MetaOp::Put { key: MetaKey::Limits(guest()), value: codec::encode(&limits), list: None };
        let write = MetaCommand::Write(MetaTxn { ops: vec![put], ..MetaTxn::default() });
        groups.propose_meta(write).await.expect("it is written");
    };
    store_activations(Some(false)).await;
    call().await.expect("it leaves no record");
    store_activations(None).await;
    assert!(call().await.is_err(), "it would leave one");

    lifecycle::open(groups, "one").await.expect("the next session");
    let sending = tokio::spawn(rig.context().records.clone().send_kept());
    rig.until("calls to go on", async |_| call().await.is_ok()).await;
    rig.until("a record of each", async |rig| rig.records().await.len() == answered + 1).await;
    assert_eq!(rig.backend.runs(), answered + 2, "a refused one ran");
    sending.abort();
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_runs_as_soon_as_it_is_accepted_is_started_by_the_same_command() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    rig.invoker
        .invoke(rig.invocation(&action, Some(WAIT_TIMEOUT)))
        .await
        .expect("it runs, and leaves a warm container");
    rig.until("the container to be free", async |rig| rig.invoker.running() == 0).await;
    let mut held = rig.invocation(&action, None);
    held.arguments = RawJson::from(json!({ "simulate": { "until": rig.gate() } }));
    rig.invoker.invoke(held).await.expect("it is accepted");
    rig.until("it to run", async |rig| rig.backend.runs() == 2).await;
    let groups = &rig.context().groups;
    let session = groups.session().expect("it has one");
    let fence = ShardOp::Fence { session, node_name: "one".into() };
    let fenced = groups.propose_shard(groups.shard_of(&guest()), fence).await.expect("it is fenced");
    assert_eq!(fenced, ShardReply::Fenced { taken_back: 0, lost: 1 }, "another session would run it again");
    rig.open_gate();
    rig.until("nothing to be under way", async |rig| rig.invoker.running() == 0).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_whose_start_is_committed_gets_a_container_on_low_disk_space() {
    // A node that is short of space refuses a `PUT`, so the action is copied from another one.
    let source = Rig::start(1).await;
    let name = source.action("any", 0).await.action.fqn();
    let copy = |key: MetaKey| {
        let stored = source.context().groups.store().meta().get(&key).unwrap().unwrap();
        MetaOp::Put { key, value: stored.value, list: None }
    };
    let ops = [MetaKey::Entity(name.clone()), MetaKey::Code(name.clone())].map(copy).into();
    let rig = Rig::with(Options { min_free: 1 << 60, ..Options::default() }, 1).await;
    let (groups, backlog) = (&rig.context().groups, &rig.invoker.0.backlog);
    groups.propose_meta(MetaCommand::Write(MetaTxn { ops, ..MetaTxn::default() })).await.unwrap();
    assert!(rig.context().space().was_short());

    // The work has no container, as after an update of its action during the commit.
    let action = rig.context().entities.resolve(&guest(), &name).await.unwrap();
    let (work, action) = rig.invoker.new_work(rig.invocation(&action, None));
    let if_lost = record_if_lost(&work, Some(&action), work.received_ms);
    let mut candidate = backlog.candidate(Job::new(work, None), Some(action));
    candidate.started = true;
    let owner = groups.session().unwrap();
    let accept = Accept { owner, work: Vec::new(), if_lost, started: true, backlog_limit: 1 };
    groups.propose_shard(groups.shard_of(&guest()), ShardOp::Accept(Arc::new(accept))).await.unwrap();
    backlog.launch(candidate, backlog.session());

    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::Success);
    rig.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_stopping_node_cuts_off_is_not_the_actions_fault() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    let mut cut_off = rig.invocation(&action, None);
    cut_off.arguments = RawJson::from(json!({ "simulate": { "until": rig.gate(), "then": "exit" } }));
    rig.invoker.invoke(cut_off).await.expect("it is accepted");
    rig.until("it to run", async |rig| rig.backend.runs() == 1).await;
    rig.context().pools.shutdown(Duration::ZERO).await;
    rig.open_gate();
    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::WhiskError);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_fits_into_no_container_ends_in_a_record_that_says_so() {
    let rig = Rig::start(0).await;
    let action = rig.action("any", 0).await;
    let Ok(Invoked::Done(told)) = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await else {
        panic!("trying again would not help")
    };
    assert_eq!(told.response.status, ActivationStatus::WhiskError);
    rig.accept(&action).await.expect("it is accepted");
    rig.until("both records", async |rig| rig.records().await.len() == 2).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_no_container_takes_is_tried_on_a_few() {
    let rig = Rig::start(2).await;
    let busy = json!({ "run": { "then": { "answer": { "status": 503, "body": {} } } } });
    let action = rig.script("busy", busy).await;
    let Ok(Invoked::Done(told)) = rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await else {
        panic!("it ends in a record")
    };
    assert_eq!(told.response.status, ActivationStatus::WhiskError);
    assert_eq!((rig.backend.created(), rig.backend.runs()), (5, 5));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_ended_session_had_accepted_is_left_to_who_gets_it() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    let work = AcceptedWork { action: action.action.fqn(), revision: action.revision, ..crate::job::fixtures::work() };
    let groups = &rig.context().groups;
    let shard = groups.shard_of(&guest());
    let session = groups.session().expect("it has one");
    // The answer is lost on its way, so that the same is proposed again: in this session, and in the next.
    let if_lost = record_if_lost(&work, Some(&action), work.received_ms);
    let accept = Accept { owner: session, work: codec::encode(&work), if_lost, started: false, backlog_limit: 10 };
    let (job, lost) = (Job::new(work, None), groups.propose_shard(shard, ShardOp::Accept(Arc::new(accept))).await);
    assert_eq!(lost.expect("it is committed"), ShardReply::Accepted);
    let fence = ShardOp::Fence { session, node_name: "one".into() };
    let fenced = groups.propose_shard(shard, fence).await.expect("it is fenced");
    assert_eq!(fenced, ShardReply::Fenced { taken_back: 1, lost: 0 });
    let next = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        lifecycle::open(groups, "one").await.expect("the next session");
    };
    let id = job.work.activation_id;
    let (told, ()) = tokio::join!(rig.invoker.accept(job, action, None), next);
    assert!(matches!(told, Ok(Invoked::Accepted(accepted)) if accepted == id), "{told:?}");
    rig.until("nothing to be under way", async |rig| rig.invoker.0.backlog.release_all() == 0).await;
    assert_eq!(rig.backend.runs(), 0, "it may run elsewhere by now");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_work_has_no_action_once_its_binding_leads_elsewhere() {
    let rig = Rig::start(1).await;
    let entities = &rig.context().entities;
    let name = |text: &str| FullyQualifiedName::parse(text).expect("a name");
    let put = async |package: &str, body: &str| {
        let members = protocol::json::Members::parse(body).expect("an object");
        let body = PackageBody::content(&members).and_then(|body| body.with_settings(&members)).expect("a package");
        entities.put_package(name(package), body, true).await.expect("it is written");
    };
    for package in ["one", "two"] {
        put(&format!("guest/{package}"), "{}").await;
        rig.action(&format!("{package}/a"), 0).await;
    }
    put("guest/bound", r#"{"binding":{"namespace":"guest","name":"one"}}"#).await;
    let accepted = entities.resolve(&guest(), &name("guest/bound/a")).await.expect("it is there");
    let present = async || {
        let action = entities.action(&accepted.action.fqn(), accepted.binding.as_ref()).await.expect("it can be read");
        action.map(|action| (action.action.fqn().to_string(), action.binding.is_some()))
    };
    assert_eq!(present().await, Some(("guest/one/a".to_owned(), true)));
    put("guest/bound", r#"{"binding":{"namespace":"guest","name":"two"}}"#).await;
    assert_eq!(present().await, None);
    entities.delete_package(name("guest/bound"), false).await.expect("it is deleted");
    assert_eq!(present().await, None);
    put("guest/bound", r#"{"binding":{"namespace":"guest","name":"one"}}"#).await;
    assert_eq!(present().await, Some(("guest/one/a".to_owned(), true)));
    entities.delete_action(name("guest/one/a")).await.expect("it is deleted");
    assert_eq!(present().await, None);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_ends_its_activation_in_a_record_and_nothing_else() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    rig.backend.panic_once();
    rig.accept(&action).await.expect("it is accepted");
    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::WhiskError);
    rig.backend.panic_once();
    let mut waited_for = Vec::new();
    for _ in 0..2 {
        match rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await {
            Ok(Invoked::Done(record)) => waited_for.push(record.response.status),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(waited_for, [ActivationStatus::WhiskError, ActivationStatus::Success]);
    rig.until("no container of a panic to be left", async |rig| rig.backend.alive() == 1).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn arguments_in_memory_are_bounded_by_their_bytes() {
    let rig = Rig::start(1).await;
    let action = rig.action("any", 0).await;
    let with = |bytes: usize, blocking| {
        let mut call = rig.invocation(&action, blocking);
        call.arguments = RawJson::from(json!({ "text": "x".repeat(bytes) }));
        rig.invoker.invoke(call)
    };
    let others = Arc::clone(&rig.context().arguments).try_acquire_many_owned((ARGUMENT_BYTES - (64 << 10)) as u32);
    for blocking in [None, Some(WAIT_TIMEOUT)] {
        let refused = with(100 << 10, blocking).await;
        assert!(matches!(refused, Err(InvokeError::Overloaded)), "{refused:?}");
        with(UNCOUNTED / 2, blocking).await.expect("little is not counted");
        // One after another there is room for any number.
        for _ in 0..3 {
            with(40 << 10, blocking).await.expect("there is room for one");
        }
    }
    drop(others.expect("nobody else has any"));
    with(100 << 10, None).await.expect("there is room again");
    rig.stop().await;
}

#[test]
fn a_runtime_can_shut_down_while_accepted_work_is_queued() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let rig = runtime.block_on(async {
        let rig = Rig::start(1).await;
        let gated = rig.gated_action().await;
        // More than the container requests of one action can take from the queue.
        for _ in 0..40 {
            rig.accept(&gated).await.expect("it is accepted");
        }
        rig
    });
    drop(runtime);
    assert_eq!(rig.invoker.running(), 0);
    assert!(rig.invoker.queued() > 0, "the queue was not empty");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_blocking_call_has_a_record() {
    let rig = Rig::start(1).await;
    let call = rig.invoker.invoke(rig.invocation(&rig.gated_action().await, Some(WAIT_TIMEOUT)));
    let interrupt = async {
        rig.until("the call to run", async |rig| rig.backend.runs() == 1).await;
        rig.invoker.interrupt().await;
    };
    let (answer, ()) = tokio::join!(call, interrupt);
    assert!(matches!(answer, Ok(Invoked::Done(_))), "{answer:?}");
    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(rig.records().await[0].response.status, ActivationStatus::WhiskError);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_blocking_call_runs_the_version_that_is_current_at_its_start() {
    let rig = Rig::start(1).await;
    rig.accept(&rig.gated_action().await).await.expect("it is accepted");
    rig.until("the node to be full", async |rig| rig.backend.runs() == 1).await;
    let call = rig.invoker.invoke(rig.invocation(&rig.action("quick", 0).await, Some(WAIT_TIMEOUT)));
    let update = async {
        rig.until("the call to queue", async |rig| rig.context().pools.in_use() == 2).await;
        let updated = rig.action("quick", 1).await;
        // A shorter wait counts as part of the start.
        tokio::time::sleep(5 * FULL_PAUSE).await;
        rig.open_gate();
        updated.action.version
    };
    let (answer, updated) = tokio::join!(call, update);
    assert!(matches!(&answer, Ok(Invoked::Done(record)) if record.version == updated), "{answer:?}");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_containers_of_current_versions_are_kept() {
    let rig = Rig::start(4).await;
    let call = async |name: &str, ms| {
        let action = rig.action(name, ms).await;
        rig.invoker.invoke(rig.invocation(&action, Some(WAIT_TIMEOUT))).await.expect("it runs");
        action
    };
    let kept = call("kept", 0).await;
    call("updated", 0).await;
    let updated = call("updated", 1).await;
    rig.context().entities.delete_action(call("deleted", 0).await.action.fqn()).await.expect("it is deleted");
    let revisions = |rig: &Rig| {
        let mut revisions: Vec<u64> = rig.context().pools.report().actions.iter().map(|pool| pool.revision).collect();
        revisions.sort_unstable();
        revisions
    };
    assert_eq!(revisions(&rig).len(), 4);
    let removal = tokio::spawn(super::ObsoleteContainers::run(rig.invoker.clone(), Duration::from_millis(50)));
    rig.until("two containers to remain", async |rig| revisions(rig).len() <= 2).await;
    assert_eq!(revisions(&rig), [kept.revision.0, updated.revision.0]);
    removal.abort();
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn work_with_a_fixed_id_runs_once_however_often_it_is_accepted() {
    let rig = Rig::start(4).await;
    let (work, action) = rig.invoker.new_work(rig.invocation(&rig.gated_action().await, None));
    let accept = async || {
        let (job, backlog) = (Job::new(work.clone(), None), Arc::clone(&rig.invoker.0.backlog));
        backlog.accept_repeatable(job, ResolvedAction::clone(&action)).await.expect("it is accepted");
    };
    tokio::join!(accept(), accept());
    rig.until("it to run", async |rig| rig.backend.runs() > 0).await;
    accept().await;
    rig.until("only the run to remain", async |rig| rig.invoker.running() == 1).await;
    rig.open_gate();
    rig.until("it to end", async |rig| rig.backlog() == 0 && rig.invoker.running() == 0).await;
    accept().await;
    rig.until("the duplicate to be dropped", async |rig| rig.invoker.running() == 0).await;
    assert_eq!((rig.backend.runs(), rig.records().await.len()), (1, 1));
    rig.stop().await;
}
