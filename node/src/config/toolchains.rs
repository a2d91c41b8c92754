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
    allowed_programs: Option<Vec<String>>,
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
            allowed_programs: self.allowed_programs.unwrap_or(defaults.allowed_programs),
        };
        if let Some(wrong) = options.allowed_programs.iter().find(|pattern| !is_package_pattern(pattern)) {
            let reason = format!("{wrong:?} must be a package's name in lower case, which may end with `*`");
            return Err(ConfigError::invalid("toolchains.allowed_programs", reason));
        }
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

fn is_package_pattern(pattern: &str) -> bool {
    let name = pattern.strip_suffix('*').unwrap_or(pattern);
    !pattern.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.' | b'-'))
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
            "toolchains.allowed_programs = ['ffmpeg=7']",
        ] {
            let error = parse(wrong).unwrap_err();
            assert!(error.starts_with(wrong.split(' ').next().unwrap()), "{error}");
        }
    }
}
