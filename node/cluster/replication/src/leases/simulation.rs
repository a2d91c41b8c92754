//! Thousands of short histories of a cluster: both sides of read leases on top of openraft's rules of election, with clocks
//! that run at different rates, messages that are late, lost and out of order, processes that stand still or start again,
//! machines that sleep, leadership that is handed over, and timers that change with each restart.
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

use std::ops::Range;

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
    /// The leader bases leases on its own timers, although a follower states shorter ones.
    IgnoresShorterTimers,
    /// A process that restarts with shorter timers is silent only for those.
    ForgetsEarlierTimers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TimerMode {
    Fixed,
    /// Every process draws its own timers.
    Changing,
    /// Fixed Raft timers, and most renewals at the longest interval of an unused lease.
    SlowRenewal,
}

/// Mistakes that only changing timers reveal. They are frequent enough to need no recorded seed.
const TIMER_MISTAKES: [Mistake; 2] = [Mistake::IgnoresShorterTimers, Mistake::ForgetsEarlierTimers];

/// Every mistake, and a seed that finds it. After a change of the histories, `slow::a_search_finds_every_mistake` prints new ones.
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
        let mode = if TIMER_MISTAKES.contains(&self) { TimerMode::Changing } else { TimerMode::Fixed };
        run(seed, mode, Some(self)).is_err_and(|wrong| self.explains(wrong)) && run(seed, mode, None).is_ok()
    }
}

fn run(seed: u64, mode: TimerMode, mistake: Option<Mistake>) -> Result<Count, Wrong> {
    History::new(seed, mode, mistake).run()
}

/// Runs histories without a mistake, and sums up what happened in them.
fn run_all(seeds: Range<u64>, mode: TimerMode) -> Count {
    let mut count = Count::default();
    for seed in seeds {
        match run(seed, mode, None) {
            Ok(history) => count.add(&history),
            Err(wrong) => panic!("seed {seed}: {wrong:?}"),
        }
    }
    println!("{count:?}");
    count
}

#[test]
fn no_read_under_a_lease_is_older_than_what_was_answered() {
    let count = run_all(0..3_000, TimerMode::Fixed);
    assert!(count.leaderships > 5_000 && count.answers > 20_000 && count.reads > 1_000_000, "{count:?}");
}

#[test]
fn no_read_is_older_while_timers_change() {
    let count = run_all(0..1_000, TimerMode::Changing);
    assert!(count.timer_changes > 500 && count.answers > 5_000 && count.reads > 200_000, "{count:?}");
}

#[test]
fn no_read_is_older_while_unused_leases_are_renewed_less_often() {
    let count = run_all(0..1_000, TimerMode::SlowRenewal);
    assert!(count.leaderships > 1_500 && count.answers > 5_000 && count.reads > 200_000, "{count:?}");
    let mistake = Some(Mistake::CountsWhenGranted);
    assert!((0..1_000).any(|seed| matches!(run(seed, TimerMode::SlowRenewal, mistake), Err(Wrong::OldRead { .. }))));
}

#[test]
fn every_mistake_is_found() {
    for (mistake, seed) in MISTAKES {
        assert!(mistake.is_found_by(seed), "{mistake:?} is not found by seed {seed}");
    }
}

#[test]
fn every_mistake_in_a_change_of_timers_is_found() {
    for mistake in TIMER_MISTAKES {
        assert!((0..3_000).any(|seed| mistake.is_found_by(seed)), "{mistake:?} is not found");
    }
}

mod slow {
    use super::*;

    #[test]
    fn no_read_is_older_in_many_more_histories_with_changing_timers() {
        assert!(run_all(1_000..20_000, TimerMode::Changing).timer_changes > 10_000);
    }

    /// Prints the first seed that finds each mistake, for [`MISTAKES`].
    #[test]
    fn a_search_finds_every_mistake() {
        for (mistake, _) in MISTAKES {
            let seed = (0..30_000).find(|seed| mistake.is_found_by(*seed));
            println!("(Mistake::{mistake:?}, {}),", seed.unwrap_or_else(|| panic!("{mistake:?} is not found")));
        }
    }
}
