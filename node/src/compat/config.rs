//! The released forms of a node's configuration.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use protocol::{ByteSize, limits::SystemLimits};
use whisp_containers::backend::process::ProcessOptions;
use whisp_entities::encryption::Keyring;

use crate::config::{
    Activations, Address, Auth, BackendChoice, Cluster, ConfigError, Containers, Http, HumanSize, LogFormat,
    NodeConfig, Proxy, Raft, Raw, TimerSettings, put,
};

/// The basic configuration of a node. [`Settings`] holds the rest.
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

/// All settings of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    pub config: Config,
    pub proxy: Proxy,
    pub timers: TimerSettings,
    pub process: ProcessOptions,
    /// Supplies the settings that have no public field.
    rest: NodeConfig,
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

impl Config {
    /// Like [`Settings::load`], but keeps only [`Settings::config`].
    ///
    /// # Errors
    /// [`ConfigError`] names the file or the key.
    pub fn load(file: Option<&Path>, overrides: Overrides) -> Result<Self, ConfigError> {
        Settings::load(file, overrides).map(|settings| settings.config)
    }

    pub(super) fn of(config: NodeConfig) -> Self {
        Self {
            data_dir: config.data_dir,
            min_free_disk: config.min_free_disk,
            node_name: config.node_name,
            dev: config.dev,
            log_format: config.log_format,
            drain_timeout: config.drain_timeout,
            http: config.http,
            cluster: config.cluster,
            raft: config.raft,
            containers: config.containers,
            limits: config.limits,
            activations: config.activations,
            parameter_storage: config.parameter_storage,
            auth: config.auth,
        }
    }
}

impl Settings {
    /// Reads `file`, if there is one, puts `overrides` over it, fills in defaults and checks the whole.
    ///
    /// # Errors
    /// [`ConfigError`] names the file or the key.
    pub fn load(file: Option<&Path>, overrides: Overrides) -> Result<Self, ConfigError> {
        let mut raw = Raw::read(file)?;
        put(&mut raw.data_dir, overrides.data_dir);
        put(&mut raw.node_name, overrides.node_name);
        put(&mut raw.dev, overrides.dev);
        put(&mut raw.log_format, overrides.log_format);
        put(&mut raw.http.api_addr, overrides.api_addr.map(Address::Ip));
        put(&mut raw.cluster.addr, overrides.cluster_addr.map(Address::Ip));
        put(&mut raw.cluster.advertise_addr, overrides.advertise_addr);
        put(&mut raw.cluster.join, overrides.join);
        put(&mut raw.cluster.bootstrap_expect, overrides.bootstrap_expect);
        put(&mut raw.cluster.token, overrides.token);
        put(&mut raw.containers.backend, overrides.backend);
        put(&mut raw.containers.unsafe_no_sandbox, overrides.unsafe_no_sandbox);
        put(&mut raw.containers.memory, overrides.memory);
        raw.checked().map(Self::of)
    }

    fn of(rest: NodeConfig) -> Self {
        let (proxy, timers, process) = (rest.proxy.clone(), rest.timers.clone(), rest.process.clone());
        Self { config: Config::of(rest.clone()), proxy, timers, process, rest }
    }

    pub(super) fn into_complete(self) -> NodeConfig {
        let Self { config, proxy, timers, process, rest } = self;
        NodeConfig {
            data_dir: config.data_dir,
            min_free_disk: config.min_free_disk,
            node_name: config.node_name,
            dev: config.dev,
            log_format: config.log_format,
            drain_timeout: config.drain_timeout,
            http: config.http,
            cluster: config.cluster,
            raft: config.raft,
            containers: config.containers,
            limits: config.limits,
            activations: config.activations,
            parameter_storage: config.parameter_storage,
            auth: config.auth,
            proxy,
            timers,
            process,
            ..rest
        }
    }
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        let mut defaults = Raw::default();
        defaults.data_dir = Some(config.data_dir.clone());
        // The host name is the one default that may be invalid. `config` replaces this name.
        defaults.node_name = Some("whisp".to_owned());
        let defaults = Self::of(defaults.checked().expect("the defaults are valid"));
        Self { timers: TimerSettings::of(&config.raft), config, ..defaults }
    }
}
