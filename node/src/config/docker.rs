//! `[containers.docker]`: how a Docker engine runs containers.

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;
use whisp_containers::config::Docker;

use super::ConfigError;

/// Default path of the Docker socket.
const SOCKET: &str = "/var/run/docker.sock";

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    socket: Option<String>,
    network: Option<String>,
    dns: Vec<String>,
    dns_search: Vec<String>,
    dns_options: Vec<String>,
    cpus: Option<f64>,
    runtimes_registry: String,
    user_images_registry: String,
    local_images_prefix: Option<String>,
    credentials: Option<PathBuf>,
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
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        Ok(Docker {
            socket: given(self.socket).unwrap_or_else(|| SOCKET.to_owned()),
            network: given(self.network),
            dns: self.dns.iter().map(|server| server.trim().to_owned()).collect(),
            dns_search: self.dns_search,
            dns_options: self.dns_options,
            cpus: self.cpus,
            runtimes_registry: self.runtimes_registry,
            user_images_registry: self.user_images_registry,
            local_images_prefix: given(self.local_images_prefix).map(|prefix| prefix.trim_end_matches('/').to_owned()),
            credentials: self.credentials,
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
