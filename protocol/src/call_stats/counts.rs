//! The figures of a set of calls.

use serde::{Deserialize, Serialize};

use super::{TimeHistogram, http_status, is_error};
use crate::{
    Activation, ActivationStatus,
    usage::{Totals, billed_usage},
};

pub const HTTP_CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallCounts {
    /// Indexed by the code of an activation's status.
    pub outcomes: [u64; 4],
    /// See [`is_error`].
    pub errors: u64,
    /// Indexed like [`HTTP_CLASSES`].
    pub http_statuses: [u64; 5],
    pub cold_starts: u64,
    /// The calls that usage reports count, which are all but sequences and compositions.
    pub billed_calls: u64,
    pub billed_mb_ms: u64,
    pub duration: TimeHistogram,
    pub wait: TimeHistogram,
    /// The number of calls that `cpu_us` covers.
    pub cpu_samples: u64,
    pub cpu_us: u64,
    pub memory_samples: u64,
    pub peak_memory_mb: u64,
}

impl CallCounts {
    pub fn calls(&self) -> u64 {
        self.outcomes.iter().sum()
    }

    /// `apply` calls this, so a change needs a feature level.
    pub fn add_record(&mut self, record: &Activation) {
        let number = |name: &str| record.annotations.get(name)?.as_str().parse::<u64>().ok();
        self.outcomes[usize::from(record.response.status.code())] += 1;
        self.errors += u64::from(is_error(record));
        self.duration.observe(record.duration_ms.unwrap_or(0));
        if let Some(status) = http_status(record) {
            self.add_http_status(status);
        }
        if let Some(wait_ms) = number("waitTime") {
            self.wait.observe(wait_ms);
        }
        if let Some(peak_mb) = number("peakMemory") {
            self.add_memory_sample(peak_mb);
        }
        if let Some((_, usage)) = billed_usage(record) {
            self.add_usage(&usage);
        }
    }

    /// Adds a call that got 503 before it became an activation. It has no times.
    pub fn add_refusal(&mut self, http_status: Option<u16>) {
        self.outcomes[usize::from(ActivationStatus::WhiskError.code())] += 1;
        self.errors += 1;
        if let Some(status) = http_status {
            self.add_http_status(status);
        }
    }

    pub fn add_usage(&mut self, usage: &Totals) {
        self.cold_starts += usage.cold_starts;
        self.billed_calls += usage.activations;
        self.billed_mb_ms = self.billed_mb_ms.saturating_add(usage.billed_mb_ms);
    }

    pub fn add_http_status(&mut self, status: u16) {
        self.http_statuses[usize::from(status / 100).clamp(1, HTTP_CLASSES.len()) - 1] += 1;
    }

    pub fn add_memory_sample(&mut self, peak_mb: u64) {
        self.memory_samples += 1;
        self.peak_memory_mb = self.peak_memory_mb.max(peak_mb);
    }

    pub fn add(&mut self, other: &Self) {
        self.outcomes.iter_mut().zip(other.outcomes).for_each(|(sum, count)| *sum += count);
        self.errors += other.errors;
        self.http_statuses.iter_mut().zip(other.http_statuses).for_each(|(sum, count)| *sum += count);
        self.cold_starts += other.cold_starts;
        self.billed_calls += other.billed_calls;
        self.billed_mb_ms = self.billed_mb_ms.saturating_add(other.billed_mb_ms);
        self.duration.add(&other.duration);
        self.wait.add(&other.wait);
        self.cpu_samples += other.cpu_samples;
        self.cpu_us = self.cpu_us.saturating_add(other.cpu_us);
        self.memory_samples += other.memory_samples;
        self.peak_memory_mb = self.peak_memory_mb.max(other.peak_memory_mb);
    }
}
