//! Are the replicas of a group equal? A command in its log has each of them sum up what it holds at that very index: exactly what
//! a snapshot would carry, so nothing that is this node's alone.
//!
//! `apply` only notes the moment, by a snapshot of RocksDB. A thread reads it afterwards, one group after the other, and ends
//! when there is nothing left to sum up.

use std::{
    collections::VecDeque,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use parking_lot::Mutex;
use protocol::{
    codec,
    peer::checksum::{Checksum, ChecksumAt},
};

use crate::{
    apply::ReadState,
    error::StoreError,
    format::{SnapshotMetaRecord, StoredMembershipRecord},
    key_spaces::FIRST_DATA_SPACE,
    snapshot::OwnedSnapshot,
    state_machine::standing,
    store::{Inner, Store},
    types::GroupId,
    view::View,
};

/// Sums of a group that are remembered or under way: the last one, and those of others who ask at the same time.
const KEPT: usize = 4;
/// The thread gives way to all others: nobody waits for a sum but a person.
const NICE: i32 = 10;

/// What was summed up here, and is to be.
#[derive(Default)]
pub(crate) struct Checksums {
    state: Mutex<State>,
    /// The store closes, and must not wait for sums.
    stopped: AtomicBool,
}

#[derive(Default)]
struct State {
    /// Oldest first. [`ChecksumAt::Pending`] as long as its moment waits or is read.
    sums: Vec<(GroupId, u64, ChecksumAt)>,
    waiting: VecDeque<Moment>,
    /// A thread takes what waits.
    has_thread: bool,
}

/// A group's state at one index, kept readable.
struct Moment {
    group: GroupId,
    index: u64,
    prefix: [u8; 8],
    snapshot: OwnedSnapshot,
}

/// Has `group` summed up as it is now, at `index`, in the generation that `prefix` names. Returns at once.
pub(crate) fn begin(inner: &Arc<Inner>, group: GroupId, index: u64, prefix: [u8; 8]) {
    let sums = &inner.checksums;
    if sums.stopped.load(Ordering::Relaxed) {
        return;
    }
    let moment = Moment { group, index, prefix, snapshot: OwnedSnapshot::new(Arc::clone(inner)) };
    let mut state = sums.state.lock();
    state.expect(moment);
    if state.has_thread {
        return;
    }
    let worker = Arc::clone(inner);
    match thread::Builder::new().name("checksum".to_owned()).spawn(move || work(&worker)) {
        Ok(_) => state.has_thread = true,
        Err(error) => {
            tracing::warn!(%group, %error, "failed to spawn the checksum thread");
            state.waiting.clear();
            state.tell(group, index, ChecksumAt::Failed(error.to_string()));
        }
    }
}

/// Sums up what waits.
fn work(inner: &Inner) {
    // Without it, it only takes more from others.
    let _ = rustix::process::nice(NICE);
    loop {
        let moment = {
            let mut state = inner.checksums.state.lock();
            let Some(moment) = state.waiting.pop_front() else {
                state.has_thread = false;
                return;
            };
            moment
        };
        let sum = match moment.sum(&inner.checksums.stopped) {
            Ok(sum) => ChecksumAt::Known(sum),
            Err(error) => ChecksumAt::Failed(error.to_string()),
        };
        tracing::debug!(group = %moment.group, index = moment.index, ?sum, "computed replica checksum");
        inner.checksums.state.lock().tell(moment.group, moment.index, sum);
    }
}

impl State {
    /// Sums beyond [`KEPT`] are forgotten, and not begun if they wait: a node that catches up may meet many.
    fn expect(&mut self, moment: Moment) {
        let group = moment.group;
        self.sums.push((group, moment.index, ChecksumAt::Pending));
        self.waiting.push_back(moment);
        if self.sums.iter().filter(|(of, ..)| *of == group).count() > KEPT
            && let Some(oldest) = self.sums.iter().position(|(of, ..)| *of == group)
        {
            let (_, index, _) = self.sums.remove(oldest);
            self.waiting.retain(|moment| (moment.group, moment.index) != (group, index));
        }
    }

    fn tell(&mut self, group: GroupId, index: u64, sum: ChecksumAt) {
        if let Some((.., known)) = self.sums.iter_mut().find(|(of, at, _)| (*of, *at) == (group, index)) {
            *known = sum;
        }
    }
}

impl Checksums {
    /// Gives up what is not summed up yet.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        let given_up = std::mem::take(&mut self.state.lock().waiting);
        // Each holds the store.
        drop(given_up);
    }
}

impl Moment {
    fn sum(&self, stopped: &AtomicBool) -> Result<Checksum, StoreError> {
        let view = View { reads: self.snapshot.reads(), prefix: self.prefix };
        let mut sum = Sum::default();
        sum.add_data(&view, || !stopped.load(Ordering::Relaxed))?;
        if stopped.load(Ordering::Relaxed) {
            return Err(StoreError::Failed("the store was closed".to_owned()));
        }
        // What goes before the data when a snapshot is installed: the replicas must agree on that as well.
        let (applied, membership) = standing(&view)?;
        let membership = StoredMembershipRecord::from(&membership);
        let meta = SnapshotMetaRecord { last_log_id: applied.as_ref().map(Into::into), membership };
        sum.add(&codec::encode(&meta));
        Ok(Checksum { crc32: sum.hasher.finalize(), entries: sum.entries, bytes: sum.bytes })
    }
}

/// A sum that grows.
#[derive(Default)]
pub(crate) struct Sum {
    pub hasher: crc32fast::Hasher,
    entries: u64,
    bytes: u64,
}

impl Sum {
    /// Adds all data of a state machine, as long as `goes_on`.
    pub fn add_data(&mut self, view: &impl ReadState, goes_on: impl Fn() -> bool) -> Result<(), StoreError> {
        view.scan(&[FIRST_DATA_SPACE], &[u8::MAX], &mut |key, value| {
            self.add(key);
            self.add(value);
            self.entries += 1;
            self.bytes += (key.len() + value.len()) as u64;
            Ok(if goes_on() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })
    }

    fn add(&mut self, part: &[u8]) {
        self.hasher.update(&(part.len() as u64).to_le_bytes());
        self.hasher.update(part);
    }
}

impl Store {
    /// What this node held of `group` at `index`, if a command there asked for it.
    pub fn checksum_at(&self, group: GroupId, index: u64) -> ChecksumAt {
        // First: the sum is expected before the entry counts as applied.
        let applied = self.inner.group(group).applied.load(Ordering::Acquire);
        let state = self.inner.checksums.state.lock();
        match state.sums.iter().find(|(of, at, _)| (*of, *at) == (group, index)) {
            Some((.., sum)) => sum.clone(),
            None if applied < index => ChecksumAt::Pending,
            None => ChecksumAt::Missed,
        }
    }
}
