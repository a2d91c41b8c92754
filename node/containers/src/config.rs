//! Validated settings of the `[containers]` section.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use protocol::ByteSize;
use serde::Deserialize;
use whisp_sandbox::Ipv4Subnet;

#[derive(Debug, Clone, PartialEq)]
pub struct Containers {
    /// Default `process`.
    pub backend: BackendChoice,
    /// Lets actions run where a layer of the sandbox is missing. They may then read what the node reads. Default off.
    pub unsafe_no_sandbox: bool,
    /// Sum of the memory limits of all containers, warm, prewarmed and running. Default `2GB`.
    pub memory: ByteSize,
    /// Invocations that wait for a container on this node; more are refused with 503. Default 1,000.
    pub run_buffer: usize,
    /// Containers that start at once. Default: twice the number of cores.
    pub creations: usize,
    /// A container that idles this long is paused; 0: never. Default 10 s.
    pub pause_grace: Option<Duration>,
    /// A container that idles this long is removed. Default 10 min.
    pub idle_timeout: Duration,
    /// A file in the format of OpenWhisk's `runtimes.json`: the only kinds that may be used, as far as this machine has
    /// them. Default: OpenWhisk's own list, and whatever else this machine has.
    pub runtimes_manifest: Option<PathBuf>,
    /// Containers kept ready without code. Default: the stem cells of `runtimes_manifest`, or without one
    /// [`Containers::default_prewarm`].
    pub prewarm: Option<Vec<Prewarm>>,
    /// How often the number of stem cells that are `reactive` in `runtimes_manifest` follows the cold starts, and those whose
    /// `ttl` is over are removed. Default 10 min.
    pub prewarm_interval: Duration,
    /// What actions that run as processes cannot reach, beside this machine. Default: nothing.
    pub denied_networks: Vec<Ipv4Subnet>,
    /// What the Docker back end needs to know.
    pub docker: Docker,
}

impl Containers {
    /// One of 256 MB for `nodejs:default` and `python:default` each, as long as half of the memory is left. A new Python
    /// is forked from a warm process, but entering its control groups takes the kernel 10 ms and more.
    pub fn default_prewarm(&self) -> Vec<Prewarm> {
        let cell = |kind: &str| Prewarm { kind: kind.to_owned(), memory: ByteSize::mib(256), count: 1 };
        let cells = (self.memory.as_mib() / 2 / 256) as usize;
        ["nodejs:default", "python:default"].into_iter().take(cells).map(cell).collect()
    }
}

/// What runs containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum BackendChoice {
    /// Docker where an engine answers when the node starts, else processes.
    Auto,
    /// OpenWhisk's runtime images, and any other, in a Docker engine on this machine.
    Docker,
    /// Sandboxed processes of this machine's interpreters, and compiled programs.
    #[default]
    Process,
    /// No containers at all: answers are made up. For tests and benchmarks of the node itself.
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
    /// A network that is there. Default: one that the node makes for itself, where containers cannot reach each other.
    pub network: Option<String>,
    /// Name servers of containers, domains to search, and options of the resolver. Default: the engine's.
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// Cores that containers share in proportion to their memory. Default: no bound, but weights in that proportion.
    pub cpus: Option<f64>,
    /// Registry of the runtimes manifest's images that name none. Default: Docker's own.
    pub runtimes_registry: String,
    /// The same for the images of users.
    pub user_images_registry: String,
    /// Images of users in this folder (`whisk` for `whisk/example`) are used as they lie here and never pulled anew; they
    /// must write the line that ends an activation's logs. Default: none.
    pub local_images_prefix: Option<String>,
    /// A `config.json` as `docker login` writes it, whose `auths` go with pulls; read again for each. Default: none.
    pub credentials: Option<PathBuf>,
    /// Arguments of `docker run` (without `--`) that all containers get beside their own, with their values. Default: none.
    pub extra_args: BTreeMap<String, Vec<String>>,
}
