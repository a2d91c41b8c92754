//! `[maps]`: how much a namespace's maps may store, and for how long.

use std::time::Duration;

use protocol::ByteSize;
use serde::Deserialize;
use whisp_invoke::maps::MapSettings;

use super::{ConfigError, HumanDuration, HumanSize};

const DAY: Duration = Duration::from_secs(86_400);

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    max_size: Option<HumanSize>,
    retention: Option<HumanDuration>,
}

impl Raw {
    pub fn checked(&self) -> Result<MapSettings, ConfigError> {
        let retention = self.retention.map_or(7 * DAY, Duration::from);
        if !(Duration::from_secs(1)..=365 * DAY).contains(&retention) {
            return Err(ConfigError::invalid("maps.retention", "must be between 1s and 365d"));
        }
        Ok(MapSettings { max_size: self.max_size.map_or(ByteSize::mib(1024), ByteSize::from), retention })
    }
}
