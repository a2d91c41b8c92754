//! `[feeds]`: the limits of a namespace's feeds.

use protocol::ByteSize;
use serde::Deserialize;
use whisp_feeds::Limits;

use super::{ConfigError, HumanSize};

const MAX_FEEDS: usize = 1_000_000;
const MAX_STREAMS: usize = 1000;
const MIN_CONNECTOR_MEMORY: ByteSize = ByteSize::mib(64);

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    max_per_namespace: Option<usize>,
    max_streams_per_namespace: Option<usize>,
    connector_memory: Option<HumanSize>,
}

impl Raw {
    pub fn checked(&self) -> Result<Limits, ConfigError> {
        let default = Limits::default();
        let limits = Limits {
            max_per_namespace: self.max_per_namespace.unwrap_or(default.max_per_namespace),
            max_streams_per_namespace: self.max_streams_per_namespace.unwrap_or(default.max_streams_per_namespace),
            connector_memory: self.connector_memory.map_or(default.connector_memory, ByteSize::from),
        };
        if limits.max_per_namespace > MAX_FEEDS {
            return Err(ConfigError::invalid("feeds.max_per_namespace", format!("must be 0 to {MAX_FEEDS}")));
        }
        if limits.max_streams_per_namespace > MAX_STREAMS {
            return Err(ConfigError::invalid("feeds.max_streams_per_namespace", format!("must be 0 to {MAX_STREAMS}")));
        }
        if limits.connector_memory < MIN_CONNECTOR_MEMORY {
            let reason = format!("must be at least {} MB", MIN_CONNECTOR_MEMORY.as_mib());
            return Err(ConfigError::invalid("feeds.connector_memory", reason));
        }
        Ok(limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_outside_their_range_are_refused() {
        let limits = |text| toml::from_str::<Raw>(text).unwrap().checked().map_err(|error| error.to_string());
        assert_eq!(limits(""), Ok(Limits::default()));
        assert_eq!(limits("max_per_namespace = 0").unwrap().max_per_namespace, 0);
        for (text, error) in [
            ("max_per_namespace = 1000001", "feeds.max_per_namespace: must be 0 to 1000000"),
            ("max_streams_per_namespace = 1001", "feeds.max_streams_per_namespace: must be 0 to 1000"),
            ("connector_memory = '63MB'", "feeds.connector_memory: must be at least 64 MB"),
        ] {
            assert_eq!(limits(text).unwrap_err(), error);
        }
    }
}
