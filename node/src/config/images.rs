//! `[images]`: OCI images on the process backend. Registries and credentials are those of `[containers.docker]`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use protocol::ByteSize;
use serde::Deserialize;
use whisp_containers::backend::process::images::ImageSettings;

use super::{ConfigError, HumanDuration, HumanSize};

const END_OF_CERTIFICATE: &str = "-----END CERTIFICATE-----";

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    enabled: bool,
    kinds: Option<Vec<String>>,
    cache: Option<HumanSize>,
    max_size: Option<HumanSize>,
    pull_timeout: Option<HumanDuration>,
    insecure_registries: Vec<String>,
    ca_file: Option<PathBuf>,
}

impl Raw {
    /// `None` unless images are enabled.
    pub fn checked(&self) -> Result<Option<ImageSettings>, ConfigError> {
        Ok(self.enabled.then_some(self.settings()?))
    }

    pub fn settings(&self) -> Result<ImageSettings, ConfigError> {
        let mut settings = ImageSettings::default();
        settings.kinds.clone_from(&self.kinds);
        settings.cache = self.cache.map_or(settings.cache, ByteSize::from);
        settings.max_size = self.max_size.map_or(settings.max_size.min(settings.cache), ByteSize::from);
        settings.pull_timeout = self.pull_timeout.map_or(settings.pull_timeout, Duration::from);
        if settings.cache < ByteSize::mib(1) {
            return Err(ConfigError::invalid("images.cache", "must be at least 1 MB"));
        }
        if !(ByteSize::mib(1)..=settings.cache).contains(&settings.max_size) {
            return Err(ConfigError::invalid("images.max_size", "must be at least 1 MB, and at most images.cache"));
        }
        if !(Duration::from_secs(1)..=Duration::from_secs(24 * 3600)).contains(&settings.pull_timeout) {
            return Err(ConfigError::invalid("images.pull_timeout", "must be 1 s to 24 h"));
        }
        for registry in self.insecure_registries.iter().map(|registry| registry.trim()) {
            let invalid = |cause| ConfigError::invalid("images.insecure_registries", format!("`{registry}`: {cause}"));
            whisp_images::check_registry(registry).map_err(invalid)?;
            settings.insecure_registries.push(registry.to_owned());
        }
        if let Some(path) = self.ca_file.as_deref().filter(|_| self.enabled) {
            let invalid = |cause| ConfigError::invalid("images.ca_file", format!("{}: {cause}", path.display()));
            settings.authorities = certificates(path).map_err(invalid)?;
        }
        Ok(settings)
    }
}

/// The certificates in a PEM file, without anything else that it holds, such as a key.
fn certificates(path: &Path) -> Result<Vec<String>, String> {
    let text = whisp_base::text::scan(&std::fs::read(path).map_err(|error| error.to_string())?);
    let blocks = text.split_inclusive(END_OF_CERTIFICATE).filter(|block| block.ends_with(END_OF_CERTIFICATE));
    let found: Vec<String> = blocks
        .filter_map(|block| Some(format!("{}\n", &block[block.rfind("-----BEGIN CERTIFICATE-----")?..])))
        .collect();
    if found.is_empty() { Err("it holds no PEM certificate".to_owned()) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Option<ImageSettings>, String> {
        toml::from_str::<Raw>(text).unwrap().checked().map_err(|error| error.to_string())
    }

    #[test]
    fn images_are_off_unless_enabled() {
        assert!(parse("").unwrap().is_none() && parse("kinds = ['java']").unwrap().is_none());
        assert_eq!(parse("enabled = true\ncache = '1GB'").unwrap().unwrap().max_size, ByteSize::mib(1024));
    }

    #[test]
    fn mistakes_name_their_key() {
        for line in [
            "cache = '0MB'",
            "max_size = '21GB'",
            "pull_timeout = '0s'",
            "insecure_registries = ['http://registry.test']",
            "ca_file = '/nonexistent.pem'",
            "ca_file = '/dev/null'",
        ] {
            let error = parse(&format!("enabled = true\n{line}")).unwrap_err();
            assert!(error.starts_with(&format!("images.{}: ", line.split(' ').next().unwrap())), "{error}");
        }
    }
}
