//! Configuration, in two types: `Raw` is the parsed file (every field optional, unknown keys rejected), and `NodeConfig`
//! is the validated form that the node uses.
//!
//! In increasing precedence, a value comes from its default, the TOML file, the environment (`WHISP_…`) or a flag.
//! `cli/start.rs` writes the last two into `Raw`. `node/whisp.example.toml` describes every key and its default.

mod activations;
mod address;
mod apps;
mod auth;
pub(crate) mod backups;
mod builds;
mod catalog;
mod cluster;
mod containers;
pub(crate) mod dashboard;
pub(crate) mod dead_letters;
pub(crate) mod defaults;
mod delayed_calls;
mod development;
mod docker;
mod egress;
mod feeds;
mod file;
mod gateway;
mod host_folders;
mod http;
pub(crate) mod idempotency;
mod images;
mod ip_network;
mod labels;
mod limits;
mod logs;
pub(crate) mod machine;
mod maps;
pub(crate) mod maximums;
pub(crate) mod outbound_proxy;
mod parameter_storage;
mod raft;
pub(crate) mod resources;
mod runtimes;
pub(crate) mod shared;
pub(crate) mod sso;
mod state;
pub(crate) mod telemetry;
pub(crate) mod tls;
mod toolchains;
pub(crate) mod usage;
mod versions;

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use protocol::{ByteSize, limits::SystemLimits, retry::DeadLetterSize};
use serde::Deserialize;
use whisp_admin_api::{NodeLabels, NodeRole, Prices};
pub use whisp_base::units::{HumanDuration, HumanSize};
pub use whisp_cluster::config::Cluster;
use whisp_containers::backend::process::{ProcessOptions, images::ImageSettings};
pub use whisp_containers::config::{BackendChoice, Containers, Docker, Prewarm};
use whisp_entities::encryption::Keyring;
use whisp_invoke::config::Tracing;
pub use whisp_invoke::config::{Activations, StoreLevel};
pub use whisp_logging::LogFormat;

pub(crate) use self::{address::Address, containers::ApiHost, labels::parse_role};
pub use self::{
    auth::Auth,
    http::{Http, Proxy},
    ip_network::IpNetwork,
    raft::{Raft, TimerSettings},
};

/// The validated configuration of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    pub data_dir: PathBuf,
    pub min_free_disk: ByteSize,
    pub node_name: String,
    pub labels: NodeLabels,
    pub(crate) written: shared::WrittenKeys,
    pub dev: bool,
    pub log_format: LogFormat,
    pub drain_timeout: Duration,
    pub http: Http,
    pub proxy: Proxy,
    /// `http.public_url`.
    pub public_url: Option<String>,
    /// `http.apps_domain`.
    pub apps_domain: String,
    pub(crate) tls: Option<tls::Tls>,
    pub(crate) dashboard: Option<dashboard::Dashboard>,
    pub cluster: Cluster,
    /// `cluster.leave_on_stop`.
    pub leaves_on_stop: bool,
    pub raft: Raft,
    pub timers: TimerSettings,
    pub(crate) resources: resources::Resources,
    pub containers: Containers,
    /// `containers.api_host`.
    pub(crate) api_host: ApiHost,
    pub process: ProcessOptions,
    /// `None` unless `images.enabled` is set.
    pub images: Option<ImageSettings>,
    pub limits: SystemLimits,
    pub(crate) implied_maximums: maximums::ImpliedMaximums,
    pub activations: Activations,
    /// `activations.max_call_depth`.
    pub max_call_depth: u32,
    pub logs: whisp_records::logs::StoreLimits,
    pub(crate) idempotency: idempotency::KeyLimits,
    pub parameter_storage: Keyring,
    pub auth: Auth,
    pub(crate) sso: sso::SsoConfig,
    pub(crate) egress: egress::Egress,
    pub feeds: whisp_feeds::Limits,
    pub(crate) catalog: catalog::Catalog,
    pub(crate) gateway: gateway::Gateway,
    pub(crate) apps: apps::Apps,
    pub(crate) versions: versions::Versions,
    pub dead_letters: DeadLetterSize,
    pub delayed_calls: protocol::delay::DelayedSize,
    pub maps: whisp_invoke::maps::MapSettings,
    /// `state.max_size`.
    pub max_state_size: ByteSize,
    /// `backups.recipients`.
    pub backup_recipients: Vec<crate::backup_encryption::Recipient>,
    pub(crate) backups: Option<backups::Backups>,
    pub prices: Prices,
    pub(crate) metrics: telemetry::Metrics,
    pub tracing: Option<Tracing>,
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

/// The configuration file before validation. Flags override its public fields.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raw {
    pub data_dir: Option<PathBuf>,
    min_free_disk: Option<HumanSize>,
    pub node_name: Option<String>,
    pub node_role: Option<NodeRole>,
    pub zone: Option<String>,
    pub tags: Option<Vec<String>>,
    #[serde(skip)]
    written: shared::WrittenKeys,
    pub dev: Option<bool>,
    pub log_format: Option<LogFormat>,
    drain_timeout: Option<HumanDuration>,
    pub http: http::Raw,
    pub tls: tls::Raw,
    pub dashboard: dashboard::Raw,
    pub cluster: cluster::Raw,
    raft: raft::Raw,
    threads: resources::RawThreads,
    storage: resources::RawStorage,
    pub containers: containers::Raw,
    limits: limits::Raw,
    runtimes: runtimes::Raw,
    activations: activations::Raw,
    logs: logs::Raw,
    idempotency: idempotency::Raw,
    parameter_storage: parameter_storage::Raw,
    auth: auth::Raw,
    sso: sso::Raw,
    development: development::Raw,
    builds: builds::Raw,
    pub toolchains: toolchains::Raw,
    host_folders: host_folders::Raw,
    pub egress: egress::Raw,
    images: images::Raw,
    feeds: feeds::Raw,
    catalog: catalog::Catalog,
    gateway: gateway::Gateway,
    apps: apps::Raw,
    versions: versions::Versions,
    dead_letters: dead_letters::Raw,
    delayed_calls: delayed_calls::Raw,
    maps: maps::Raw,
    state: state::Raw,
    backups: backups::Raw,
    usage: usage::Raw,
    pub metrics: telemetry::RawMetrics,
    pub tracing: telemetry::RawTracing,
}

/// The store needs this much to finish writes in progress: it flushes tables of up to 16 MB in addition to its log.
const LEAST_FREE_DISK: ByteSize = ByteSize::mib(32);

/// Default data directory, relative to the working directory.
pub const DEFAULT_DATA_DIR: &str = whisp_cli::DEFAULT_DATA_DIR;

impl Raw {
    /// Parses `file`. Without one, no key is set.
    pub fn read(file: Option<&Path>) -> Result<Self, ConfigError> {
        let Some(file) = file else { return Ok(Self::default()) };
        let (raw, table) = file::read(file)?;
        Ok(Self { written: shared::WrittenKeys::of(&table), ..raw })
    }

    /// Fills in defaults and validates the result.
    pub fn checked(mut self) -> Result<NodeConfig, ConfigError> {
        let dev = self.dev.unwrap_or(false);
        if dev {
            // Development mode is local, so `:3233` means loopback instead of every interface.
            for address in [&mut self.http.api_addr, &mut self.cluster.addr] {
                *address = address.take().map(|address| address.or_host(Ipv4Addr::LOCALHOST.into()));
            }
        }
        let data_dir = self.data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into());
        let mut process = ProcessOptions::default();
        process.network = self.containers.network_options()?;
        process.pip_index_url = self.containers.pip_index_url()?;
        process.npm_registry_url = self.containers.npm_registry_url()?;
        process.go_proxy_url = self.containers.go_proxy_url()?;
        process.maven_repository_url = self.containers.maven_repository_url()?;
        process.cargo_index_url = self.containers.cargo_index_url()?;
        process.builds = self.builds.checked(&data_dir, self.containers.scratch()?)?;
        process.host_folders.folders = self.host_folders;
        process.toolchains = self.toolchains.checked()?;
        process.builds.max_code_size = self.containers.max_code_size(process.builds.max_code_size)?;
        process.image_settings = self.images.settings()?;
        process.code_cache = self.containers.code_cache()?;
        process.scratch = self.containers.scratch()?;
        process.runtimes = self.runtimes.checked(&data_dir)?;
        self.development.apply(dev, &mut process)?;
        let public_url = self.http.public_url()?;
        let sso = self.sso.checked(public_url.as_deref())?;
        let mut tls = self.tls.checked(dev)?;
        if let (Some(callback_url), Some(tls)) = (&sso.callback_url, &mut tls) {
            callback_url.certify(tls);
        }
        let max_call_depth = self.activations.max_call_depth()?;
        let activations = self.activations.checked()?;
        let (limits, implied_maximums) = self.limits.checked()?;
        let mut config = NodeConfig {
            data_dir,
            min_free_disk: self.min_free_disk.map_or(ByteSize::mib(256), ByteSize::from),
            node_name: self.node_name.unwrap_or_else(host_name),
            labels: labels::checked(self.node_role.unwrap_or_default(), self.zone, self.tags.unwrap_or_default())?,
            written: self.written,
            dev,
            log_format: self.log_format.unwrap_or_default(),
            drain_timeout: self.drain_timeout.map_or(Duration::from_secs(310), Duration::from),
            proxy: self.http.proxy()?,
            public_url,
            apps_domain: self.http.apps_domain()?,
            http: self.http.checked()?,
            dashboard: self.dashboard.checked(dev, tls.as_ref())?,
            tls,
            leaves_on_stop: self.cluster.leave_on_stop,
            cluster: self.cluster.checked()?,
            timers: self.raft.timer_settings()?,
            raft: self.raft.checked()?,
            resources: resources::Resources::checked(&self.threads, &self.storage)?,
            limits,
            implied_maximums,
            api_host: self.containers.api_host,
            containers: self.containers.checked()?,
            process,
            images: self.images.checked()?,
            logs: self.logs.checked(activations.retention)?,
            idempotency: self.idempotency.checked(activations.retention)?,
            activations,
            max_call_depth,
            parameter_storage: self.parameter_storage.checked()?,
            auth: self.auth.checked(),
            sso,
            egress: self.egress.checked()?,
            feeds: self.feeds.checked()?,
            catalog: self.catalog,
            gateway: self.gateway.checked()?,
            apps: self.apps.checked()?,
            versions: self.versions.checked()?,
            dead_letters: self.dead_letters.checked()?,
            delayed_calls: self.delayed_calls.checked()?,
            maps: self.maps.checked()?,
            max_state_size: self.state.max_size(),
            backup_recipients: self.backups.recipients()?,
            backups: self.backups.checked()?,
            prices: self.usage.checked()?,
            metrics: self.metrics.checked()?,
            tracing: self.tracing.checked()?,
        };
        host_folders::check(&config)?;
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
        // A derived URL may name loopback or this host, which containers cannot reach.
        if config.api_host == ApiHost::Public && config.public_url.is_none() {
            return Err(ConfigError::invalid(
                "containers.api_host",
                "\"public\" requires http.public_url; set it to a URL that both clients and actions can reach",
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
        if config.labels.role == NodeRole::Compute && config.cluster.join.is_empty() {
            return Err(ConfigError::invalid(
                "node_role",
                "a compute node stores no data, so it needs cluster.join (--join)",
            ));
        }
        containers::complete(&mut config)?;
        outbound_proxy::complete(&mut config, &self.egress)?;
        let needed = ByteSize::mib(config.limits.memory_mb.standard.into());
        if config.labels.role == NodeRole::Data {
            // Built-in actions count against the budget, although they need no container.
            config.containers.memory = config.containers.memory.max(needed);
        }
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

impl NodeConfig {
    /// The configuration of `file` alone, without flags or the environment.
    ///
    /// # Errors
    /// [`ConfigError`] names the file or the key.
    pub fn load(file: &Path) -> Result<Self, ConfigError> {
        Raw::read(Some(file))?.checked()
    }

    /// The URL at which clients reach the API, without a trailing slash. `api_addr` is the bound address.
    pub fn public_url(&self, api_addr: SocketAddr) -> String {
        match &self.public_url {
            Some(url) => url.clone(),
            None if api_addr.ip().is_unspecified() => format!("http://{}:{}", host_name(), api_addr.port()),
            None => format!("http://{api_addr}"),
        }
    }
}

/// Overrides a key of [`Raw`] if `value` is set.
pub(crate) fn put<T>(place: &mut Option<T>, value: Option<T>) {
    if value.is_some() {
        *place = value;
    }
}

pub(crate) fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "whisp".to_owned() } else { name }
}

#[cfg(test)]
mod reference;
#[cfg(test)]
pub(crate) mod tests;
