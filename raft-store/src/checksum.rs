//! Replica checksums. A log entry makes each replica compute a checksum of its state at that index. The checksum covers
//! exactly what a snapshot contains, and so no node-local data.
//!
//! `apply` only takes a RocksDB snapshot. A background thread then reads the snapshots one at a time, and exits when
//! its queue is empty.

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

/// Finished or pending checksums kept per group: the latest one, and those of concurrent requests.
const KEPT: usize = 4;
/// The thread runs at low priority, because only an operator waits for a checksum.
const NICE: i32 = 10;

/// The finished and pending checksums of this node.
#[derive(Default)]
pub(crate) struct Checksums {
    state: Mutex<State>,
    /// Set when the store closes, which must not wait for checksums.
    stopped: AtomicBool,
}

#[derive(Default)]
struct State {
    /// Oldest first. An entry is [`ChecksumAt::Pending`] while its snapshot is queued or being read.
    sums: Vec<(GroupId, u64, ChecksumAt)>,
    waiting: VecDeque<Moment>,
    /// Whether a thread is draining `waiting`.
    has_thread: bool,
}

/// A snapshot of a group's state at one index.
struct Moment {
    group: GroupId,
    index: u64,
    prefix: [u8; 8],
    snapshot: OwnedSnapshot,
}

/// Queues a checksum of the current state of `group`, at `index`, in the generation of `prefix`. Does not block.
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

/// Computes the queued checksums.
fn work(inner: &Inner) {
    // A failure is harmless: the thread then runs at normal priority.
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
    /// Queues `moment`. Beyond [`KEPT`], the oldest checksum is dropped, even if it is still queued, because a node
    /// that is catching up may apply many requests.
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
    /// Cancels the pending checksums.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        let given_up = std::mem::take(&mut self.state.lock().waiting);
        // Each snapshot keeps the store open.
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
        // A snapshot also carries the applied log id and the membership, so replicas must agree on those too.
        let (applied, membership) = standing(&view)?;
        let membership = StoredMembershipRecord::from(&membership);
        let meta = SnapshotMetaRecord { last_log_id: applied.as_ref().map(Into::into), membership };
        sum.add(&codec::encode(&meta));
        Ok(Checksum { crc32: sum.hasher.finalize(), entries: sum.entries, bytes: sum.bytes })
    }
}

/// An incremental checksum.
#[derive(Default)]
pub(crate) struct Sum {
    pub hasher: crc32fast::Hasher,
    entries: u64,
    bytes: u64,
}

impl Sum {
    /// Adds all data of a state machine, and stops early if `goes_on` returns false.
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
    /// This node's checksum of `group` at `index`, if the entry at that index requested one.
    pub fn checksum_at(&self, group: GroupId, index: u64) -> ChecksumAt {
        // Read this first: a checksum is registered as pending before its entry counts as applied.
        let applied = self.inner.group(group).applied.load(Ordering::Acquire);
        let state = self.inner.checksums.state.lock();
        match state.sums.iter().find(|(of, at, _)| (*of, *at) == (group, index)) {
            Some((.., sum)) => sum.clone(),
            None if applied < index => ChecksumAt::Pending,
            None => ChecksumAt::Missed,
        }
    }
}
