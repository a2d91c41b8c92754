//! `[builds]`: the limits of installing and compiling actions when they are deployed.

use std::time::Duration;

use protocol::ByteSize;
use serde::Deserialize;
use whisp_containers::backend::process::builds::BuildOptions;

use super::{ConfigError, HumanDuration, HumanSize};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    concurrency: Option<usize>,
    memory: Option<HumanSize>,
    timeout: Option<HumanDuration>,
    max_output: Option<HumanSize>,
    cache: Option<HumanSize>,
}

impl Raw {
    pub fn checked(self) -> Result<BuildOptions, ConfigError> {
        let mut options = BuildOptions::default();
        options.concurrency = self.concurrency.unwrap_or(options.concurrency);
        options.memory = self.memory.map_or(options.memory, ByteSize::from);
        options.timeout = self.timeout.map_or(options.timeout, Duration::from);
        options.max_output = self.max_output.map_or(options.max_output, ByteSize::from);
        options.cache = self.cache.map_or(options.cache, ByteSize::from);
        let ranges = [
            ("builds.cache", options.cache >= ByteSize::mib(1), "must be at least 1 MB"),
            ("builds.concurrency", (1..=64).contains(&options.concurrency), "must be from 1 to 64"),
            ("builds.memory", options.memory >= ByteSize::mib(256), "must be at least 256 MB"),
            // Clients wait for two such periods.
            ("builds.timeout", (1..=3600).contains(&options.timeout.as_secs()), "must be from 1 s to 1 h"),
            // A blob is held in memory, and must reach the voters within a minute.
            ("builds.max_output", (1..=512).contains(&options.max_output.as_mib()), "must be from 1 MB to 512 MB"),
        ];
        match ranges.into_iter().find(|(_, is_valid, _)| !is_valid) {
            Some((key, _, reason)) => Err(ConfigError::invalid(key, reason)),
            None => Ok(options),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::parse;

    #[test]
    fn limits_and_the_registry_are_checked() {
        for wrong in [
            "builds.concurrency = 0",
            "builds.memory = '100MB'",
            "builds.timeout = '2h'",
            "builds.max_output = '1GB'",
            "builds.cache = '0MB'",
            "containers.go_proxy_url = 'direct'",
            "containers.maven_repository_url = 'http://a b'",
            "containers.cargo_index_url = 'https://'",
            "containers.npm_registry_url = 'registry.example'",
        ] {
            let error = parse(wrong).err().unwrap().to_string();
            assert!(error.contains(wrong.split(' ').next().unwrap()), "{error}");
        }
        assert_eq!(parse("builds.max_output = '512MB'").unwrap().process.builds.max_output.as_mib(), 512);
    }
}
