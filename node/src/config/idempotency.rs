//! `[idempotency]`: how long idempotency keys last, and how many a namespace may have.

use std::time::Duration;

use serde::Deserialize;

use super::{ConfigError, HumanDuration};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyLimits {
    pub ttl: Duration,
    /// Unexpired keys per namespace.
    pub max_keys: u32,
}

impl Default for KeyLimits {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(86_400), max_keys: 1_000_000 }
    }
}

#[derive(Debug, Default, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    ttl: Option<HumanDuration>,
    max_keys: Option<u32>,
}

impl Raw {
    /// A key must not outlive the record that answers its repeated requests, which is kept for `retention`.
    pub fn checked(self, retention: Duration) -> Result<KeyLimits, ConfigError> {
        let default = KeyLimits::default();
        let (ttl, max_keys) = (self.ttl.map_or(default.ttl, Duration::from), self.max_keys.unwrap_or(default.max_keys));
        if !(Duration::from_secs(1)..=retention).contains(&ttl) {
            return Err(ConfigError::invalid("idempotency.ttl", "must be between 1s and activations.retention"));
        }
        if max_keys == 0 {
            return Err(ConfigError::invalid("idempotency.max_keys", "must be at least 1"));
        }
        Ok(KeyLimits { ttl, max_keys })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_do_not_outlive_records() {
        let day = Duration::from_secs(86_400);
        let limits = |text| toml::from_str::<Raw>(text).unwrap().checked(day).map_err(|error| error.to_string());
        assert_eq!(limits(""), Ok(KeyLimits::default()));
        for wrong in ["ttl = '25h'", "ttl = '999ms'"] {
            assert_eq!(limits(wrong).unwrap_err(), "idempotency.ttl: must be between 1s and activations.retention");
        }
        assert_eq!(limits("max_keys = 0").unwrap_err(), "idempotency.max_keys: must be at least 1");
    }
}
