//! `[containers]`: the backend and pool sizes.

use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    path::PathBuf,
    time::Duration,
};

use protocol::ByteSize;
use serde::Deserialize;
use whisp_containers::config::{BackendChoice, Containers, Prewarm};
use whisp_sandbox::{Ipv4Subnet, NetworkOptions};

use super::{
    ConfigError, HumanDuration, HumanSize, NodeConfig, docker,
    machine::{Machine, cores},
};

/// On a small machine, the default memory grows up to this size to fit the configured prewarmed containers.
const MAX_MEMORY_FOR_PREWARM: ByteSize = ByteSize::mib(2048);

const ALLOWED_NETWORKS: &str = "containers.allowed_networks";

/// From IPv4's least datagram size to the largest usual jumbo frame.
const MTUS: RangeInclusive<u32> = 576..=9216;

const SCRATCH_SIZES: RangeInclusive<ByteSize> = ByteSize::mib(64)..=ByteSize::mib(65_536);

/// What actions find in `__OW_API_HOST`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ApiHost {
    /// The address at which containers reach their own node.
    #[default]
    Private,
    /// `http.public_url`.
    Public,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raw {
    pub backend: Option<BackendChoice>,
    pub unsafe_no_sandbox: Option<bool>,
    unsafe_no_nftables: bool,
    pub memory: Option<HumanSize>,
    run_buffer: Option<usize>,
    creations: Option<usize>,
    pause_grace: Option<HumanDuration>,
    idle_timeout: Option<HumanDuration>,
    pub runtimes_manifest: Option<PathBuf>,
    prewarm: Option<Vec<RawPrewarm>>,
    prewarm_interval: Option<HumanDuration>,
    denied_networks: Vec<String>,
    allowed_networks: Vec<String>,
    mtu: Option<u32>,
    scratch: Option<HumanSize>,
    network: Option<String>,
    dns: Vec<String>,
    pub api_host: ApiHost,
    code_cache: Option<HumanSize>,
    max_code_size: Option<HumanSize>,
    pip_index_url: Option<String>,
    npm_registry_url: Option<String>,
    go_proxy_url: Option<String>,
    maven_repository_url: Option<String>,
    cargo_index_url: Option<String>,
    docker: docker::Raw,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawPrewarm {
    kind: String,
    memory: Option<HumanSize>,
    count: Option<usize>,
}

fn registry_url(key: &'static str, url: Option<&str>, example: &str) -> Result<Option<String>, ConfigError> {
    let is_url = |url: &str| {
        ["http://", "https://"].iter().any(|scheme| url.strip_prefix(scheme).is_some_and(|rest| !rest.is_empty()))
            && url.bytes().all(|byte| byte.is_ascii_graphic())
    };
    match url {
        Some(url) if !is_url(url) => Err(ConfigError::invalid(key, format!("must be a URL such as {example}"))),
        url => Ok(url.map(str::to_owned)),
    }
}

impl Raw {
    pub fn network_options(&self) -> Result<NetworkOptions, ConfigError> {
        let mut options = NetworkOptions::default();
        let subnet = self.network.as_deref().map(|network| network.trim().parse::<Ipv4Subnet>()).transpose();
        options.subnet = subnet.map_err(|reason| ConfigError::invalid("containers.network", reason))?;
        if options.subnet.is_some_and(|subnet| subnet.size() < 4) {
            return Err(ConfigError::invalid(
                "containers.network",
                "must be a /30 or larger, such as 192.168.192.0/18",
            ));
        }
        if self.dns.len() > NetworkOptions::MAX_DNS_SERVERS {
            let reason = format!("must list at most {} servers", NetworkOptions::MAX_DNS_SERVERS);
            return Err(ConfigError::invalid("containers.dns", reason));
        }
        for text in self.dns.iter().map(|text| text.trim()) {
            let server = text.parse::<IpAddr>().map(|address| SocketAddr::new(address, 53)).or_else(|_| text.parse());
            options.dns.push(server.ok().filter(|server| server.port() != 0).ok_or_else(|| {
                ConfigError::invalid("containers.dns", format!("`{text}` is not an IP address with an optional port"))
            })?);
        }
        for text in &self.allowed_networks {
            options.access.add(text.trim()).map_err(|reason| ConfigError::invalid(ALLOWED_NETWORKS, reason))?;
        }
        if self.mtu.is_some_and(|mtu| !MTUS.contains(&mtu)) {
            return Err(ConfigError::invalid("containers.mtu", format!("must be {} to {}", MTUS.start(), MTUS.end())));
        }
        options.mtu = self.mtu;
        options.may_lack_nftables = self.unsafe_no_nftables;
        Ok(options)
    }

    pub fn scratch(&self) -> Result<Option<ByteSize>, ConfigError> {
        match self.scratch.map(ByteSize::from) {
            Some(size) if size != ByteSize(0) && !SCRATCH_SIZES.contains(&size) => {
                Err(ConfigError::invalid("containers.scratch", "must be 64MB to 64GB, or 0MB to keep files in memory"))
            }
            size => Ok(size),
        }
    }

    pub fn pip_index_url(&self) -> Result<Option<String>, ConfigError> {
        match &self.pip_index_url {
            Some(url) if !url.contains("://") || url.contains(char::is_control) => {
                Err(ConfigError::invalid("containers.pip_index_url", "must be a URL such as https://pypi.org/simple"))
            }
            url => Ok(url.clone()),
        }
    }

    pub fn npm_registry_url(&self) -> Result<Option<String>, ConfigError> {
        registry_url("containers.npm_registry_url", self.npm_registry_url.as_deref(), "https://registry.npmjs.org")
    }

    pub fn go_proxy_url(&self) -> Result<Option<String>, ConfigError> {
        registry_url("containers.go_proxy_url", self.go_proxy_url.as_deref(), "https://proxy.golang.org")
    }

    pub fn maven_repository_url(&self) -> Result<Option<String>, ConfigError> {
        registry_url(
            "containers.maven_repository_url",
            self.maven_repository_url.as_deref(),
            "https://repo.maven.apache.org/maven2",
        )
    }

    pub fn cargo_index_url(&self) -> Result<Option<String>, ConfigError> {
        registry_url("containers.cargo_index_url", self.cargo_index_url.as_deref(), "https://index.crates.io")
    }

    pub fn max_code_size(&self, default: ByteSize) -> Result<ByteSize, ConfigError> {
        let size = self.max_code_size.map_or(default, ByteSize::from);
        let is_valid = (1..=32 << 10).contains(&size.as_mib());
        if is_valid {
            Ok(size)
        } else {
            Err(ConfigError::invalid("containers.max_code_size", "must be from 1 MB to 32 GB"))
        }
    }

    pub fn code_cache(&self) -> Result<Option<ByteSize>, ConfigError> {
        match self.code_cache.map(ByteSize::from) {
            Some(size) if size < ByteSize::mib(1) => {
                Err(ConfigError::invalid("containers.code_cache", "must be at least 1 MB"))
            }
            size => Ok(size),
        }
    }

    pub fn checked(self) -> Result<Containers, ConfigError> {
        let prewarm = match self.prewarm {
            None => None,
            Some(written) => Some(written.into_iter().map(RawPrewarm::checked).collect::<Result<Vec<_>, _>>()?),
        };
        let sizes = prewarm.iter().flatten().map(|cells| cells.memory.bytes().saturating_mul(cells.count as u64));
        let prewarmed = ByteSize(sizes.fold(0, u64::saturating_add));
        let default_memory = || Machine::detect().container_memory().max(prewarmed.min(MAX_MEMORY_FOR_PREWARM));
        let memory = self.memory.map_or_else(default_memory, ByteSize::from);
        let denied = self.denied_networks.iter().map(|network| network.trim().parse()).collect::<Result<_, String>>();
        let containers = Containers {
            backend: self.backend.unwrap_or_default(),
            unsafe_no_sandbox: self.unsafe_no_sandbox.unwrap_or(false),
            memory,
            run_buffer: self.run_buffer.unwrap_or(1_000),
            creations: self.creations.unwrap_or_else(|| 2 * cores()),
            pause_grace: self.pause_grace.map_or(Some(Duration::from_secs(10)), |HumanDuration(grace)| {
                Some(grace).filter(|grace| !grace.is_zero())
            }),
            idle_timeout: self.idle_timeout.map_or(whisp_containers::config::NO_IDLE_TIMEOUT, Duration::from),
            runtimes_manifest: self.runtimes_manifest,
            prewarm,
            prewarm_interval: self.prewarm_interval.map_or(Duration::from_secs(600), Duration::from),
            denied_networks: denied.map_err(|reason| ConfigError::invalid("containers.denied_networks", reason))?,
            docker: self.docker.checked()?,
        };
        if containers.creations == 0 {
            return Err(ConfigError::invalid("containers.creations", "must be at least 1"));
        }
        if containers.prewarm_interval.is_zero() {
            return Err(ConfigError::invalid("containers.prewarm_interval", "must be positive"));
        }
        if prewarmed > containers.memory {
            return Err(ConfigError::invalid("containers.prewarm", "total memory exceeds containers.memory"));
        }
        Ok(containers)
    }
}

/// Refuses the settings that the rest of `config` would defeat, and closes the node's listeners to containers.
pub(super) fn complete(config: &mut NodeConfig) -> Result<(), ConfigError> {
    // A development node has no tenants, and must start on any developer's machine.
    config.process.network.may_lack_nftables |= config.dev;
    config.containers.docker.unsafe_no_firewall |= config.dev;
    let (containers, process) = (&config.containers, &mut config.process);
    let access = &mut process.network.access;
    let is_docker = containers.backend == BackendChoice::Docker;
    if is_docker && process.scratch.is_some() {
        return Err(ConfigError::invalid("containers.scratch", "applies only to the process backend"));
    }
    for (key, is_set) in [
        (ALLOWED_NETWORKS, !access.is_empty()),
        ("containers.mtu", process.network.mtu.is_some()),
        ("containers.scratch", process.scratch.is_some()),
    ] {
        if is_set && containers.unsafe_no_sandbox && !is_docker {
            return Err(ConfigError::invalid(key, "needs the sandbox, which --unsafe-no-sandbox disables"));
        }
    }
    let listeners = [
        ("cluster.addr", config.cluster.addr),
        ("metrics.addr", config.metrics.addr),
        ("dashboard.addr", config.dashboard.as_ref().map(|dashboard| dashboard.addr)),
    ];
    for (key, port) in listeners.into_iter().filter_map(|(key, address)| Some((key, address?.port()))) {
        if access.loopback_ports.contains(&port) {
            let reason = format!("127.0.0.1:{port} is the node's {key}, which actions must not reach");
            return Err(ConfigError::invalid(ALLOWED_NETWORKS, reason));
        }
        if port != 0 {
            access.node_ports.push(port);
        } else if access.opens_all_ports() {
            let reason = format!("every entry needs a port, or else {key} needs a fixed one that can be kept closed");
            return Err(ConfigError::invalid(ALLOWED_NETWORKS, reason));
        }
    }
    for (port, user) in [(config.http.api_addr.port(), "the API"), (protocol::app::DEFAULT_PORT, "images and apps")] {
        if access.loopback_ports.contains(&port) {
            let reason =
                format!("containers need their own 127.0.0.1:{port} for {user}; move the server to another port");
            return Err(ConfigError::invalid(ALLOWED_NETWORKS, reason));
        }
    }
    Ok(())
}

impl RawPrewarm {
    fn checked(self) -> Result<Prewarm, ConfigError> {
        let memory = self.memory.map_or(ByteSize::mib(256), ByteSize::from);
        if memory.as_mib() == 0 {
            return Err(ConfigError::invalid("containers.prewarm", "memory must be at least 1 MB"));
        }
        if !self.kind.contains(':') {
            return Err(ConfigError::invalid("containers.prewarm", "kind must look like nodejs:20 or nodejs:default"));
        }
        Ok(Prewarm { kind: self.kind, memory, count: self.count.unwrap_or(1) })
    }
}

#[cfg(test)]
mod tests {
    use whisp_containers::{
        kinds::Kinds,
        manifest::{Manifest, Reactive},
        prewarm::StemCell,
    };

    use super::*;
    use crate::config;

    fn configured(written: &str, manifest: Option<&str>) -> Vec<StemCell> {
        let config = config::tests::parse(written).unwrap().containers;
        let manifest = match manifest {
            None => Manifest::upstream(),
            Some(json) => Manifest { is_own: true, ..Manifest::parse(json).unwrap() },
        };
        let kinds = Kinds::new(&manifest, &["nodejs:20".to_owned(), "python:3.11".to_owned()]);
        StemCell::configured(&config, &manifest, &kinds)
    }

    fn cell(kind: &str, mib: u64, count: usize) -> StemCell {
        StemCell { kind: kind.to_owned(), memory: ByteSize::mib(mib), count, reactive: None }
    }

    #[test]
    fn network_settings_are_checked() {
        let options =
            |text: &str| toml::from_str::<Raw>(text).unwrap().network_options().map_err(|error| error.to_string());
        let given = options("network = ' 192.168.192.0/18'\ndns = ['192.0.2.53 ', '127.0.0.1:5353', '::1']").unwrap();
        assert_eq!(given.subnet.unwrap().to_string(), "192.168.192.0/18");
        assert_eq!(format!("{:?}", given.dns), "[192.0.2.53:53, 127.0.0.1:5353, [::1]:53]");
        assert_eq!(options(""), Ok(NetworkOptions::default()));
        for wrong in ["network = 'bridge'", "network = '10.0.0.0/31'", "dns = ['dns.example']", "dns = ['192.0.2.1:0']"]
        {
            let key = format!("containers.{}", wrong.split(' ').next().unwrap());
            assert!(options(wrong).unwrap_err().contains(&key), "{wrong}");
        }
        assert!(options("dns = ['::1', '::2', '::3', '::4']").unwrap_err().contains("at most 3"));
    }

    #[test]
    fn only_development_mode_implies_the_unsafe_firewall_settings() {
        for (text, expected) in [("", false), ("dev = true", true)] {
            let config = config::tests::parse(text).unwrap();
            let accepted = [config.process.network.may_lack_nftables, config.containers.docker.unsafe_no_firewall];
            assert_eq!(accepted, [expected; 2], "{text}");
        }
    }

    #[test]
    fn allowed_networks_mtu_and_scratch_are_checked() {
        let parse = |text: &str| {
            let raw: config::Raw =
                toml::from_str(&format!("metrics.addr = '127.0.0.1:9464'\n[containers]\n{text}")).unwrap();
            raw.checked().map(|config| config.process).map_err(|error| error.to_string())
        };
        let given =
            parse("allowed_networks = ['10.0.0.0/8', ' 127.0.0.1:5432', '127.0.0.1:5432']\nmtu = 1400").unwrap();
        let NetworkOptions { access, mtu, .. } = given.network;
        assert_eq!((access.destinations.len(), access.loopback_ports, mtu), (1, vec![5432], Some(1400)));
        assert_eq!(access.node_ports, [9464]);
        assert_eq!(parse("scratch = '0MB'").unwrap().scratch, Some(ByteSize(0)));
        let many: Vec<_> = (1..=9).map(|port| format!("127.0.0.1:{port}")).collect();
        for (wrong, reason) in [
            ("allowed_networks = ['db:5432']", "not an IPv4 address"),
            ("allowed_networks = ['localhost:5432']", "as 127.0.0.1 with a port"),
            ("allowed_networks = ['127.0.0.1']", "as 127.0.0.1 with a port"),
            ("allowed_networks = ['127.0.0.1:9464']", "the node's metrics.addr"),
            ("allowed_networks = ['127.0.0.1:3233']", "for the API"),
            ("allowed_networks = ['127.0.0.1:8080']", "for images and apps"),
            ("allowed_networks = ['10.0.0.5']\n[dashboard]\naddr = '127.0.0.1:0'", "dashboard.addr needs a fixed one"),
            (&format!("allowed_networks = {many:?}"), "8 ports"),
            ("mtu = 575", "576 to 9216"),
            ("mtu = 1400\nunsafe_no_sandbox = true", "needs the sandbox"),
            ("scratch = '1MB'", "64MB to 64GB"),
            ("scratch = '1GB'\nbackend = 'docker'", "only to the process backend"),
        ] {
            let (error, key) = (parse(wrong).unwrap_err(), wrong.split(' ').next().unwrap());
            assert!(error.starts_with(&format!("containers.{key}: ")) && error.contains(reason), "{error}");
        }
    }

    #[test]
    fn what_is_prewarmed() {
        let two = r#"{"runtimes":{"nodejs":[{"kind":"nodejs:20","image":{"name":"i"},"stemCells":[
            {"initialCount":2,"memory":"256 MB","reactive":{"minCount":1,"maxCount":4,"ttl":"2 minutes","threshold":1,
             "increment":1}},{"initialCount":1,"memory":"512 MB"}]}],
            "ruby":[{"kind":"ruby:2.5","image":{"name":"i"},"stemCells":[{"initialCount":1,"memory":"256 MB"}]}]}}"#;
        let default = [cell("nodejs:20", 256, 1), cell("python:3.11", 256, 1)];
        assert_eq!(configured("[containers]\nmemory = \"1GB\"", None), default);
        assert_eq!(configured("[containers]\nmemory = \"512MB\"", None), default[..1], "half is for actions");
        let ttl = Duration::from_secs(120);
        let follow = Some(Reactive { min_count: 1, max_count: 4, ttl, threshold: 1, increment: 1 });
        let following = StemCell { reactive: follow, ..cell("nodejs:20", 256, 2) };
        assert_eq!(configured("", Some(two)), [following, cell("nodejs:20", 512, 1)]);
        let written =
            "[[containers.prewarm]]\nkind = \"nodejs:default\"\ncount = 3\n[[containers.prewarm]]\nkind = \"cobol:60\"";
        for manifest in [None, Some(two)] {
            assert_eq!(configured(written, manifest), [cell("nodejs:20", 256, 3)], "what is not here is left out");
        }
        assert_eq!(configured("[containers]\nprewarm = []", Some(two)), []);
    }
}
