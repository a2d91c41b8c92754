//! The cores of a simulated node, which all that runs there shares fairly.

use std::{cmp::Ordering, collections::BinaryHeap};

/// Each job has one core at most, and less when there are more jobs than cores.
#[derive(Debug)]
pub struct Processor<J> {
    cores: f64,
    now: f64,
    /// Processor time that a job had which was there from the beginning, seconds.
    given: f64,
    jobs: BinaryHeap<Due<J>>,
    added: u64,
}

#[derive(Debug)]
struct Due<J> {
    /// The job ends when so much was given.
    at: f64,
    /// Of two that end at once, the first comes first.
    order: u64,
    job: J,
}

impl<J> Processor<J> {
    pub fn new(cores: u16) -> Self {
        Self { cores: cores.into(), now: 0.0, given: 0.0, jobs: BinaryHeap::new(), added: 0 }
    }

    /// `seconds`: what the job takes if it is alone.
    pub fn add(&mut self, job: J, seconds: f64, now: f64) {
        self.pass(now);
        self.added += 1;
        self.jobs.push(Due { at: self.given + seconds, order: self.added, job });
    }

    /// When the next job ends, if none is added before.
    pub fn next_end(&self) -> Option<f64> {
        self.jobs.peek().map(|due| self.now + (due.at - self.given).max(0.0) / self.speed())
    }

    /// One that has ended by `now`.
    pub fn take_ended(&mut self, now: f64) -> Option<J> {
        self.pass(now);
        // What the clock cannot tell apart is over.
        let ended = self.jobs.peek().is_some_and(|due| due.at <= self.given + 1e-9);
        ended.then(|| self.jobs.pop()).flatten().map(|due| due.job)
    }

    fn speed(&self) -> f64 {
        (self.cores / self.jobs.len().max(1) as f64).min(1.0)
    }

    fn pass(&mut self, now: f64) {
        self.given += (now - self.now) * self.speed();
        self.now = now;
    }
}

impl<J> Ord for Due<J> {
    /// The next to end is the greatest.
    fn cmp(&self, other: &Self) -> Ordering {
        other.at.total_cmp(&self.at).then(other.order.cmp(&self.order))
    }
}

impl<J> PartialOrd for Due<J> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<J> PartialEq for Due<J> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<J> Eq for Due<J> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_jobs_on_two_cores_take_half_as_long_again() {
        let mut processor = Processor::new(2);
        processor.add('a', 1.0, 0.0);
        processor.add('b', 1.0, 0.0);
        assert_eq!(processor.next_end(), Some(1.0));
        processor.add('c', 2.0, 0.0);
        assert_eq!(processor.next_end(), Some(1.5));
        assert_eq!(processor.take_ended(1.4), None);
        assert_eq!(processor.take_ended(1.5), Some('a'));
        assert_eq!(processor.take_ended(1.5), Some('b'));
        assert_eq!(processor.next_end(), Some(2.5), "it had one second of two, and is alone now");
    }
}
