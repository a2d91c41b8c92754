//! A PostgreSQL feed's position.

use std::fmt;

use tokio_postgres::types::PgLsn;

/// The position after a gap has been reported and before the replacement slot exists.
pub(super) const NO_SLOT: &str = "none";

/// Covers every transaction whose commit record starts before `lsn`, and the first `changes` changes of the one whose
/// commit record starts at `lsn`. Transactions are decoded in commit order, so the derived order is the stream's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Progress {
    pub lsn: u64,
    pub changes: u64,
}

impl Progress {
    pub(super) fn at(lsn: u64) -> Self {
        Self { lsn, changes: 0 }
    }

    pub(super) fn parse(position: &str) -> Option<Self> {
        let (lsn, changes) = position.split_once('+')?;
        Some(Self { lsn: lsn.parse::<PgLsn>().ok()?.into(), changes: changes.parse().ok()? })
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", PgLsn::from(self.lsn), self.changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_form_is_frozen() {
        let progress = Progress { lsn: 0x16_B374_D848, changes: 257 };
        assert_eq!(progress.to_string(), "16/B374D848+257");
        assert_eq!(Progress::parse("16/B374D848+257"), Some(progress));
        assert_eq!((NO_SLOT, Progress::parse(NO_SLOT)), ("none", None));
    }
}
