//! `[apps]`: limits of requests to apps.

use std::time::Duration;

use protocol::ByteSize;
use serde::Deserialize;
use whisp_apps::serving::AppLimits;

use super::{ConfigError, HumanDuration, HumanSize, machine::Machine};

const MAX_DURATION: Duration = Duration::from_secs(24 * 3600);
/// It does not follow the machine, so that every node can serve the same sites.
const DEFAULT_STATIC_INDEX: ByteSize = ByteSize::mib(128);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Apps {
    /// The largest request body.
    pub max_body: ByteSize,
    /// Whether the responses of servers may be compressed.
    pub compress: bool,
    pub limits: AppLimits,
    /// The memory and disk space for unpacked static files.
    pub static_memory: ByteSize,
    pub static_disk: ByteSize,
    /// The largest index of one site.
    pub static_index: ByteSize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    max_body: Option<HumanSize>,
    compress: Option<bool>,
    max_streams: Option<usize>,
    idle_timeout: Option<HumanDuration>,
    drain_grace: Option<HumanDuration>,
    static_memory: Option<HumanSize>,
    static_disk: Option<HumanSize>,
}

impl Raw {
    pub fn checked(&self) -> Result<Apps, ConfigError> {
        let limits = AppLimits {
            max_streams: self.max_streams.unwrap_or(20_000),
            idle_timeout: self.idle_timeout.map_or(Duration::from_secs(300), Duration::from),
            drain_grace: self.drain_grace.map_or(Duration::from_secs(10), Duration::from),
        };
        if !(Duration::from_secs(1)..=MAX_DURATION).contains(&limits.idle_timeout) {
            return Err(ConfigError::invalid("apps.idle_timeout", "must be 1s to 24h"));
        }
        if limits.drain_grace > MAX_DURATION {
            return Err(ConfigError::invalid("apps.drain_grace", "must be at most 24h"));
        }
        let static_memory = self.static_memory.map_or_else(|| Machine::detect().static_memory(), ByteSize::from);
        let static_disk = self.static_disk.map_or(ByteSize::mib(2048), ByteSize::from);
        for (key, size) in [("apps.static_memory", static_memory), ("apps.static_disk", static_disk)] {
            if size < ByteSize::mib(1) {
                return Err(ConfigError::invalid(key, "must be at least 1MB"));
            }
        }
        Ok(Apps {
            static_memory,
            static_disk,
            static_index: self.static_memory.map_or(DEFAULT_STATIC_INDEX, |_| ByteSize(static_memory.bytes() / 2)),
            compress: self.compress.unwrap_or(true),
            max_body: self.max_body.map_or(ByteSize::mib(1024), ByteSize::from),
            limits,
        })
    }
}
