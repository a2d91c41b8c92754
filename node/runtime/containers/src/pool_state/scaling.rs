//! When a waiter is better served by a busy container than by a start, judging by the action's run time and start cost.
//!
//! Such a waiter is *deferred*: it is admitted, and its reserved slot is the next one that a lease frees.

use std::time::{Duration, Instant};

use super::{Share, action::Action, admission::Admission};

/// How often an actor with admitted waiters checks for overdue leases. It is not told when a waiter is deferred.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl<C, W> Action<C, W> {
    /// How long the busy containers need for `waiters`, if that is less than a start takes.
    fn wait_shorter_than_start(&self, waiters: usize) -> Option<Duration> {
        let run = self.history.run.filter(|_| self.need.slots == 1 && self.busy > 0)?;
        Some(run.mul_f32(waiters as f32 / self.busy as f32).max(run / 2)).filter(|wait| *wait < self.history.start)
    }

    /// Defers the next waiter, until the waits add up to a start. Lasting demand thus still gets its containers.
    pub fn defer_waiter(&mut self) -> bool {
        let Some(wait) = self.wait_shorter_than_start(self.admitted + 1) else { return false };
        self.deferred_time += wait;
        if self.deferred_time >= self.history.start {
            self.deferred_time = Duration::ZERO;
            return false;
        }
        self.deferred += 1;
        self.admitted += 1;
        true
    }

    /// Whether a queued start would finish after the last waiter of a burst has been served.
    pub fn is_start_too_late(&self) -> bool {
        let (newest, now) = (self.waiters.back().map(|waiter| waiter.since), self.history.last_return);
        let is_burst_over = newest.zip(now).is_some_and(|(newest, now)| newest + self.history.start < now);
        is_burst_over && self.wait_shorter_than_start(self.waiters.len()).is_some()
    }

    /// When the deferred waiters stop waiting, unless a lease ends first.
    fn deferral_deadline(&self) -> Option<Instant> {
        let first = self.waiters.front().filter(|_| self.deferred > 0)?.since;
        let progress = self.history.last_return.map_or(first, |last| last.max(first));
        Some(progress + self.history.start + self.history.run.unwrap_or_default())
    }

    /// When [`Action::end_overdue_deferrals`] may have something to do.
    pub fn next_deferral_check(&self, now: Instant) -> Option<Instant> {
        self.deferral_deadline().or((self.admitted > 0 && self.need.slots == 1).then(|| now + CHECK_INTERVAL))
    }
}

impl<C: Share, W> Action<C, W> {
    /// Requeues the deferred waiters if the busy containers take longer than they used to.
    pub fn end_overdue_deferrals<E>(&mut self, now: Instant, node: &mut Admission<C, W, E>) {
        if self.deferral_deadline().is_some_and(|deadline| deadline <= now) {
            (self.history.run, self.deferred) = (None, 0);
            self.requeue_unreserved(node);
        }
    }
}
