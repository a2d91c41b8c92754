//! Invocations on a node without its HTTP side: containers are simulated, and the disk does what a test says.

mod accepted_work;
mod backpressure;
mod failures;
mod shutdown;
mod updates;
mod web_calls;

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
    Activation, ActivationStatus, ByteSize, EntityName, FullyQualifiedName, NodeId, RawJson, ShardId, codec,
    command::{Accept, MetaCommand, MetaKey, MetaOp, MetaTxn, ShardOp, ShardReply},
    entity::{ExecBody, action::ActionContent, exec::CodeBody, package::PackageBody},
    identity::{Identity, NamespaceLimits},
    limits::SystemLimits,
    peer::leader::Which,
    task::Task,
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
    Lease, PoolConfig, PoolId,
    backend::simulated::{SimulatedBackend, SimulatedConfig},
    config::Limits,
    kinds::Kinds,
    manifest::Manifest,
    metrics::PoolMetrics,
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
    backlog::record_if_lost,
    config::{DEFAULT_DEAD_LETTERS, DEFAULT_MAX_CALL_DEPTH, StoreLevel},
    context::UNCOUNTED,
};
use whisp_records::activations::query::Activations;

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
            caller: (&identity).into(),
            action: Arc::clone(action),
            arguments: RawJson::empty_object(),
            init_env: Vec::new(),
            blocking,
            lineage: "t".into(),
            received_ms: clock::unix_ms(),
            extra_logging: false,
        }
    }

    /// Invokes without waiting for the result.
    async fn accept(&self, action: &Arc<ResolvedAction>) -> Result<ActivationId, InvocationError> {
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

impl Invoker {
    /// A call that no throttle limits.
    async fn invoke(&self, invocation: Invocation) -> Result<Invoked, InvocationError> {
        self.invoke_admitted(self.admit(invocation), None).await
    }

    fn admit(&self, invocation: Invocation) -> whisp_entities::auth::AdmittedInput<Invocation> {
        let arguments = self.0.context.keys.admit_json(invocation.arguments.clone());
        arguments.map(|arguments| Invocation { arguments, ..invocation })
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
    let entities = Entities::open(whisp_entities::Setup {
        groups: groups.clone(),
        caches,
        kinds,
        members: Members::alone(),
        limits: SystemLimits::default().into(),
        blobs,
        keyring: Keyring::default().into(),
        data_key: None,
        kept_versions: None.into(),
    });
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
    let setup = Setup {
        config: config.into(),
        dead_letters: DeadLetters::register(groups.clone(), DEFAULT_DEAD_LETTERS.into(), &mut registry),
        max_call_depth: DEFAULT_MAX_CALL_DEPTH.into(),
        tracer: None,
        app_logs: None,
        grants: None,
        new_responder: None,
        entities,
        keys: Arc::new(Authenticator::new(directory, DataKey::of(&[0; 32]), 0)),
        pools: pools.expect("a thread for the actors"),
        members: Members::alone(),
        draining: Arc::default(),
        records: Records::new(groups.clone()),
        groups,
        background: Handle::current(),
    };
    Invoker::start(setup, &mut registry, |_| NoApps).0
}

struct NoApps;

#[async_trait::async_trait]
impl AppHost for NoApps {
    async fn run_task(&self, _: &Job, _: &Task, _: &ResolvedAction, _: Lease) -> protocol::Activation {
        unreachable!("no test has an app")
    }

    async fn start_server(&self, _: &ActionCall, _: &ResolvedAction, _: &mut Lease) -> Result<(), String> {
        unreachable!("no test has an app")
    }

    async fn is_replaced(&self, _: &PoolId) -> bool {
        unreachable!("no test has an app")
    }

    fn is_warming(&self, _: &PoolId) -> bool {
        false
    }

    fn runs_commands(&self) -> bool {
        false
    }

    async fn workers_ended(&self, _: Option<&EntityName>) {}

    fn interrupt_workers(&self) {}
}

fn guest() -> EntityName {
    EntityName::new("guest").expect("a name")
}
