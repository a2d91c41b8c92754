//! Thousands of short histories of a cluster: both sides of read leases on top of openraft's rules of election, with clocks
//! that run at different rates, messages that are late, lost and out of order, processes that stand still or start again,
//! machines that sleep, and leadership that is handed over.
//!
//! Two things must hold. Whoever begins to read under a lease sees every write that was answered before, on every node and at
//! every moment ([`Wrong::OldRead`]). And no write waits long under a leader that runs ([`Wrong::LongWait`]).
//!
//! Each [`Mistake`] leaves out one rule, and must be found.
//!
//! `raft` models openraft, and `world` time and randomness. `history` dispatches events and checks the invariants,
//! `leases` drives [`Grants`](super::Grants) and [`Holder`](super::Holder), and `faults` injects faults.

mod faults;
mod history;
mod leases;
mod raft;
mod world;

use history::{Count, History};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mistake {
    /// The leader takes the read index before it records the lease.
    ReadsIndexBeforeRecording,
    /// A lease that could not be renewed is forgotten, not restored.
    ForgetsLeaseWhenReadFails,
    /// Writes are answered once committed.
    AnswersAtOnce,
    /// The leader takes the clocks of others for its own.
    TrustsClocks,
    /// Leases are longer than voters refuse others.
    LeasesOutlastRefusal,
    /// Leases count from when the quorum's answer came …
    QuorumCountsAnswered,
    /// … or from a later heartbeat than the one that was answered.
    QuorumCountsLastSent,
    /// A machine that slept takes its quorum's last answer for a fresh one.
    IgnoresSleep,
    /// A node that lags keeps its lease.
    RenewsTheSlow,
    /// A node counts its lease from when it was granted.
    CountsWhenGranted,
    /// A node says that it has applied what it is about to apply.
    ReportsBeforeApplying,
    /// A node reads before it has applied what it must.
    ReadsBeforeApplying,
    /// A node looks at its lease before the request is there.
    LooksBeforeRequest,
    /// A restarted process votes at once …
    VotesAfterStart,
    /// … or answers writes at once, if it is elected.
    AnswersAfterStart,
    /// A leader that lost its leadership votes at once …
    VotesAfterLeading,
    /// … or, elected again, has forgotten its leases.
    ForgetsOldLeadership,
    /// Leadership is handed over while leases run.
    HandsOverDuringLeases,
    /// A voter is told to elect itself, though it has heard a leader.
    ElectsItself,
}

/// Every mistake, and a seed that finds it. A change of the histories makes others find it: see [`seeds_of_mistakes`].
const MISTAKES: [(Mistake, u64); 19] = [
    (Mistake::ReadsIndexBeforeRecording, 22),
    (Mistake::ForgetsLeaseWhenReadFails, 1),
    (Mistake::AnswersAtOnce, 0),
    (Mistake::TrustsClocks, 4),
    (Mistake::LeasesOutlastRefusal, 15),
    (Mistake::QuorumCountsAnswered, 38),
    (Mistake::QuorumCountsLastSent, 38),
    (Mistake::IgnoresSleep, 1121),
    (Mistake::RenewsTheSlow, 21),
    (Mistake::CountsWhenGranted, 5),
    (Mistake::ReportsBeforeApplying, 18),
    (Mistake::ReadsBeforeApplying, 4),
    (Mistake::LooksBeforeRequest, 0),
    (Mistake::VotesAfterStart, 24),
    (Mistake::AnswersAfterStart, 0),
    (Mistake::VotesAfterLeading, 1980),
    (Mistake::ForgetsOldLeadership, 6609),
    (Mistake::HandsOverDuringLeases, 4),
    (Mistake::ElectsItself, 96),
];

/// What must not happen; times in microseconds since the beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wrong {
    /// A node would read what it has `applied`, after a write at `answered` was answered.
    OldRead { node: usize, applied: u64, answered: u64, at: u64 },
    /// A write could be answered and was not.
    LongWait { node: usize, waited: u64, at: u64 },
}

impl Mistake {
    fn explains(self, wrong: Wrong) -> bool {
        matches!(wrong, Wrong::LongWait { .. }) == (self == Self::RenewsTheSlow)
    }

    /// Does this seed find it, and is nothing wrong without it?
    fn is_found_by(self, seed: u64) -> bool {
        run(seed, Some(self)).is_err_and(|wrong| self.explains(wrong)) && run(seed, None).is_ok()
    }
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<Count, Wrong> {
    History::new(seed, mistake).run()
}

#[test]
fn no_read_under_a_lease_is_older_than_what_was_answered() {
    let mut count = Count::default();
    for seed in 0..3_000 {
        match run(seed, None) {
            Ok(history) => count.add(&history),
            Err(wrong) => panic!("seed {seed}: {wrong:?}"),
        }
    }
    // They were about something.
    println!("{count:?}");
    assert!(count.leaderships > 5_000 && count.answers > 20_000 && count.reads > 1_000_000, "{count:?}");
}

#[test]
fn every_mistake_is_found() {
    for (mistake, seed) in MISTAKES {
        assert!(mistake.is_found_by(seed), "{mistake:?} is not found by seed {seed}, see seeds_of_mistakes");
    }
}

/// Prints the first seed that finds each mistake, for [`MISTAKES`]. Wants `--release`.
#[test]
#[ignore = "looks at many histories"]
fn seeds_of_mistakes() {
    for (mistake, _) in MISTAKES {
        let seed = (0..100_000).find(|seed| mistake.is_found_by(*seed));
        println!("(Mistake::{mistake:?}, {seed:?}),");
    }
}
