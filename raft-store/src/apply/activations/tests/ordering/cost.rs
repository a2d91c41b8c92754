//! The cost of ordered work, counted in accesses to the state.

use std::cell::Cell;

use super::*;
use crate::{
    apply::{ReadState, State, Visit},
    error::StoreError,
};

#[derive(Debug, Default, PartialEq)]
struct Cost {
    reads: Cell<usize>,
    scans: Cell<usize>,
    writes: usize,
    written_bytes: usize,
}

struct CountingState {
    state: MapState,
    cost: Cost,
}

impl ReadState for CountingState {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.cost.reads.set(self.cost.reads.get() + 1);
        self.state.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        self.cost.scans.set(self.cost.scans.get() + 1);
        self.state.scan(from, to, visit)
    }
}

impl State for CountingState {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.cost.writes += 1;
        self.cost.written_bytes += value.len();
        self.state.put(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.cost.writes += 1;
        self.state.delete(key);
    }

    fn delete_range(&mut self, _: Vec<u8>, _: Vec<u8>) {
        panic!("a range tombstone would slow down later reads");
    }
}

/// The cost of one op of each kind on a key with `backlog` activations, beside as many other keys.
fn cost_at(backlog: u64) -> Cost {
    let event = |n, row: &str| new_work(id(n), Some(OrderingTerms { limit: u32::MAX, ..rows("t", &[row]) }), Some(1));
    let of_busy_key = (0..backlog).map(|n| event(n, "busy"));
    let of_other_keys = (backlog..2 * backlog).map(|n| event(n, &n.to_string()));
    let shard = holding(of_busy_key.chain(of_other_keys));
    let mut state = CountingState { state: shard.state, cost: Cost::default() };
    for (op, expected) in [
        (submit(ME, event(2 * backlog, "busy")), ShardReply::Accepted),
        (start(id(0), ME, 1), ShardReply::Granted),
        (finish(id(0), ME, true), ShardReply::Finished),
        (fail(id(1), ME), ShardReply::Finished),
        (cancel(id(backlog / 2)), ShardReply::Finished),
    ] {
        assert_eq!(apply(&mut state, NOW, &op, &mut Batch::default()).unwrap(), expected);
    }
    state.cost
}

#[test]
fn the_cost_of_an_event_does_not_grow_with_the_backlog() {
    let cost = cost_at(10);
    assert_eq!(cost.scans.get(), 0, "a scan slows down with every deleted row");
    assert_eq!(cost_at(1000), cost);
}
