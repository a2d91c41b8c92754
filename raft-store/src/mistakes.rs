//! Bugs that tests inject into a node to verify that their checks detect them. They exist only in builds with the
//! feature `mistakes`, which no release has.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mistake {
    /// Writes are acknowledged before they are durable.
    NoSync,
    /// Fences are ignored, so the work that a lost node had accepted or started is left unchanged.
    IgnoresFences,
    /// Every request to start an activation is granted.
    GrantsAllStarts,
    /// A node reads under its lease after the lease has expired.
    ReadsAfterLease,
    /// A leader obtains the read index for a node's lease before it records the lease.
    ReadsIndexBeforeRecording,
    /// Leadership of `meta` is transferred while leases are valid.
    HandsOverDuringLeases,
    /// A node votes immediately after it starts.
    VotesAfterStart,
    /// Old code blobs are deleted although actions reference them.
    CollectsNamedCode,
    /// A node starts with different Raft timers than its peers, and does not announce them.
    HasOtherTimers,
    /// A feed's position is stored with every 16th commit only, not together with each fire.
    StoresFeedPositionsLate,

    // The following revert the fix of a feature interaction. The model test must detect each.
    /// A retryable flow whose next action is missing fails without a retry or a dead letter.
    EndsFlowAtMissingStep,
    /// Queued work starts as it was resolved before it waited for a container.
    KeepsFirstDecision,
    /// A blocking call that outlasts its wait is retried although the backlog is full.
    IgnoresBacklogLimit,
    /// The unstarted work of a deleted user runs.
    RunsForDeletedUsers,
    /// A redrive keeps the side of the canary that failed.
    RedrivesSameVersion,
    /// A redrive is accepted although its pinned version is gone.
    RedrivesDeletedVersion,
    /// Cancelling an attempt that has failed leaves its retries running.
    CancelsOnlyNamedAttempt,
    /// Containers keep serving after a secret in their environment has changed.
    KeepsOldSecrets,
    /// The work of a feed ends with the user who created the feed.
    TiesFeedWorkToUser,
    /// Only the action that a request names is checked against the key's role.
    ChecksOnlyOuterRole,
    /// State is read from the local replica. The chaos test must detect this one.
    ReadsStateFromFollowers,
    /// A rollout continues although its release command has failed.
    IgnoresFailedRelease,
    /// Tasks and workers use an app's newest version, even before it is promoted.
    ServesNewestVersion,
    /// Workers keep running after their version has been replaced.
    KeepsReplacedWorkers,
    /// A failed attempt releases its ordering key, so later work overtakes the retry.
    RetryReleasesOrderingKey,
    /// A flow releases its ordering key when it moves to a step.
    StepReleasesOrderingKey,
    /// Stored work loses the caller's arguments that equal a parameter.
    DropsArgumentsEqualToDefaults,
    /// A task runs in whichever app has the name of its own.
    IgnoresIncarnations,
    /// A map loses its version when an update replaces it.
    IgnoresHolds,
    /// A batch of two that fails is not halved.
    KeepsPairsTogether,
}

/// The environment variable that selects a bug by the name of its variant.
#[cfg(feature = "mistakes")]
pub const VARIABLE: &str = "WHISP_MISTAKE";

/// Whether `mistake` is injected into this process.
#[cfg(feature = "mistakes")]
pub fn makes(mistake: Mistake) -> bool {
    static NAMED: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| std::env::var(VARIABLE).ok());
    NAMED.as_ref().is_some_and(|named| *named == format!("{mistake:?}"))
}

/// Whether `mistake` is injected into this process.
#[cfg(not(feature = "mistakes"))]
pub const fn makes(_: Mistake) -> bool {
    false
}
