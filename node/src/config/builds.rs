//! `[builds]`: the limits of installing and compiling actions when they are deployed.

use std::{path::Path, time::Duration};

use protocol::ByteSize;
use serde::Deserialize;
use whisp_containers::backend::process::builds::BuildOptions;

use super::{ConfigError, HumanDuration, HumanSize, defaults, machine::Machine};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    concurrency: Option<usize>,
    memory: Option<HumanSize>,
    scratch: Option<HumanSize>,
    timeout: Option<HumanDuration>,
    max_output: Option<HumanSize>,
    cache: Option<HumanSize>,
}

impl Raw {
    pub fn checked(self, data_dir: &Path, container_scratch: Option<ByteSize>) -> Result<BuildOptions, ConfigError> {
        let wants_disk = self.scratch.map(ByteSize::from).is_some_and(|size| size != ByteSize(0));
        if wants_disk && container_scratch == Some(ByteSize(0)) {
            return Err(ConfigError::invalid(
                "builds.scratch",
                "needs scratch disks, which containers.scratch turns off",
            ));
        }
        let mut options = BuildOptions::default();
        options.concurrency = self.concurrency.unwrap_or(options.concurrency);
        options.memory = self.memory.map_or_else(|| Machine::detect().build_memory(), ByteSize::from);
        let disk = defaults::disk_size(data_dir);
        options.scratch = self.scratch.map_or(defaults::build_scratch(options.memory, disk), ByteSize::from);
        options.timeout = self.timeout.map_or(options.timeout, Duration::from);
        options.max_output = self.max_output.map_or(options.max_output, ByteSize::from);
        options.cache = self.cache.map_or(defaults::build_cache(disk), ByteSize::from);
        let is_scratch_valid = options.scratch == ByteSize(0) || (256..=65_536).contains(&options.scratch.as_mib());
        let ranges = [
            ("builds.cache", options.cache >= ByteSize::mib(1), "must be at least 1 MB"),
            ("builds.concurrency", (1..=64).contains(&options.concurrency), "must be from 1 to 64"),
            ("builds.memory", options.memory >= ByteSize::mib(256), "must be at least 256 MB"),
            ("builds.scratch", is_scratch_valid, "must be from 256 MB to 64 GB, or 0MB"),
            // Clients wait for two such periods.
            ("builds.timeout", (1..=3600).contains(&options.timeout.as_secs()), "must be from 1 s to 1 h"),
            ("builds.max_output", (1..=32 << 10).contains(&options.max_output.as_mib()), "must be from 1 MB to 32 GB"),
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
            "builds.scratch = '1KB'",
            "builds.scratch = '1GB'\ncontainers.scratch = '0MB'",
            "builds.timeout = '2h'",
            "builds.max_output = '33GB'",
            "containers.max_code_size = '0MB'",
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
