//! `[containers.docker]`: how a Docker engine runs containers.

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;
use whisp_containers::config::{Docker, SharedImages};

use super::ConfigError;

/// Default path of the Docker socket.
const SOCKET: &str = "/var/run/docker.sock";

const SHARED_IMAGES: &str = "containers.docker.shared_private_images";

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    socket: Option<String>,
    network: Option<String>,
    unsafe_no_firewall: bool,
    dns: Vec<String>,
    dns_search: Vec<String>,
    dns_options: Vec<String>,
    cpus: Option<f64>,
    runtimes_registry: String,
    user_images_registry: String,
    local_images_prefix: Option<String>,
    credentials: Option<PathBuf>,
    shared_private_images: Option<Vec<String>>,
    extra_args: BTreeMap<String, OneOrMore>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum OneOrMore {
    One(String),
    More(Vec<String>),
}

impl Raw {
    pub fn checked(self) -> Result<Docker, ConfigError> {
        if self.cpus.is_some_and(|cpus| !(0.01..=1e6).contains(&cpus)) {
            return Err(ConfigError::invalid("containers.docker.cpus", "must be at least 0.01"));
        }
        // A silent default would stop the functions that run private images at their next cold start.
        if self.credentials.is_some() && self.shared_private_images.is_none() {
            let reason = "is required with containers.docker.credentials: list what every namespace may run and read with \
                          them, such as [\"registry.example.com/team\"], or [] for nothing, or [\"*\"] for everything";
            return Err(ConfigError::invalid(SHARED_IMAGES, reason));
        }
        let shared = SharedImages::new(self.shared_private_images.unwrap_or_default());
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        Ok(Docker {
            socket: given(self.socket).unwrap_or_else(|| SOCKET.to_owned()),
            network: given(self.network),
            unsafe_no_firewall: self.unsafe_no_firewall,
            dns: self.dns.iter().map(|server| server.trim().to_owned()).collect(),
            dns_search: self.dns_search,
            dns_options: self.dns_options,
            cpus: self.cpus,
            runtimes_registry: self.runtimes_registry,
            user_images_registry: self.user_images_registry,
            local_images_prefix: given(self.local_images_prefix).map(|prefix| prefix.trim_end_matches('/').to_owned()),
            credentials: self.credentials,
            shared_private_images: shared.map_err(|reason| ConfigError::invalid(SHARED_IMAGES, reason))?,
            extra_args: self.extra_args.into_iter().map(|(flag, values)| (flag, values.into_list())).collect(),
        })
    }
}

impl OneOrMore {
    fn into_list(self) -> Vec<String> {
        match self {
            Self::One(value) => vec![value],
            Self::More(values) => values,
        }
    }
}
