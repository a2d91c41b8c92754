//! The periods in which calls are counted. Each call counts once at every resolution.

use serde::{Deserialize, Serialize};

use crate::usage::DAY_MS;

pub const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// The low bits of a [`Period`] count from the epoch, which suffices for 2,000 years.
const NUMBER_BITS: u32 = 30;
const MAX_NUMBER: u32 = (1 << NUMBER_BITS) - 1;

/// A length of periods, and how long they are kept. Replicas must agree on both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resolution {
    index: u32,
    pub length_ms: u64,
    retention_ms: u64,
}

impl Resolution {
    pub const MINUTE: Self = Self { index: 0, length_ms: MINUTE_MS, retention_ms: 9 * HOUR_MS };
    pub const COARSEST: Self = Self { index: 3, length_ms: 3 * HOUR_MS, retention_ms: 31 * DAY_MS };
    pub const ALL: [Self; 4] = [
        Self::MINUTE,
        Self { index: 1, length_ms: 5 * MINUTE_MS, retention_ms: 2 * DAY_MS },
        Self { index: 2, length_ms: HOUR_MS, retention_ms: 10 * DAY_MS },
        Self::COARSEST,
    ];

    /// The coarsest one whose periods add up to steps of this length. It reaches back furthest, with the fewest rows.
    pub fn for_step(step_ms: u64) -> Option<Self> {
        Self::ALL.into_iter().rfind(|resolution| step_ms.is_multiple_of(resolution.length_ms))
    }

    pub fn period_at(self, time_ms: u64) -> Period {
        let number = (time_ms / self.length_ms).min(MAX_NUMBER.into()) as u32;
        Period(self.index << NUMBER_BITS | number)
    }

    pub fn oldest_kept(self, now_ms: u64) -> Period {
        self.period_at(now_ms.saturating_sub(self.retention_ms))
    }
}

/// Ordered by resolution, and then by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Period(pub u32);

impl Period {
    pub fn start_ms(self) -> u64 {
        let resolution = Resolution::ALL[(self.0 >> NUMBER_BITS) as usize];
        u64::from(self.0 & MAX_NUMBER) * resolution.length_ms
    }
}
