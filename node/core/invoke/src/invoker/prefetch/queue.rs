//! Bounds the actions that wait for prefetching, and the time that a node spends on it. No I/O or clock.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

const MAX_WAITING: usize = 32;
const WINDOW: Duration = Duration::from_secs(600);
const TIME_PER_WINDOW: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub(super) struct Entry<Name> {
    pub name: Name,
    /// Identifies the version.
    updated_ms: u64,
    /// Cancelled when the prefetch has ended, with any outcome.
    pub finished: CancellationToken,
}

/// First come, first served, with one place per action.
pub(super) struct Queue<Name> {
    waiting: VecDeque<Entry<Name>>,
    /// Kept because the node that stores a version pushes it twice: from `apply`, and then from the request.
    last_started: Option<Entry<Name>>,
}

impl<Name: Clone + PartialEq> Queue<Name> {
    pub fn new() -> Self {
        Self { waiting: VecDeque::new(), last_started: None }
    }

    /// Returns [`Entry::finished`], or `None` if the queue is full.
    pub fn push(&mut self, name: Name, updated_ms: u64) -> Option<CancellationToken> {
        if let Some(started) = self.last_started.as_ref().filter(|it| it.name == name && it.updated_ms == updated_ms) {
            return Some(started.finished.clone());
        }
        if let Some(waiting) = self.waiting.iter_mut().find(|entry| entry.name == name) {
            waiting.updated_ms = updated_ms;
            return Some(waiting.finished.clone());
        }
        if self.waiting.len() >= MAX_WAITING {
            return None;
        }
        let finished = CancellationToken::new();
        self.waiting.push_back(Entry { name, updated_ms, finished: finished.clone() });
        Some(finished)
    }

    /// The unfinished actions that precede `name`.
    pub fn ahead_of(&self, name: &Name) -> impl Iterator<Item = &Name> {
        let unfinished = self.last_started.iter().chain(&self.waiting).filter(|entry| !entry.finished.is_cancelled());
        unfinished.map(|entry| &entry.name).take_while(move |other| *other != name)
    }

    pub fn pop(&mut self) -> Option<Entry<Name>> {
        let entry = self.waiting.pop_front()?;
        self.last_started = Some(entry.clone());
        Some(entry)
    }
}

/// Keeps a steady stream of updates from occupying a core.
pub(super) struct TimeBudget {
    window_start: Instant,
    spent: Duration,
}

impl TimeBudget {
    pub fn new(now: Instant) -> Self {
        Self { window_start: now, spent: Duration::ZERO }
    }

    pub fn allows(&mut self, now: Instant) -> bool {
        if now >= self.window_start + WINDOW {
            *self = Self::new(now);
        }
        self.spent < TIME_PER_WINDOW
    }

    pub fn spend(&mut self, time: Duration) {
        self.spent += time;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_updates_take_one_place_and_a_thousand_actions_fill_the_queue() {
        let mut queue = Queue::new();
        let waiters: Vec<CancellationToken> = (0..1000).map(|version| queue.push(0, version).unwrap()).collect();
        assert_eq!((1..1000).filter_map(|name| queue.push(name, 0)).count(), MAX_WAITING - 1);
        queue.pop().unwrap().finished.cancel();
        assert!(waiters.iter().all(CancellationToken::is_cancelled));
        assert_eq!(queue.pop().unwrap().name, 1);
        assert!(queue.ahead_of(&3).eq(&[1, 2]));
    }

    #[test]
    fn a_started_version_is_not_queued_again_but_its_successor_is() {
        let mut queue = Queue::new();
        queue.push("a", 1);
        let started = queue.pop().unwrap();
        let (same, newer) = (queue.push("a", 1).unwrap(), queue.push("a", 2).unwrap());
        started.finished.cancel();
        assert!(same.is_cancelled() && !newer.is_cancelled());
        assert_eq!(queue.waiting.len(), 1);
    }

    #[test]
    fn spent_time_returns_with_the_next_window() {
        let start = Instant::now();
        let mut budget = TimeBudget::new(start);
        budget.spend(TIME_PER_WINDOW / 2);
        assert!(budget.allows(start));
        budget.spend(TIME_PER_WINDOW / 2);
        assert!(!budget.allows(start + WINDOW / 2));
        assert!(budget.allows(start + WINDOW));
    }
}
