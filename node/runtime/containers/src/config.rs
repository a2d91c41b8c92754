//! Validated settings of the `[containers]` section.

mod shared_images;

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use protocol::ByteSize;
use serde::Deserialize;
use whisp_sandbox::Ipv4Subnet;

pub use self::shared_images::SharedImages;

/// The `idle_timeout` if none is set. A pool then shrinks to one container, whose removal is left to eviction. The extra
/// nanosecond tells it from a setting of 30 days.
pub const NO_IDLE_TIMEOUT: Duration = Duration::new(30 * 24 * 3600, 1);

#[derive(Debug, Clone, PartialEq)]
pub struct Containers {
    /// Default `process`.
    pub backend: BackendChoice,
    /// Lets actions run where a layer of the sandbox is missing. They may then read what the node reads. Default off.
    pub unsafe_no_sandbox: bool,
    /// Sum of the memory limits of all containers, warm, prewarmed and running. The default follows the machine.
    pub memory: ByteSize,
    /// Invocations that wait for a container on this node; more are refused with 503. Default 1,000.
    pub run_buffer: usize,
    /// Containers that start at once. Default: twice the number of cores.
    pub creations: usize,
    /// A container that idles this long is paused; 0: never. Default 10 s.
    pub pause_grace: Option<Duration>,
    /// A container that idles this long is removed. Default: 30 days for a pool's last one, and 5 min for others.
    pub idle_timeout: Duration,
    /// A file in the format of OpenWhisk's `runtimes.json` that restricts the usable kinds. Default: OpenWhisk's
    /// manifest plus any other kinds installed on this machine.
    pub runtimes_manifest: Option<PathBuf>,
    /// Containers kept ready without code. Default: the stem cells of `runtimes_manifest`, or without one
    /// [`Containers::default_prewarm`].
    pub prewarm: Option<Vec<Prewarm>>,
    /// Interval for resizing `reactive` stem cell pools and removing cells past their `ttl`. Default 10 min.
    pub prewarm_interval: Duration,
    /// Networks that process containers cannot reach, in addition to the host. Default: none.
    pub denied_networks: Vec<Ipv4Subnet>,
    /// Settings of the Docker back end.
    pub docker: Docker,
}

impl Containers {
    /// One 256 MB container each for `nodejs:default` and `python:default`, using at most half of the memory. Python is
    /// prewarmed despite its zygote because joining cgroups takes 10 ms or more.
    pub fn default_prewarm(&self) -> Vec<Prewarm> {
        let cell = |kind: &str| Prewarm { kind: kind.to_owned(), memory: ByteSize::mib(256), count: 1 };
        let cells = (self.memory.as_mib() / 2 / 256) as usize;
        ["nodejs:default", "python:default"].into_iter().take(cells).map(cell).collect()
    }
}

/// Pool limits and timeouts.
#[derive(Debug, Clone)]
pub struct Limits {
    /// For all containers of the node together.
    pub memory: ByteSize,
    /// How many activations may wait for memory.
    pub run_buffer: usize,
    /// Maximum number of concurrent creations.
    pub creations: usize,
    /// Idle for so long, a container is paused; `None`: never.
    pub pause_grace: Option<Duration>,
    /// Paused (or idle, if there is no pausing) for so long, it is removed.
    pub idle_timeout: Duration,
}

impl Default for Limits {
    /// 2 GiB, 1,000 waiters, two creations per core, pause after 10 s, removal after 10 min.
    ///
    /// Source: apache/openwhisk `invoker/src/main/resources/application.conf`; the bounds are ours.
    fn default() -> Self {
        Self {
            memory: ByteSize::mib(2048),
            run_buffer: 1000,
            creations: 2 * std::thread::available_parallelism().map_or(1, |cores| cores.get()),
            pause_grace: Some(Duration::from_secs(10)),
            idle_timeout: Duration::from_secs(600),
        }
    }
}

impl From<&Containers> for Limits {
    fn from(config: &Containers) -> Self {
        Self {
            memory: config.memory,
            run_buffer: config.run_buffer,
            creations: config.creations,
            pause_grace: config.pause_grace,
            idle_timeout: config.idle_timeout,
        }
    }
}

/// What runs containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum BackendChoice {
    /// Docker if an engine is reachable at startup, otherwise sandboxed processes.
    Auto,
    /// OpenWhisk runtime images and custom images on the local Docker engine.
    Docker,
    /// Sandboxed processes that run locally installed interpreters or compiled programs.
    #[default]
    Process,
    /// Simulated containers that run no action code, for testing and benchmarking the node.
    Simulated,
}

/// Containers kept ready for one kind. A kind that this machine lacks is skipped with a warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prewarm {
    /// Such as `nodejs:20` or `nodejs:default`.
    pub kind: String,
    /// Only actions with exactly this memory limit use them. Default 256 MB.
    pub memory: ByteSize,
    /// Default 1.
    pub count: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Docker {
    /// Path of the engine's socket; the engine is on this machine. Default `/var/run/docker.sock`.
    pub socket: String,
    /// An existing network. Default: the node creates one that isolates containers from each other.
    pub network: Option<String>,
    /// Start even if the node cannot load its firewall rules. Default: only in development mode.
    pub unsafe_no_firewall: bool,
    /// Name servers of containers, domains to search, and options of the resolver. Default: the engine's.
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// Cores that containers share in proportion to their memory. Default: no bound, but weights in that proportion.
    pub cpus: Option<f64>,
    /// Registry for manifest images that name none. Default: Docker Hub.
    pub runtimes_registry: String,
    /// The same for the images of users.
    pub user_images_registry: String,
    /// User images with this prefix (`whisk` for `whisk/example`) are not pulled again if present. They must write the
    /// log sentinel. Default: none.
    pub local_images_prefix: Option<String>,
    /// A `config.json` from `docker login`, whose `auths` are reread for each pull. Default: none.
    pub credentials: Option<PathBuf>,
    /// What users may run from the registries of `credentials`.
    pub shared_private_images: SharedImages,
    /// Extra `docker run` flags (without `--`) and their values, for all containers. Default: none.
    pub extra_args: BTreeMap<String, Vec<String>>,
}
