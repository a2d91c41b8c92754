//! `[activations]`: accepted work and records.

use std::time::Duration;

use serde::Deserialize;
use whisp_invoke::config::{Activations, DEFAULT_MAX_CALL_DEPTH, StoreLevel};

use super::{ConfigError, HumanDuration};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    retention: Option<HumanDuration>,
    backlog: Option<u32>,
    store_blocking_result_level: StoreLevel,
    store_non_blocking_result_level: StoreLevel,
    log_unstored: bool,
    max_call_depth: Option<u32>,
}

const DAY: Duration = Duration::from_secs(86_400);
pub(super) const DEFAULT_RETENTION: Duration = DAY.saturating_mul(7);

impl Raw {
    pub fn max_call_depth(&self) -> Result<u32, ConfigError> {
        match self.max_call_depth.unwrap_or(DEFAULT_MAX_CALL_DEPTH) {
            depth @ 1..=10_000 => Ok(depth),
            _ => Err(ConfigError::invalid("activations.max_call_depth", "must be from 1 to 10000")),
        }
    }

    pub fn checked(self) -> Result<Activations, ConfigError> {
        let retention = self.retention.map_or(DEFAULT_RETENTION, Duration::from);
        if retention < DAY {
            return Err(ConfigError::invalid("activations.retention", "must be at least 1d"));
        }
        let backlog = self.backlog.unwrap_or(10_000);
        if backlog == 0 {
            return Err(ConfigError::invalid("activations.backlog", "must be at least 1"));
        }
        Ok(Activations {
            retention,
            backlog,
            store_blocking_result_level: self.store_blocking_result_level,
            store_non_blocking_result_level: self.store_non_blocking_result_level,
            log_unstored: self.log_unstored,
        })
    }
}
