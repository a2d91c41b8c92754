//! Configuration, in two types: `Raw` is the parsed file (every field optional, unknown keys rejected), and [`Config`]
//! is the validated form that the node uses.
//!
//! In increasing precedence, a value comes from its default, the TOML file, the environment (`WHISP_…`) or a flag.
//! [`crate::cli`] passes the last two as [`Overrides`]. `node/whisp.example.toml` lists every key with its default.

mod activations;
mod address;
mod auth;
mod catalog;
mod cluster;
mod containers;
pub(crate) mod dashboard;
pub(crate) mod dead_letters;
mod development;
mod docker;
mod egress;
mod feeds;
mod file;
mod gateway;
mod http;
pub(crate) mod idempotency;
mod images;
mod ip_network;
mod limits;
pub(crate) mod machine;
mod parameter_storage;
mod raft;
pub(crate) mod resources;
mod runtimes;
pub(crate) mod telemetry;
pub(crate) mod tls;
pub(crate) mod usage;
mod versions;

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use protocol::{ByteSize, limits::SystemLimits};
use serde::Deserialize;
pub use whisp_base::units::{HumanDuration, HumanSize};
pub use whisp_cluster::config::Cluster;
use whisp_containers::backend::process::ProcessOptions;
pub use whisp_containers::config::{BackendChoice, Containers, Docker, Prewarm};

pub use self::{
    activations::{Activations, StoreLevel},
    auth::Auth,
    http::{Http, Proxy},
    ip_network::IpNetwork,
    raft::{Raft, TimerSettings},
};
pub(crate) use self::{
    address::Address,
    file::{BOOLEANS, boolean},
};
use crate::entities::encryption::Keyring;

/// The checked configuration of a node.
#[derive(Debug, Clone)]
pub struct Config {
    /// Everything that the node keeps: the store, action code, its data key, the admin socket. One process at a time
    /// owns it. Default `whisp-data` in the working directory.
    pub data_dir: PathBuf,
    /// Below this much free disk space, writes and non-blocking invocations are refused. 0 disables the check, and a
    /// full disk then stops the node. Default `256MB`.
    pub min_free_disk: ByteSize,
    /// The node's name in logs, `whisp status` and records of lost activations. Default: the host name.
    pub node_name: String,
    /// Development mode: enables the well-known `guest` key. Requires a loopback `http.api_addr`. Default off.
    pub dev: bool,
    /// Default `text`.
    pub log_format: LogFormat,
    /// How long shutdown waits for running activations. Default 310 s, which exceeds the maximum action timeout.
    pub drain_timeout: Duration,
    pub http: Http,
    pub cluster: Cluster,
    pub raft: Raft,
    pub containers: Containers,
    pub limits: SystemLimits,
    pub activations: Activations,
    pub parameter_storage: Keyring,
    pub auth: Auth,
}

/// All settings of a node. [`Config`] has only public fields and so cannot grow; further settings go here.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    pub config: Config,
    pub proxy: Proxy,
    pub timers: TimerSettings,
    pub process: ProcessOptions,
    pub(crate) resources: resources::Resources,
    pub(crate) egress: egress::Egress,
    /// `None` unless `images.enabled` is set.
    pub(crate) images: Option<whisp_containers::backend::process::images::ImageSettings>,
    pub(crate) feeds: whisp_feeds::Limits,
    pub(crate) catalog: catalog::Catalog,
    pub(crate) gateway: gateway::Gateway,
    pub(crate) versions: versions::Versions,
    /// `http.public_url`.
    pub(crate) public_url: Option<String>,
    pub(crate) tls: Option<tls::Tls>,
    pub(crate) dashboard: Option<dashboard::Dashboard>,
    pub(crate) dead_letters: protocol::retry::DeadLetterSize,
    pub(crate) prices: usage::Prices,
    pub(crate) idempotency: idempotency::KeyLimits,
    pub(crate) metrics: telemetry::Metrics,
    pub(crate) tracing: Option<telemetry::Tracing>,
}

/// Log output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Why the configuration failed to load.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration file {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("configuration file {}: {source}", path.display())]
    Malformed { path: PathBuf, source: Box<toml::de::Error> },
    /// An invalid value. `key` is spelled as in the file.
    #[error("{key}: {reason}")]
    Invalid { key: &'static str, reason: String },
}

impl ConfigError {
    fn invalid(key: &'static str, reason: impl Into<String>) -> Self {
        Self::Invalid { key, reason: reason.into() }
    }
}

/// The configuration file before validation.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Raw {
    data_dir: Option<PathBuf>,
    min_free_disk: Option<HumanSize>,
    node_name: Option<String>,
    dev: Option<bool>,
    log_format: Option<LogFormat>,
    drain_timeout: Option<HumanDuration>,
    http: http::Raw,
    tls: tls::Raw,
    dashboard: dashboard::Raw,
    cluster: cluster::Raw,
    raft: raft::Raw,
    threads: resources::RawThreads,
    storage: resources::RawStorage,
    containers: containers::Raw,
    limits: limits::Raw,
    runtimes: runtimes::Raw,
    activations: activations::Raw,
    idempotency: idempotency::Raw,
    parameter_storage: parameter_storage::Raw,
    auth: auth::Raw,
    development: development::Raw,
    egress: egress::Raw,
    images: images::Raw,
    feeds: feeds::Raw,
    catalog: catalog::Catalog,
    gateway: gateway::Gateway,
    versions: versions::Versions,
    dead_letters: dead_letters::Raw,
    usage: usage::Raw,
    metrics: telemetry::RawMetrics,
    tracing: telemetry::RawTracing,
}

/// What flags or the environment set.
#[derive(Debug, Default, Clone)]
pub struct Overrides {
    pub data_dir: Option<PathBuf>,
    pub node_name: Option<String>,
    pub dev: Option<bool>,
    pub log_format: Option<LogFormat>,
    pub api_addr: Option<SocketAddr>,
    pub cluster_addr: Option<SocketAddr>,
    pub advertise_addr: Option<String>,
    pub join: Option<Vec<String>>,
    pub bootstrap_expect: Option<usize>,
    pub token: Option<String>,
    pub backend: Option<BackendChoice>,
    pub unsafe_no_sandbox: Option<bool>,
    pub memory: Option<HumanSize>,
}

/// Addresses from flags or the environment that [`Overrides`] cannot hold.
#[derive(Debug, Default)]
pub(crate) struct ListenOverrides {
    pub api_addr: Option<Address>,
    pub tls_addr: Option<Address>,
    pub cluster_addr: Option<Address>,
    pub metrics_addr: Option<Address>,
    pub dashboard_addr: Option<Address>,
    pub dashboard_tls: Option<bool>,
    pub otlp_endpoint: Option<String>,
}

/// The store needs this much to finish writes in progress: it flushes tables of up to 16 MB in addition to its log.
const LEAST_FREE_DISK: ByteSize = ByteSize::mib(32);

/// Default data directory, relative to the working directory.
pub const DEFAULT_DATA_DIR: &str = "whisp-data";

impl Config {
    /// Like [`Settings::load`], but keeps only [`Settings::config`].
    ///
    /// # Errors
    /// [`ConfigError`] names the file or the key.
    pub fn load(file: Option<&Path>, overrides: Overrides) -> Result<Self, ConfigError> {
        Settings::load(file, overrides).map(|settings| settings.config)
    }
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        let mut process = ProcessOptions::default();
        process.runtimes = runtimes::defaults(&config.data_dir);
        Self {
            proxy: Proxy::default(),
            timers: TimerSettings::of(&config.raft),
            process,
            resources: resources::Resources::of(&machine::Machine::detect()),
            egress: egress::Egress::default(),
            images: None,
            feeds: whisp_feeds::Limits::default(),
            catalog: catalog::Catalog::default(),
            gateway: gateway::Gateway::default(),
            versions: versions::Versions::default(),
            public_url: None,
            tls: None,
            dashboard: None,
            dead_letters: dead_letters::DEFAULT_LIMIT,
            prices: usage::Prices::default(),
            idempotency: idempotency::KeyLimits::default(),
            metrics: telemetry::Metrics::default(),
            tracing: None,
            config,
        }
    }
}

impl Settings {
    /// Reads `file`, if there is one, puts `overrides` over it, fills in defaults and checks the whole.
    ///
    /// # Errors
    /// [`ConfigError`] names the file or the key.
    pub fn load(file: Option<&Path>, overrides: Overrides) -> Result<Self, ConfigError> {
        Self::load_with(file, overrides, ListenOverrides::default())
    }

    /// The URL at which clients reach the API, without a trailing slash. `api_addr` is the bound address.
    pub(crate) fn public_url(&self, api_addr: SocketAddr) -> String {
        match &self.public_url {
            Some(url) => url.clone(),
            None if api_addr.ip().is_unspecified() => format!("http://{}:{}", host_name(), api_addr.port()),
            None => format!("http://{api_addr}"),
        }
    }

    /// Like [`Settings::load`], with listen addresses that take precedence over those in `overrides`.
    pub(crate) fn load_with(
        file: Option<&Path>,
        overrides: Overrides,
        listen: ListenOverrides,
    ) -> Result<Self, ConfigError> {
        let mut written = file.map_or_else(|| Ok(Raw::default()), file::read)?.overridden(overrides);
        put(&mut written.http.api_addr, listen.api_addr);
        put(&mut written.tls.addr, listen.tls_addr);
        put(&mut written.dashboard.addr, listen.dashboard_addr);
        put(&mut written.dashboard.tls, listen.dashboard_tls);
        put(&mut written.cluster.addr, listen.cluster_addr);
        put(&mut written.metrics.addr, listen.metrics_addr);
        put(&mut written.tracing.otlp_endpoint, listen.otlp_endpoint);
        written.settings()
    }
}

impl Raw {
    fn overridden(mut self, over: Overrides) -> Self {
        put(&mut self.data_dir, over.data_dir);
        put(&mut self.node_name, over.node_name);
        put(&mut self.dev, over.dev);
        put(&mut self.log_format, over.log_format);
        put(&mut self.http.api_addr, over.api_addr.map(Address::Ip));
        put(&mut self.cluster.addr, over.cluster_addr.map(Address::Ip));
        put(&mut self.cluster.advertise_addr, over.advertise_addr);
        put(&mut self.cluster.join, over.join);
        put(&mut self.cluster.bootstrap_expect, over.bootstrap_expect);
        put(&mut self.cluster.token, over.token);
        put(&mut self.containers.backend, over.backend);
        put(&mut self.containers.unsafe_no_sandbox, over.unsafe_no_sandbox);
        put(&mut self.containers.memory, over.memory);
        self
    }

    fn settings(mut self) -> Result<Settings, ConfigError> {
        let mut process = ProcessOptions::default();
        process.network = self.containers.network_options()?;
        process.pip_index_url = self.containers.pip_index_url()?;
        process.code_cache = self.containers.code_cache()?;
        self.development.apply(self.dev == Some(true), &mut process)?;
        let (proxy, timers, runtimes) = (self.http.proxy()?, self.raft.timer_settings()?, self.runtimes.clone());
        let (egress, public_url, prices) = (self.egress.checked()?, self.http.public_url()?, self.usage.checked()?);
        let (catalog, feeds) = (self.catalog, self.feeds.checked()?);
        let (metrics, tracing) = (self.metrics.checked()?, self.tracing.checked()?);
        let tls = std::mem::take(&mut self.tls).checked(self.dev == Some(true))?;
        let dashboard = self.dashboard.checked(self.dev == Some(true), tls.as_ref())?;
        let dead_letters = self.dead_letters.checked()?;
        let gateway = self.gateway.checked()?;
        let images = self.images.checked()?;
        let versions = self.versions.checked()?;
        let resources = resources::Resources::checked(&self.threads, &self.storage)?;
        let idempotency = self.idempotency;
        let config = self.checked()?;
        let idempotency = idempotency.checked(config.activations.retention)?;
        process.runtimes = runtimes.checked(&config.data_dir)?;
        Ok(Settings {
            tls,
            dashboard,
            config,
            proxy,
            timers,
            process,
            resources,
            egress,
            images,
            feeds,
            catalog,
            gateway,
            versions,
            public_url,
            dead_letters,
            prices,
            idempotency,
            metrics,
            tracing,
        })
    }

    fn checked(mut self) -> Result<Config, ConfigError> {
        if self.dev == Some(true) {
            // Development mode is local, so `:3233` means loopback instead of every interface.
            for address in [&mut self.http.api_addr, &mut self.cluster.addr] {
                *address = address.take().map(|address| address.or_host(Ipv4Addr::LOCALHOST.into()));
            }
        }
        let config = Config {
            data_dir: self.data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into()),
            min_free_disk: self.min_free_disk.map_or(ByteSize::mib(256), ByteSize::from),
            node_name: self.node_name.unwrap_or_else(host_name),
            dev: self.dev.unwrap_or(false),
            log_format: self.log_format.unwrap_or_default(),
            drain_timeout: self.drain_timeout.map_or(Duration::from_secs(310), Duration::from),
            http: self.http.checked()?,
            cluster: self.cluster.checked()?,
            raft: self.raft.checked()?,
            limits: self.limits.checked()?,
            containers: self.containers.checked()?,
            activations: self.activations.checked()?,
            parameter_storage: self.parameter_storage.checked()?,
            auth: self.auth.checked(),
        };
        if config.node_name.is_empty() || config.node_name.len() > 64 || config.node_name.contains(char::is_control) {
            return Err(ConfigError::invalid("node_name", "must have 1 to 64 bytes and no control characters"));
        }
        if config.min_free_disk != ByteSize(0) && config.min_free_disk < LEAST_FREE_DISK {
            let least = LEAST_FREE_DISK.as_mib();
            return Err(ConfigError::invalid(
                "min_free_disk",
                format!("must be at least {least} MB, or 0MB to disable the check"),
            ));
        }
        // The guest key is public: whoever reaches the API with it may run code here.
        if config.dev && !config.http.api_addr.ip().is_loopback() {
            return Err(ConfigError::invalid(
                "dev",
                format!(
                    "requires a loopback API address because the guest key is public, but http.api_addr is {}",
                    config.http.api_addr
                ),
            ));
        }
        let needed = ByteSize::mib(config.limits.memory_mb.standard.into());
        if config.containers.memory < needed {
            return Err(ConfigError::invalid(
                "containers.memory",
                format!(
                    "{} MB is less than the default memory of one action, {} MB (limits.memory.standard)",
                    config.containers.memory.as_mib(),
                    needed.as_mib()
                ),
            ));
        }
        Ok(config)
    }
}

fn put<T>(place: &mut Option<T>, value: Option<T>) {
    if value.is_some() {
        *place = value;
    }
}

pub(crate) fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "whisp".to_owned() } else { name }
}

#[cfg(test)]
pub(crate) mod tests;
