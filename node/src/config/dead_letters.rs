//! `[dead_letters]`: the limit of each function's dead letters.

use protocol::retry::DeadLetterSize;
use serde::Deserialize;
use whisp_invoke::config::DEFAULT_DEAD_LETTERS;

use super::{ConfigError, HumanSize};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    max_count: Option<u64>,
    max_size: Option<HumanSize>,
}

impl Raw {
    pub fn checked(&self) -> Result<DeadLetterSize, ConfigError> {
        let count = self.max_count.unwrap_or(DEFAULT_DEAD_LETTERS.count);
        let bytes = self.max_size.map_or(DEFAULT_DEAD_LETTERS.bytes, |size| size.0.bytes());
        match (count, bytes) {
            (0, _) => Err(ConfigError::invalid("dead_letters.max_count", "must be at least 1")),
            (_, 0) => Err(ConfigError::invalid("dead_letters.max_size", "must be more than 0")),
            _ => Ok(DeadLetterSize { count, bytes }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_of_zero_is_refused() {
        let limit = |text| toml::from_str::<Raw>(text).unwrap().checked().map_err(|error| error.to_string());
        assert_eq!(limit(""), Ok(DEFAULT_DEAD_LETTERS));
        assert_eq!(limit("max_count = 2\nmax_size = '1KB'"), Ok(DeadLetterSize { count: 2, bytes: 1024 }));
        assert_eq!(limit("max_count = 0").unwrap_err(), "dead_letters.max_count: must be at least 1");
        assert_eq!(limit("max_size = '0'").unwrap_err(), "dead_letters.max_size: must be more than 0");
    }
}
