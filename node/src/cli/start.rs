//! `whisp start`.

use std::{io, path::PathBuf};

use clap::builder::EnumValueParser;
use whisp_admin_api::NodeRole;
use whisp_cli::lenient::Trimmed;

use super::{CliError, auto_address, service};
use crate::{
    config::{
        Address, BackendChoice, ConfigError, HumanSize, LogFormat, NodeConfig, Raw, outbound_proxy::ProxyVariables,
        parse_role, put,
    },
    node::{Node, NodeError},
};

/// Flags override environment variables, which override the configuration file.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Configuration file (TOML); whisp.example.toml lists all keys
    #[arg(long, value_name = "FILE", env = "WHISP_CONFIG")]
    config: Option<PathBuf>,
    /// Directory for all of the node's data [default: whisp-data]
    #[arg(long, value_name = "DIR", env = "WHISP_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Name of this node [default: the host name]
    #[arg(long, value_name = "NAME", env = "WHISP_NODE_NAME")]
    node_name: Option<String>,
    /// What this node does: all, compute (runs code, stores nothing) or data (runs no user code) [default: all]
    #[arg(long, value_name = "ROLE", value_parser = parse_role, env = "WHISP_NODE_ROLE")]
    node_role: Option<NodeRole>,
    /// The group of machines that can fail together; the cluster spreads its data over zones [default: none]
    #[arg(long, value_name = "NAME", env = "WHISP_ZONE")]
    zone: Option<String>,
    /// Comma-separated tags that actions and apps can require, such as gpu
    #[arg(long = "tag", value_name = "TAG", value_delimiter = ',', env = "WHISP_TAGS")]
    tags: Option<Vec<String>>,
    /// Development mode: enable the well-known guest key. Requires a loopback API address
    #[arg(long, env = "WHISP_DEV", num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    dev: Option<bool>,
    /// Listen address of the HTTP API; :3233 means all interfaces [default: 127.0.0.1:3233]
    #[arg(long, value_name = "HOST:PORT", env = "WHISP_API_ADDR")]
    api_addr: Option<Address>,
    /// Listen address for HTTPS; :443 means all interfaces [default: none]
    #[arg(long, value_name = "HOST:PORT", env = "WHISP_TLS_ADDR")]
    tls_addr: Option<Address>,
    /// Listen address of the dashboard, such as 127.0.0.1:3280 [default: none]
    #[arg(long, value_name = "HOST:PORT", env = "WHISP_DASHBOARD_ADDR")]
    dashboard_addr: Option<Address>,
    /// Serve the dashboard over HTTPS; needs --tls-addr [default: with --tls-addr, unless it is on loopback]
    #[arg(long, env = "WHISP_DASHBOARD_TLS", num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    dashboard_tls: Option<bool>,
    /// Container backend that runs actions [default: process]
    #[arg(long, value_parser = Trimmed(EnumValueParser::<BackendChoice>::new()), env = "WHISP_BACKEND")]
    backend: Option<BackendChoice>,
    /// Run actions even if a sandbox layer is unavailable; they may then read anything the node can
    #[arg(long, env = "WHISP_UNSAFE_NO_SANDBOX", num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    unsafe_no_sandbox: Option<bool>,
    /// Memory budget for containers, counted as the sum of their limits [default: 3/4 of the machine or cgroup]
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, env = "WHISP_MEMORY")]
    memory: Option<HumanSize>,
    /// Log format; set the level with WHISP_LOG, such as WHISP_LOG=debug [default: text]
    #[arg(long, value_parser = Trimmed(EnumValueParser::<LogFormat>::new()), env = "WHISP_LOG_FORMAT")]
    log_format: Option<LogFormat>,
    /// Serve /metrics on this address instead of the API's [default: none]
    #[arg(long, value_name = "HOST:PORT", env = "WHISP_METRICS_ADDR")]
    metrics_addr: Option<Address>,
    /// Send traces to this OTLP/HTTP collector, such as http://localhost:4318 [default: none]
    #[arg(long, value_name = "URL", env = "WHISP_OTLP_ENDPOINT")]
    otlp_endpoint: Option<String>,
    /// Download the compilers and interpreters that a project needs and the host lacks [default: true]
    #[arg(long, env = "WHISP_TOOLCHAINS_DOWNLOAD", num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    toolchains_download: Option<bool>,
    /// Download them from this mirror of conda-forge [default: conda-forge itself]
    #[arg(long, value_name = "URL", env = "WHISP_TOOLCHAINS_CHANNEL", hide_env_values = true)]
    toolchains_channel: Option<String>,

    /// Listen address for cluster traffic, TCP and UDP; the host `auto` is the one that routes to --join
    /// [default: none (single node); 127.0.0.1:7233 with --join]
    #[arg(long, value_name = "HOST:PORT", env = "WHISP_CLUSTER_ADDR")]
    cluster_addr: Option<Address>,
    /// Address advertised to other nodes; needed if --cluster-addr is 0.0.0.0 or behind NAT
    #[arg(long, value_name = "HOST:PORT", env = "WHISP_ADVERTISE_ADDR")]
    advertise_addr: Option<String>,
    /// Comma-separated cluster addresses of nodes to join; one reachable member is enough
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', env = "WHISP_JOIN")]
    join: Option<Vec<String>>,
    /// Number of new nodes that bootstrap a cluster together; each lists the others in --join
    #[arg(long, value_name = "N", env = "WHISP_BOOTSTRAP_EXPECT")]
    bootstrap_expect: Option<usize>,
    /// Cluster secret, identical on all nodes; `whisp token` prints it
    #[arg(long, value_name = "TOKEN", env = "WHISP_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Replaces the variables of this process, when doctor checks the service.
    #[arg(skip)]
    pub(super) proxy_variables: Option<ProxyVariables>,
}

impl Arguments {
    pub(super) fn selects_service(&self) -> io::Result<bool> {
        if self.dev.is_some() {
            return Ok(false);
        }
        service::is_selected(self.config.as_deref(), self.data_dir.as_deref())
    }

    pub(super) fn load(self) -> Result<NodeConfig, CliError> {
        let seeds = self.join.as_deref().unwrap_or_default();
        let cluster_addr = self.cluster_addr.map(|address| auto_address::resolve(address, seeds)).transpose()?;
        let invalid = |error: ConfigError| CliError::Usage(error.to_string());
        let mut raw = Raw::read(self.config.as_deref()).map_err(invalid)?;
        put(&mut raw.data_dir, self.data_dir);
        put(&mut raw.node_name, self.node_name);
        put(&mut raw.node_role, self.node_role);
        put(&mut raw.zone, self.zone);
        put(&mut raw.tags, self.tags);
        put(&mut raw.dev, self.dev);
        put(&mut raw.log_format, self.log_format);
        put(&mut raw.http.api_addr, self.api_addr);
        put(&mut raw.tls.addr, self.tls_addr);
        put(&mut raw.dashboard.addr, self.dashboard_addr);
        put(&mut raw.dashboard.tls, self.dashboard_tls);
        put(&mut raw.containers.backend, self.backend);
        put(&mut raw.containers.unsafe_no_sandbox, self.unsafe_no_sandbox);
        put(&mut raw.containers.memory, self.memory);
        put(&mut raw.metrics.addr, self.metrics_addr);
        put(&mut raw.tracing.otlp_endpoint, self.otlp_endpoint);
        put(&mut raw.toolchains.download, self.toolchains_download);
        put(&mut raw.toolchains.channel, self.toolchains_channel);
        put(&mut raw.cluster.addr, cluster_addr);
        put(&mut raw.cluster.advertise_addr, self.advertise_addr);
        put(&mut raw.cluster.join, self.join);
        put(&mut raw.cluster.bootstrap_expect, self.bootstrap_expect);
        put(&mut raw.cluster.token, self.token);
        raw.egress.variables = self.proxy_variables.unwrap_or_else(ProxyVariables::of_process);
        raw.checked().map_err(invalid)
    }
}

/// Runs a node until it is told to stop.
pub fn run(arguments: Arguments) -> Result<(), CliError> {
    let config = arguments.load()?;
    whisp_logging::init_queued(config.log_format).map_err(|error| CliError::Usage(error.to_string()))?;
    whisp_base::allocations::count_if_wanted().map_err(|error| CliError::Failed(error.into()))?;
    Node::serve(config).map_err(|error| match error {
        NodeError::Removed(_) | NodeError::Rejected(_) => CliError::Removed(error.to_string()),
        error => CliError::Failed(error.into()),
    })
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};
    use whisp_cli::lenient;

    use super::*;

    #[derive(Parser)]
    struct Alone {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn config(arguments: &[&str]) -> Result<NodeConfig, String> {
        let arguments = ["start"].iter().chain(arguments);
        let alone = lenient::parse::<Alone>(Alone::command(), arguments).map_err(|error| error.to_string())?;
        alone.arguments.load().map_err(|error| error.to_string())
    }

    #[test]
    fn every_flag_has_a_help_text() {
        for flag in Alone::command().get_arguments() {
            assert!(flag.get_help().is_some(), "{} has no help", flag.get_id());
        }
    }

    #[test]
    fn the_service_is_selected_only_if_no_flag_selects_another_node() {
        for (flags, expected) in [
            ("--config=/etc/whisp.toml --memory=1GB", true),
            ("--config=own.toml", false),
            ("--config=/etc/whisp.toml --data-dir=d", false),
            ("--config=/etc/whisp.toml --dev", false),
        ] {
            let arguments = Alone::parse_from(format!("start {flags}").split(' ')).arguments;
            assert_eq!(arguments.selects_service().unwrap(), expected, "{flags}");
        }
    }

    #[test]
    fn flags_reach_the_configuration() {
        let config = config(&[
            "--data-dir",
            "d",
            "--node-name",
            "n",
            "--dev",
            "--api-addr",
            "127.0.0.1:0",
            "--join",
            "localhost:1,[::1]:2",
            "--token",
            "0123456789abcdef",
            "--backend",
            "simulated",
            "--unsafe-no-sandbox",
            "--memory",
            "3GB",
            "--log-format",
            "json",
        ])
        .unwrap();
        assert_eq!(config.data_dir, PathBuf::from("d"));
        assert_eq!(config.node_name, "n");
        assert!(config.dev && config.containers.unsafe_no_sandbox);
        assert_eq!(config.http.api_addr, "127.0.0.1:0".parse().unwrap());
        assert_eq!(config.cluster.join, ["localhost:1", "[::1]:2"]);
        assert_eq!(config.cluster.advertise_addr, "127.0.0.1:7233");
        assert_eq!(config.containers.backend, BackendChoice::Simulated);
        assert_eq!(config.containers.memory, protocol::ByteSize::mib(3072));
        assert_eq!(config.log_format, LogFormat::Json);
        assert!(!self::config(&["--dev=false"]).unwrap().dev);
    }

    #[test]
    fn flags_override_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "data_dir = 'a'\nlog_format = 'json'\ncontainers.memory = '1GB'").unwrap();
        let config =
            config(&["--config", file.path().to_str().unwrap(), "--data-dir", "b", "--memory", "4GB"]).unwrap();
        assert_eq!(config.data_dir, PathBuf::from("b"));
        assert_eq!(config.containers.memory, protocol::ByteSize::mib(4096));
        assert_eq!(config.log_format, LogFormat::Json);
    }

    #[test]
    fn what_cannot_be_is_said() {
        assert!(config(&["--dev", "--api-addr", "0.0.0.0:3233"]).unwrap_err().contains("loopback"));
        assert!(config(&["--join", "localhost:1"]).unwrap_err().contains("cluster.token: is needed"));
        assert!(config(&["--join", "a:1"]).unwrap_err().contains("a:1 cannot reach this node at 127.0.0.1:7233"));
        assert!(config(&["--join", "a", "--token", "0123456789abcdef"]).unwrap_err().contains("not a valid host:port"));
        assert!(config(&["--bootstrap-expect", "3"]).unwrap_err().contains("cluster.join"));
        assert!(config(&["--cluster-addr", "0.0.0.0:7233"]).unwrap_err().contains("advertise_addr"));
        assert!(config(&["--memory", "2"]).unwrap_err().contains("is not a size"));
        assert!(config(&["--backend", "podman"]).unwrap_err().contains("invalid value 'podman'"));
    }
}
