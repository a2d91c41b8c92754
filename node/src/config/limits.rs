//! `[limits]`: system limits, which no namespace can exceed. The defaults are those of [`SystemLimits`], except
//! that actions may opt in to concurrency, and that a new cluster raises two [maximums](super::maximums).

use std::time::Duration;

use protocol::{
    ByteSize,
    limits::{Bounds, SystemLimits},
};
use serde::Deserialize;

use super::{ConfigError, HumanDuration, HumanSize, maximums::ImpliedMaximums};

/// The unvalidated section. Keys follow [`SystemLimits`]; durations and sizes carry a unit.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    allowed_kinds: Vec<String>,
    timeout: RawBounds<HumanDuration>,
    memory: RawBounds<HumanSize>,
    logs: RawBounds<HumanSize>,
    concurrency: RawBounds<u32>,
    code_size: Option<HumanSize>,
    parameter_size: Option<HumanSize>,
    payload_size: Option<HumanSize>,
    truncation_size: Option<HumanSize>,
    invocations_per_minute: Option<u32>,
    fires_per_minute: Option<u32>,
    concurrent_invocations: Option<u32>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawBounds<T> {
    min: Option<T>,
    standard: Option<T>,
    max: Option<T>,
}

impl<T> Default for RawBounds<T> {
    fn default() -> Self {
        Self { min: None, standard: None, max: None }
    }
}

/// No body is larger than this, whatever is configured: the API reads bodies into memory.
const LARGEST: ByteSize = ByteSize::mib(48);
/// In base64, a payload must still fit in a peer message.
const LARGEST_PAYLOAD: ByteSize = ByteSize::mib(32);
/// Stored parameters and truncated results must fit in a Raft log entry.
const LARGEST_VALUE: ByteSize = ByteSize::mib(1);
/// Each activation needs a connection, and a container is limited to about 1,000 open files.
const MAX_CONCURRENCY: u32 = 500;

impl Raw {
    pub fn checked(self) -> Result<(SystemLimits, ImpliedMaximums), ConfigError> {
        let default = SystemLimits::default();
        let concurrency = Bounds { max: MAX_CONCURRENCY, ..default.concurrency };
        let size = |key, written: Option<HumanSize>, default: ByteSize, largest: ByteSize| {
            let size = written.map_or(default, ByteSize::from);
            if size > largest {
                return Err(ConfigError::invalid(key, format!("must be at most {} MB", largest.as_mib())));
            }
            Ok(size)
        };
        let lacks_max_timeout = self.timeout.max.is_none();
        let lacks_max_memory = self.memory.max.is_none();
        let limits = SystemLimits {
            allowed_kinds: self.allowed_kinds,
            timeout_ms: self.timeout.checked("limits.timeout", default.timeout_ms, whole_ms)?,
            memory_mb: self.memory.checked("limits.memory", default.memory_mb, whole_mb)?,
            logs_mb: self.logs.checked("limits.logs", default.logs_mb, whole_mb)?,
            concurrency: self.concurrency.checked("limits.concurrency", concurrency, valid_concurrency)?,
            exec: size("limits.code_size", self.code_size, default.exec, LARGEST)?,
            parameters: size("limits.parameter_size", self.parameter_size, default.parameters, LARGEST_VALUE)?,
            payload: size("limits.payload_size", self.payload_size, default.payload, LARGEST_PAYLOAD)?,
            truncation: size("limits.truncation_size", self.truncation_size, default.truncation, LARGEST_VALUE)?,
            invocations_per_minute: self.invocations_per_minute.unwrap_or(default.invocations_per_minute),
            fires_per_minute: self.fires_per_minute.unwrap_or(default.fires_per_minute),
            concurrent_invocations: self.concurrent_invocations.unwrap_or(default.concurrent_invocations),
            ..default
        };
        let implied = ImpliedMaximums {
            timeout_ms: lacks_max_timeout.then_some(limits.timeout_ms.max),
            memory_mb: lacks_max_memory.then_some(limits.memory_mb.max),
        };
        Ok((limits, implied))
    }
}

impl<T> RawBounds<T> {
    fn checked(
        self,
        key: &'static str,
        default: Bounds,
        number: impl Fn(T) -> Option<u32>,
    ) -> Result<Bounds, ConfigError> {
        let read = |written: Option<T>, default| match written {
            None => Ok(default),
            Some(value) => number(value).ok_or_else(|| {
                ConfigError::invalid(key, "must be whole milliseconds or megabytes (concurrency: 1 to 500)")
            }),
        };
        let min = read(self.min, default.min)?;
        let standard = read(self.standard, default.standard)?;
        let bounds = Bounds { min, standard, max: read(self.max, default.max.max(standard))? };
        if bounds.min > bounds.standard || bounds.standard > bounds.max {
            return Err(ConfigError::invalid(key, "min <= standard <= max must hold"));
        }
        Ok(bounds)
    }
}

fn valid_concurrency(activations: u32) -> Option<u32> {
    Some(activations).filter(|activations| (1..=MAX_CONCURRENCY).contains(activations))
}

fn whole_ms(HumanDuration(duration): HumanDuration) -> Option<u32> {
    u32::try_from(Duration::as_millis(&duration)).ok()
}

fn whole_mb(HumanSize(size): HumanSize) -> Option<u32> {
    u32::try_from(size.as_mib()).ok().filter(|_| size == ByteSize::mib(size.as_mib()))
}
