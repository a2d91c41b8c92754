//! Simulated time, randomness, clocks and the event queue.

use std::{cmp::Ordering, collections::BinaryHeap, time::Duration};

/// Random numbers that are the same for the same seed, always (splitmix64).
pub struct Dice(pub u64);

impl Dice {
    pub fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// From the first to below the second.
    pub fn between(&mut self, (from, to): (u64, u64)) -> u64 {
        from + self.roll() % (to - from)
    }

    pub fn one_in(&mut self, times: u64) -> bool {
        self.roll().is_multiple_of(times)
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.roll() as usize % from.len()]
    }
}

/// The clocks of a machine. They count microseconds, as the world does.
#[derive(Clone, Copy)]
pub struct Clocks {
    /// What they count while the world counts 1,000.
    pub rate: u64,
    pub started: u64,
    /// What the clock of instants left out.
    pub slept: u64,
}

impl Clocks {
    pub fn boot(&self, world: u64) -> u64 {
        self.started + world * self.rate / 1000
    }

    pub fn boot_time(&self, world: u64) -> Duration {
        us(self.boot(world))
    }

    pub fn instant(&self, world: u64) -> u64 {
        self.boot(world) - self.slept
    }

    /// When the boot clock shows at least `boot`.
    pub fn world(&self, boot: u64) -> u64 {
        (boot.saturating_sub(self.started) * 1000).div_ceil(self.rate)
    }
}

pub fn us(us: u64) -> Duration {
    Duration::from_micros(us)
}

/// What happens when, and at the same time in the order in which it was planned.
pub struct Agenda<E> {
    planned: BinaryHeap<Planned<E>>,
    count: u64,
}

struct Planned<E> {
    at: u64,
    number: u64,
    event: E,
}

impl<E> Agenda<E> {
    pub fn new() -> Self {
        Self { planned: BinaryHeap::new(), count: 0 }
    }

    pub fn add(&mut self, at: u64, event: E) {
        self.count += 1;
        self.planned.push(Planned { at, number: self.count, event });
    }

    pub fn next(&mut self) -> Option<(u64, E)> {
        self.planned.pop().map(|planned| (planned.at, planned.event))
    }
}

impl<E> Ord for Planned<E> {
    fn cmp(&self, other: &Self) -> Ordering {
        // The heap gives the greatest first.
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

impl<E> PartialOrd for Planned<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> PartialEq for Planned<E> {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl<E> Eq for Planned<E> {}
