//! A container's turn, in which it keeps serving its pool's queue although other pools wait for its memory.
//!
//! Giving that memory up may cost the pool another start. The others therefore wait for a few times as long as the last
//! start took. A container that was only idle or paused has shown that it can give way cheaply, and gets the shortest turn.

use std::time::{Duration, Instant};

/// A turn lasts this many starts, so that competing actions spend at most a fifth of their time on cold starts.
const STARTS_PER_TURN: u32 = 4;
/// The measured start omits the eviction before it, which dominates for a fast runtime.
const MIN_TURN: Duration = Duration::from_millis(250);
/// The longest turn, and the highest cost that an eviction can have. Only a backlog that has a container waits longer
/// than this to spare another container a start.
pub(crate) const MAX_TURN: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Turn {
    /// When the container was last idle.
    pub began: Instant,
    ends: Instant,
    /// The container is new, and has yet to report how long its start took.
    pub awaits_start: bool,
}

impl Turn {
    pub fn new(now: Instant) -> Self {
        Self { began: now, ends: now + MIN_TURN, awaits_start: false }
    }

    /// Begins the turn of a new container again, from the time at which it was `ready`.
    pub fn credit_start(&mut self, start_took: Duration, ready: Instant) {
        if std::mem::take(&mut self.awaits_start) {
            self.ends = ready + (STARTS_PER_TURN * start_took).clamp(MIN_TURN, MAX_TURN);
        }
    }

    pub fn remaining(self, now: Instant) -> Duration {
        self.ends.saturating_duration_since(now)
    }
}
