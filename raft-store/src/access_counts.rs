//! Counts the keys and bytes that this process reads and writes in the state of its groups. The Raft log is not counted.

use std::sync::atomic::{AtomicU64, Ordering};

static READ: Counters = Counters::new();
static WRITTEN: Counters = Counters::new();

/// The totals since the process started. A key that is looked up counts even if it is absent.
#[derive(Debug, Clone, Copy)]
pub struct AccessCounts {
    pub keys: u64,
    pub bytes: u64,
}

struct Counters {
    keys: AtomicU64,
    bytes: AtomicU64,
}

impl AccessCounts {
    pub fn read() -> Self {
        READ.get()
    }

    pub fn written() -> Self {
        WRITTEN.get()
    }
}

pub(crate) fn read(keys: usize, bytes: usize) {
    READ.add(keys, bytes);
}

pub(crate) fn written(keys: usize, bytes: usize) {
    WRITTEN.add(keys, bytes);
}

impl Counters {
    const fn new() -> Self {
        Self { keys: AtomicU64::new(0), bytes: AtomicU64::new(0) }
    }

    fn add(&self, keys: usize, bytes: usize) {
        self.keys.fetch_add(keys as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn get(&self) -> AccessCounts {
        AccessCounts { keys: self.keys.load(Ordering::Relaxed), bytes: self.bytes.load(Ordering::Relaxed) }
    }
}
