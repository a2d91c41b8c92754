//! One file per benchmark. Each starts the nodes and peers that it needs, measures them in turn, and stops them.

mod accept;
mod actions;
mod after_write;
mod alarms;
mod apps;
mod baseline;
mod batch;
mod build_memory;
mod burst;
mod catch_up;
mod checked_deploy;
pub(crate) mod cluster;
mod cold;
mod compute;
mod delayed;
mod density;
mod deploy;
mod docker;
mod durable;
mod entities;
mod executed;
mod first_call;
mod forks;
mod full_node;
mod gateway;
mod growth;
mod history;
mod idle;
mod image;
mod kafka;
mod key_rate;
mod libraries;
mod map;
mod memory;
mod model;
pub(crate) mod nodes;
mod ordering;
mod payload;
mod queueing;
mod redeploy;
mod retries;
mod round_trip;
mod save;
pub(crate) mod scaling;
mod secrets;
mod soak;
mod state;
mod streaming;
mod tls;
mod waiting;
mod warm;

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;

pub use self::catch_up::CatchUpOptions;
use crate::{
    floor::{Interpreter, Runtime},
    profile::Profiler,
    report::{Section, clients},
    whisp::{Backend, Setup, Whisp},
};

/// What can be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Question {
    /// Blocking invocations of a warm no-op at 1, 8 and 32 clients, against a bare function, nginx and workerd
    Warm,
    /// First invocations, cold and prewarmed, against the start of a bare interpreter
    Cold,
    /// First and warm invocations in Docker containers, against making and calling a container by hand
    Docker,
    /// 202s per second and their latency, against a synced append
    Accept,
    /// PUTs of actions per second, against a synced append
    Entities,
    /// Entity writes on three nodes against etcd over HTTP and gRPC; forwarding; 202s at a fixed rate
    Cluster,
    /// Memory of the node, empty and with many actions stored, and what it does when nobody calls
    Memory,
    /// Getting, listing and counting records of a long history, at rest and while it grows; its restart
    History,
    /// Web actions, sequences, fires and throttled calls, against plain invocations
    Model,
    /// Memory and processor time of 100,000 idle alarms, against their triggers alone
    Alarms,
    /// A backlog of a million Kafka messages through a feed, against kcat
    Kafka,
    /// Warm invocations over HTTPS, against nginx terminating TLS in front of the same node
    Tls,
    /// Gateway calls with a key and a rate limit, with one route and with 10,000, against a plain web action
    Gateway,
    /// Warm invocations with a 900 KB argument, against a bare function
    Payload,
    /// A 100 ms function with 64 clients on a node with default settings, against the ideal rate
    Waiting,
    /// Node.js on three nodes: blocking calls against one node, executed 202s against etcd's puts
    Scaling,
    /// CPU time of three idle nodes, against etcd
    Idle,
    /// CPU time per call with 1,000 active actions, against 10
    Actions,
    /// The first streamed chunk against a warm call; the node's growth while 1 GB streams to a slow reader
    Streaming,
    /// Cold starts of a cached OCI image without Docker, against Docker's
    Image,
    /// A Node.js server and static files against nginx and workerd; uploads and WebSockets
    Apps,
    /// Warm calls and 202s against those of another build; needs --baseline
    Baseline,
    /// Whether memory, descriptors and disk use level off in an hour of mixed load; runs only if named
    Soak,
    /// Warm invocations with a role and ten secrets, against plain ones
    Secrets,
    /// Reads and writes of state, against etcd and among ten million keys
    State,
    /// A thousand functions called in turn, a burst, and a full node; also against --baseline
    Density,
    /// CPU time of idling, writes and warm calls on 3, 9 and 25 nodes
    Nodes,
    /// Executed 202s on one node, with small arguments and with 100 KB, against Restate's one-way calls
    Durable,
    /// Deploying Flask with pandas against pip, and a one-line change; downloads packages, so runs only if named
    Deploy,
    /// The nodes' peak memory while they build and unpack a layer of 150 MB; runs only if named
    BuildMemory,
    /// Uploads and downloads through a forwarding node, on loopback and over 100 Mbit/s with 20 ms of round trip
    Uploads,
    /// An app under wrk and h2load, against nginx, Caddy and --baseline; a team app against a public one
    Ingress,
    /// Calls with ordering keys, against Restate's virtual objects and unordered calls; also against --baseline
    Ordering,
    /// State writes with the typed clients' idempotency keys, against plain ones
    StateIdempotency,
    /// The first call of a function with pandas, against the import; downloads packages, so runs only if named
    FirstCall,
    /// Small Node.js apps visited in turn: how many stay warm in 2 GB and in 576 MB
    AppDensity,
    /// Waking a Node.js server from zero, against its own start
    Wake,
    /// The same for Next.js and Django; downloads packages, so runs only if named
    WakeFrameworks,
    /// Disk space after 50 one-line deployments, against one; downloads packages, so runs only if named
    Redeploy,
    /// From saving a file in `whisp dev` to its new answer, against `wrangler dev`; downloads packages, so runs only if named
    Save,
    /// A checked deployment of 50 functions, against an unchecked one and their cold starts; runs only if named
    CheckedDeploy,
    /// CPU time per retry while 9,000 others wait, against none
    Retries,
    /// Idle CPU time after one write among 100,000 actions, against an empty node
    AfterWrite,
    /// CPU-bound batches against a process pool, an app beside them, and ten times the capacity
    Batch,
    /// One namespace's backlog on three nodes with nine compute nodes, against the three alone
    Compute,
    /// Maps against Dask and a process pool, a million items, and an upload of 1 GB; runs only if named, as root
    Map,
    /// A caller beside its action's map; waiting calls, a batch and a mixed map against --baseline; runs only if named
    Queueing,
    /// A restarted and a new node behind 10 and 50 Mbit/s, against the time of their bytes; runs only if named, as root
    CatchUp,
    /// 202s with 20 ms of round trip to the follower; also against --baseline; runs only if named
    RoundTrip,
    /// A burst with pandas and the memory of a model, with and without --fork; downloads packages, so runs only if named
    Forks,
    /// Cold starts with TypeScript's compiler and with Jackson; needs --baseline; runs only if named
    Libraries,
    /// Goodput and cold starts with too little memory, and a call beside a recursion; also against --baseline; runs only if named
    FullNode,
    /// Cancelling 10,000 calls, and `logs --since` and a backup with a million records; runs only if named
    Growth,
    /// State writes during 12 MB of records, with three nodes on 10 Mbit/s; runs only if named, as root
    Burst,
    /// Idle CPU and durable calls while 100,000 delayed calls wait, and how late calls start; runs only if named
    Delayed,
    /// Forty ordering keys with a rate among 10,000 that are used once, across a failover; runs only if named
    KeyRate,
}

impl Question {
    /// What runs if none is named.
    pub const DEFAULT: [Question; 14] = [
        Question::Warm,
        Question::Payload,
        Question::Waiting,
        Question::Cold,
        Question::Docker,
        Question::Image,
        Question::Streaming,
        Question::Apps,
        Question::Wake,
        Question::Actions,
        Question::Cluster,
        Question::Scaling,
        Question::Idle,
        Question::Memory,
    ];

    /// What `--all` runs: everything except the soak, the deployments and the comparison with another build.
    pub const ALL: [Question; 36] = [
        Question::Warm,
        Question::Payload,
        Question::Waiting,
        Question::Cold,
        Question::Docker,
        Question::Image,
        Question::Streaming,
        Question::Apps,
        Question::Wake,
        Question::Actions,
        Question::Cluster,
        Question::Scaling,
        Question::Idle,
        Question::Memory,
        Question::Accept,
        Question::Entities,
        Question::History,
        Question::Model,
        Question::Alarms,
        Question::Kafka,
        Question::Tls,
        Question::Gateway,
        Question::Secrets,
        Question::State,
        Question::Density,
        Question::AppDensity,
        Question::Nodes,
        Question::Durable,
        Question::Uploads,
        Question::Ingress,
        Question::Ordering,
        Question::StateIdempotency,
        Question::Retries,
        Question::AfterWrite,
        Question::Batch,
        Question::Compute,
    ];

    /// Measures with the default [`Options`].
    ///
    /// # Errors
    /// If the section could not be measured.
    pub async fn answer(self, bench: &Bench) -> anyhow::Result<Section> {
        self.measure(bench, &Options::default()).await
    }

    /// # Errors
    /// If the section could not be measured.
    pub async fn measure(self, bench: &Bench, options: &Options) -> anyhow::Result<Section> {
        match self {
            Question::Warm => warm::measure(bench, options).await,
            Question::Cold => cold::measure(bench).await,
            Question::Docker => docker::measure(bench, options).await,
            Question::Accept => accept::measure(bench).await,
            Question::Entities => entities::measure(bench).await,
            Question::Cluster => cluster::measure(bench, options).await,
            Question::Memory => memory::measure(bench).await,
            Question::History => history::measure(bench).await,
            Question::Model => model::measure(bench).await,
            Question::Alarms => alarms::measure(bench).await,
            Question::Kafka => kafka::measure(bench).await,
            Question::Tls => tls::measure(bench, options).await,
            Question::Gateway => gateway::measure(bench, options).await,
            Question::Payload => payload::measure(bench, options).await,
            Question::Waiting => waiting::measure(bench, options).await,
            Question::Scaling => scaling::measure(bench, options).await,
            Question::Idle => idle::measure(bench).await,
            Question::Actions => actions::measure(bench, options).await,
            Question::Streaming => streaming::measure(bench, options).await,
            Question::Image => image::measure(bench).await,
            Question::Apps => apps::measure(bench, options).await,
            Question::Baseline => baseline::measure(bench, options).await,
            Question::State => state::measure(bench, options).await,
            Question::Secrets => secrets::measure(bench, options).await,
            Question::Density => density::measure(bench, options).await,
            Question::AppDensity => apps::density::measure(bench).await,
            Question::Nodes => nodes::measure(bench).await,
            Question::Durable => durable::measure(bench, options).await,
            Question::BuildMemory => build_memory::measure(bench).await,
            Question::Deploy => deploy::measure(bench).await,
            Question::FirstCall => first_call::measure(bench).await,
            Question::CheckedDeploy => checked_deploy::measure(bench).await,
            Question::Save => save::measure(bench).await,
            Question::Redeploy => redeploy::measure(bench).await,
            Question::Uploads => apps::uploads::measure(bench).await,
            Question::Ingress => apps::ingress::measure(bench, options).await,
            Question::Ordering => ordering::measure(bench, options).await,
            Question::StateIdempotency => state::idempotency::measure(bench, options).await,
            Question::Wake => apps::wake::measure(bench).await,
            Question::WakeFrameworks => apps::wake::frameworks::measure(bench).await,
            Question::Batch => batch::measure(bench).await,
            Question::Compute => compute::measure(bench).await,
            Question::Map => map::measure(bench).await,
            Question::Queueing => queueing::measure(bench, options).await,
            Question::CatchUp => catch_up::measure(bench, options).await,
            Question::Burst => burst::measure(bench).await,
            Question::RoundTrip => round_trip::measure(bench, options).await,
            Question::Forks => forks::measure(bench).await,
            Question::Libraries => libraries::measure(bench, options).await,
            Question::FullNode => full_node::measure(bench, options).await,
            Question::Growth => growth::measure(bench).await,
            Question::Retries => retries::measure(bench).await,
            Question::Delayed => delayed::measure(bench).await,
            Question::KeyRate => key_rate::measure(bench).await,
            Question::AfterWrite => after_write::measure(bench).await,
            Question::Soak => soak::measure(bench, options).await,
        }
    }
}

/// What only some sections need to know.
#[derive(Debug, Default)]
pub struct Options {
    /// The build that the `baseline` section compares with.
    pub baseline: Option<PathBuf>,
    /// Overrides the duration of the `soak` section.
    pub soak: Option<Duration>,
    /// Profiles the nodes of every comparison after its measured rounds.
    pub profiler: Option<Profiler>,
    pub catch_up: CatchUpOptions,
}

/// What every section needs to know.
#[derive(Debug)]
pub struct Bench {
    /// The program under test; `None`: only floors are measured.
    pub whisp: Option<PathBuf>,
    /// Holds data of nodes, sockets and floors of this run; removed at its end.
    pub folder: PathBuf,
    pub quick: bool,
    /// Actions to store for the memory section.
    pub stored: u32,
    /// Activation records to store for the history section.
    pub records: u64,
}

impl Bench {
    /// `None` if only floors are measured.
    async fn start(&self, name: &str, setup: Setup) -> anyhow::Result<Option<Whisp>> {
        match &self.whisp {
            Some(binary) => Whisp::start(binary, &self.folder, name, setup).await.map(Some),
            None => Ok(None),
        }
    }

    /// Three nodes, or none if only floors are measured.
    async fn start_cluster(&self, name: &str, backend: Backend) -> anyhow::Result<Vec<Whisp>> {
        match &self.whisp {
            Some(binary) => crate::cluster::start(binary, &self.folder, name, backend).await,
            None => Ok(Vec::new()),
        }
    }

    fn interpreters(&self) -> anyhow::Result<[Interpreter; 2]> {
        let [nodejs, python] = Runtime::ALL.map(|runtime| Interpreter::find(runtime, &self.folder));
        Ok([nodejs?, python?])
    }

    /// `full`, or a third of it in a quick run.
    fn time(&self, full: Duration) -> Duration {
        if self.quick { full / 3 } else { full }
    }

    fn rounds(&self, full: u32, quick: u32) -> u32 {
        if self.quick { quick } else { full }
    }
}
