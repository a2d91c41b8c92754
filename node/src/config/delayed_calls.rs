//! `[delayed_calls]`: the limit of each namespace's delayed calls.

use protocol::delay::DelayedSize;
use serde::Deserialize;

use super::{ConfigError, HumanSize};

const DEFAULT: DelayedSize = DelayedSize { count: 100_000, bytes: 256 << 20 };

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    max_count: Option<u64>,
    max_size: Option<HumanSize>,
}

impl Raw {
    pub fn checked(&self) -> Result<DelayedSize, ConfigError> {
        let count = self.max_count.unwrap_or(DEFAULT.count);
        // A list by name reads all calls of its namespace.
        if count > 1_000_000 {
            return Err(ConfigError::invalid("delayed_calls.max_count", "must be at most 1000000"));
        }
        Ok(DelayedSize { count, bytes: self.max_size.map_or(DEFAULT.bytes, |size| size.0.bytes()) })
    }
}
