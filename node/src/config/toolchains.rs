//! `[toolchains]`: where compilers and interpreters are downloaded from, and how many are kept.

use std::time::Duration;

use protocol::ByteSize;
use serde::Deserialize;
use url::Url;
use whisp_containers::backend::toolchains::ToolchainOptions;

use super::{ConfigError, HumanDuration, HumanSize};

const CONDA_FORGE: &str = "https://conda.anaconda.org/conda-forge";

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raw {
    pub download: Option<bool>,
    pub channel: Option<String>,
    max_size: Option<HumanSize>,
    keep_unused: Option<HumanDuration>,
    timeout: Option<HumanDuration>,
}

impl Raw {
    pub(super) fn checked(self) -> Result<ToolchainOptions, ConfigError> {
        let is_directory = |url: &Url| url.query().is_none() && url.fragment().is_none();
        let channel = Url::parse(self.channel.as_deref().unwrap_or(CONDA_FORGE)).ok();
        let Some(channel) = channel.filter(|url| ["http", "https"].contains(&url.scheme()) && is_directory(url)) else {
            let reason = format!("must be an http or https URL without a query, such as {CONDA_FORGE}");
            return Err(ConfigError::invalid("toolchains.channel", reason));
        };
        let defaults = ToolchainOptions::default();
        let options = ToolchainOptions {
            dir: None,
            channel: self.download.unwrap_or(true).then(|| channel.into()),
            max_size: self.max_size.map_or(defaults.max_size, ByteSize::from),
            keep_unused: self.keep_unused.map_or(defaults.keep_unused, Duration::from),
            timeout: self.timeout.map_or(defaults.timeout, Duration::from),
        };
        if options.max_size < ByteSize::mib(1) {
            let reason = "must be at least 1 MB; to turn downloads off, set toolchains.download = false";
            return Err(ConfigError::invalid("toolchains.max_size", reason));
        }
        if !(1..=3600).contains(&options.timeout.as_secs()) {
            return Err(ConfigError::invalid("toolchains.timeout", "must be from 1 s to 1 h"));
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::parse;

    #[test]
    fn downloads_are_on_by_default_and_mistakes_are_named() {
        let channel = |text| parse(text).unwrap().process.toolchains.channel;
        assert_eq!(channel("").as_deref(), Some(super::CONDA_FORGE));
        assert_eq!(channel("toolchains.download = 'off'"), None);
        for wrong in [
            "toolchains.channel = 'conda-forge'",
            "toolchains.channel = 'file:///srv/channel'",
            "toolchains.channel = 'https://mirror.test/?token=1'",
            "toolchains.max_size = '0MB'",
            "toolchains.timeout = '0s'",
        ] {
            let error = parse(wrong).unwrap_err();
            assert!(error.starts_with(wrong.split(' ').next().unwrap()), "{error}");
        }
    }
}
