//! The settings that this crate reads. The node parses and checks them.

use std::time::Duration;

use protocol::{ActivationStatus, ByteSize, retry::DeadLetterSize};
use serde::Deserialize;
use url::Url;

/// The default limit of each namespace's dead letters.
pub const DEFAULT_DEAD_LETTERS: DeadLetterSize = DeadLetterSize { count: 1000, bytes: ByteSize::mib(64).bytes() };

/// How many activations may wait for a blocking call by default, each for the next.
pub const DEFAULT_MAX_CALL_DEPTH: u32 = 128;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Activations {
    /// How long records are kept; whole UTC days are dropped. At least one day. Default 7 days.
    pub retention: Duration,
    /// Accepted and unfinished activations that a namespace may have; more are refused with 429. Default 10,000.
    pub backlog: u32,
    /// Which activations whose callers wait for the result are recorded. Default: all.
    pub store_blocking_result_level: StoreLevel,
    /// Which accepted activations (202) are recorded. Default: all.
    pub store_non_blocking_result_level: StoreLevel,
    /// Log activations that are not recorded. Default off.
    pub log_unstored: bool,
}

/// Which outcomes are recorded. A request with `X-OW-EXTRA-LOGGING: on` is always recorded.
///
/// Source: apache/openwhisk `application.conf`, `whisk.activation`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum StoreLevel {
    #[default]
    StoreAlways,
    StoreFailures,
    StoreFailuresNotApplicationErrors,
}

impl StoreLevel {
    pub fn stores(self, status: ActivationStatus) -> bool {
        match self {
            Self::StoreAlways => true,
            Self::StoreFailures => status != ActivationStatus::Success,
            Self::StoreFailuresNotApplicationErrors => {
                !matches!(status, ActivationStatus::Success | ActivationStatus::ApplicationError)
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Tracing {
    /// The complete URL that spans are posted to.
    pub endpoint: Url,
    /// The fraction of new traces that is recorded.
    pub sample_ratio: f64,
    /// Whether a caller's `traceparent` decides if its trace is recorded.
    pub follow_caller: bool,
}

/// Settings of invocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvokeConfig {
    /// Unfinished accepted activations a namespace may have.
    pub backlog_limit: u32,
    /// Which records of blocking and of accepted activations are stored.
    pub store_blocking: StoreLevel,
    pub store_accepted: StoreLevel,
    /// Log activations whose records are not stored.
    pub log_unstored: bool,
}

impl InvokeConfig {
    pub fn new(config: &Activations) -> Self {
        Self {
            backlog_limit: config.backlog,
            store_blocking: config.store_blocking_result_level,
            store_accepted: config.store_non_blocking_result_level,
            log_unstored: config.log_unstored,
        }
    }
}
