//! What was wrong in a run.

use std::fmt;

use crate::assert_safe;

/// Either kind fails a run.
#[derive(Debug, Default)]
pub struct Findings {
    /// What must never be, however slow the machine is: something was lost, doubled or out of order.
    pub violations: Vec<String>,
    /// What came late or was refused, and what had to happen in the run and did not.
    pub misses: Vec<String>,
}

impl Findings {
    pub fn is_empty(&self) -> bool {
        self.violations.is_empty() && self.misses.is_empty()
    }

    /// # Panics
    /// If there are any.
    #[track_caller]
    pub fn assert_none(&self) {
        assert_safe!(self.violations.is_empty(), "{}", self.violations[0]);
        assert!(self.misses.is_empty(), "{}", self.misses[0]);
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { violations, misses } = self;
        if self.is_empty() {
            return formatter.write_str("nothing was wrong");
        }
        write!(formatter, "{} VIOLATIONS OF SAFETY, {} THINGS LATE OR MISSING:", violations.len(), misses.len())?;
        violations.iter().chain(misses).try_for_each(|finding| write!(formatter, "\n{finding}"))
    }
}
