//! Mistakes that tests put into a node, to see that their checks would find them. They are only in builds with the feature
//! `mistakes`, which no release has.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mistake {
    /// Writes are answered before they are on the disk.
    NoSync,
    /// What a lost node had accepted or started is left as it was.
    IgnoresFences,
    /// Whoever asks may start an activation.
    GrantsAllStarts,
    /// A node reads under its lease after that has ended.
    ReadsAfterLease,
    /// A leader asks for the index that a node must have applied before it records the node's lease.
    ReadsIndexBeforeRecording,
    /// Leadership of `meta` is handed over while leases run.
    HandsOverDuringLeases,
    /// A node that has just started votes at once.
    VotesAfterStart,
    /// Old code files go, although actions name them.
    CollectsNamedCode,
    /// A node starts with other Raft timers than its peers, and does not tell them.
    HasOtherTimers,
    /// A feed's position is stored with every 16th commit only, not together with each fire.
    StoresFeedPositionsLate,
}

/// The environment variable that names one, as written above.
#[cfg(feature = "mistakes")]
pub const VARIABLE: &str = "WHISP_MISTAKE";

/// Does this process make `mistake`?
#[cfg(feature = "mistakes")]
pub fn makes(mistake: Mistake) -> bool {
    static MADE: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| std::env::var(VARIABLE).ok());
    MADE.as_ref().is_some_and(|made| *made == format!("{mistake:?}"))
}

/// Does this process make `mistake`?
#[cfg(not(feature = "mistakes"))]
pub const fn makes(_: Mistake) -> bool {
    false
}
