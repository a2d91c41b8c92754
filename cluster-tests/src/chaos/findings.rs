//! What was wrong in a run.

use std::fmt;

/// Any finding fails `./dev chaos`. Tests share the machine and run a debug build, so they do not judge `timing`.
#[derive(Debug, Default)]
pub struct Findings {
    /// Safety violations: something was lost, duplicated or reordered.
    pub violations: Vec<String>,
    /// Requests that failed without cause, and events that the run should have provoked but did not.
    pub misses: Vec<String>,
    /// Missed latency and throughput targets.
    pub timing: Vec<String>,
}

impl Findings {
    pub fn is_empty(&self) -> bool {
        self.is_correct() && self.timing.is_empty()
    }

    /// Whether nothing but timing was wrong.
    pub fn is_correct(&self) -> bool {
        self.violations.is_empty() && self.misses.is_empty()
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.violations.extend(other.violations);
        self.misses.extend(other.misses);
        self.timing.extend(other.timing);
    }

    /// # Panics
    /// If anything but timing was wrong.
    #[track_caller]
    pub fn assert_correct(&self) {
        assert!(self.is_correct(), "{self}");
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return formatter.write_str("nothing was wrong");
        }
        formatter.write_str("FINDINGS:")?;
        for (kind, findings) in
            [("safety violation", &self.violations), ("failure", &self.misses), ("timing", &self.timing)]
        {
            findings.iter().try_for_each(|finding| write!(formatter, "\n{kind}: {finding}"))?;
        }
        Ok(())
    }
}
