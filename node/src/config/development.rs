//! `[development]`: what `whisp dev` turns on. Every key weakens isolation, so each needs development mode.

use serde::Deserialize;
use whisp_containers::backend::process::ProcessOptions;

use super::ConfigError;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    host_network: bool,
    inspect: bool,
}

impl Raw {
    pub fn apply(&self, dev: bool, process: &mut ProcessOptions) -> Result<(), ConfigError> {
        for (key, is_set) in [("development.inspect", self.inspect), ("development.host_network", self.host_network)] {
            if is_set && !dev {
                return Err(ConfigError::invalid(key, "is allowed only in development mode (--dev)"));
            }
        }
        if self.inspect && !self.host_network {
            let reason = "needs development.host_network, or no debugger could reach an action";
            return Err(ConfigError::invalid("development.inspect", reason));
        }
        process.network.host_network = self.host_network;
        process.network.is_optional = dev;
        process.inspect = self.inspect;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ProcessOptions, String> {
        let raw: crate::config::Raw = toml::from_str(text).unwrap();
        raw.checked().map(|config| config.process).map_err(|error| error.to_string())
    }

    #[test]
    fn development_mode_alone_keeps_actions_isolated() {
        let process = parse("dev = true").unwrap();
        assert!(!process.inspect && !process.network.host_network);
        let process = parse("dev = true\ndevelopment = { host_network = true, inspect = true }").unwrap();
        assert!(process.inspect && process.network.host_network);
    }

    #[test]
    fn the_keys_need_development_mode() {
        for (text, start) in [
            ("development = { host_network = true }", "development.host_network: is allowed only in development"),
            ("development = { host_network = true, inspect = true }", "development.inspect: is allowed only in"),
            ("dev = true\ndevelopment = { inspect = true }", "development.inspect: needs development.host_network"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with(start), "{text}: {error}");
        }
    }
}
