//! The queues of a proposer, and the choice of the ops for its next entry.
//!
//! Each queue keeps its order. Awaited ops go first. Large requests and then records follow as fast as their shared
//! [window](super::bulk_window) allows.

use std::{future::pending, sync::Arc, time::Duration};

use protocol::command::ShardOp;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    time::{Instant, sleep_until},
};

use super::{
    Outcome,
    bulk_window::{BulkInFlight, BulkWindow},
};
use crate::raft::{MAX_COMMAND, ProposeError};

/// Most ops of each queue in one entry.
const MAX_OPS: usize = 512;
/// An entry takes no more ops of a queue beyond this many bytes, so that large ones do not delay the small.
pub(super) const FULL_ENTRY: usize = 512 << 10;
/// Smaller ops overtake a request or record of this size, and get an entry of their own.
pub(in crate::raft) const LARGE_OP: usize = 32 << 10;
/// A record with a callback is refused after waiting this long for the window. Its submitter then keeps it on disk, so that
/// one slow shard does not use up the memory for the records of all.
const RECORD_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Proposal {
    pub op: ShardOp,
    /// When it is to be proposed at the latest.
    pub due: Instant,
    /// Encoded size.
    pub bytes: usize,
    pub responder: Responder,
}

/// Receives the outcome of an op.
pub(super) enum Responder {
    /// A waiting caller, which may time out, and the permit for its op's queue capacity.
    Caller(oneshot::Sender<Outcome>, #[allow(dead_code, reason = "held for its drop")] OwnedSemaphorePermit),
    /// A callback, which avoids waking another thread.
    Callback(Box<dyn FnOnce(Outcome) + Send>),
}

impl Responder {
    fn is_cancelled(&self) -> bool {
        matches!(self, Self::Caller(reply, _) if reply.is_closed())
    }

    pub fn respond(self, outcome: Outcome) {
        match self {
            // The caller may have stopped waiting.
            Self::Caller(reply, _) => drop(reply.send(outcome)),
            Self::Callback(tell) => tell(outcome),
        }
    }
}

/// The ops of one log entry.
#[derive(Default)]
pub(super) struct EntryBatch {
    pub ops: Vec<ShardOp>,
    pub responders: Vec<Responder>,
    pub bytes: usize,
    pub bulk: Option<BulkInFlight>,
}

impl EntryBatch {
    /// Moves ops from `queue` into the entry while they fit, and while `admits` accepts the bytes taken so far and the next
    /// size. Returns the bytes that it has taken.
    fn fill(&mut self, queue: &mut PeekableQueue, mut admits: impl FnMut(usize, usize) -> bool) -> usize {
        let mut taken: usize = 0;
        for _ in 0..MAX_OPS {
            let fits = |next: &Proposal| {
                taken < FULL_ENTRY && self.bytes + next.bytes <= MAX_COMMAND && admits(taken, next.bytes)
            };
            let Some(next) = queue.pop_if(fits) else { break };
            taken += next.bytes;
            self.bytes += next.bytes;
            self.ops.push(next.op);
            self.responders.push(next.responder);
        }
        taken
    }
}

struct PeekableQueue {
    first: Option<Proposal>,
    rest: mpsc::Receiver<Proposal>,
}

impl PeekableQueue {
    /// Skips the ops whose callers have stopped waiting, because they would only delay the others.
    fn peek(&mut self) -> Option<&Proposal> {
        while self.first.as_ref().is_none_or(|first| first.responder.is_cancelled()) {
            self.first = self.rest.try_recv().ok();
            self.first.as_ref()?;
        }
        self.first.as_ref()
    }

    fn pop_if(&mut self, condition: impl FnOnce(&Proposal) -> bool) -> Option<Proposal> {
        self.peek()?;
        self.first.take_if(|first| condition(first))
    }

    /// Completes when an empty queue gets an op, or with `None` if it is closed. Cancel safe.
    async fn arrival(&mut self) -> Option<()> {
        if self.first.is_some() {
            return pending().await;
        }
        self.first = Some(self.rest.recv().await?);
        Some(())
    }
}

pub(super) struct ProposalQueues {
    awaited: PeekableQueue,
    large: PeekableQueue,
    records: PeekableQueue,
    window: Arc<BulkWindow>,
    /// A large op has let one entry go ahead, and has the next to itself, so that it cannot starve.
    has_yielded: bool,
}

impl ProposalQueues {
    /// Takes the receivers in the order of [`Priority`](super::Priority).
    pub fn new(receivers: [mpsc::Receiver<Proposal>; 3], window: Arc<BulkWindow>) -> Self {
        let [awaited, large, records] = receivers.map(|rest| PeekableQueue { first: None, rest });
        Self { awaited, large, records, window, has_yielded: false }
    }

    /// Waits until an op may be proposed, and returns when it is due. Returns `None` once the queues are closed.
    pub async fn next_due(&mut self) -> Option<Instant> {
        loop {
            let record_deadline: Option<Instant> = self.refuse_overdue_records();
            if let Some(due) = self.first_due() {
                return Some(due);
            }
            let is_blocked: bool = self.large.first.is_some() || self.records.first.is_some();
            let records_overdue = async {
                match record_deadline {
                    Some(deadline) => sleep_until(deadline).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                arrival = self.awaited.arrival() => arrival?,
                arrival = self.large.arrival() => arrival?,
                arrival = self.records.arrival() => arrival?,
                () = self.window.freed.notified(), if is_blocked => {}
                () = records_overdue => {}
            }
        }
    }

    /// When the first op is due that may be proposed now.
    fn first_due(&mut self) -> Option<Instant> {
        let bulk: Option<&Proposal> = self.large.peek().or_else(|| self.records.peek());
        let admitted = bulk.filter(|first| self.window.admits(0, first.bytes));
        self.awaited.peek().into_iter().chain(admitted).map(|first| first.due).min()
    }

    /// Returns when to look again, if any record remains.
    fn refuse_overdue_records(&mut self) -> Option<Instant> {
        loop {
            let first: &Proposal = self.records.peek()?;
            let (now, deadline) = (Instant::now(), first.due + RECORD_QUEUE_TIMEOUT);
            if now < deadline {
                return Some(deadline);
            }
            // A caller has its own timeout.
            let Some(overdue) = self.records.pop_if(|first| matches!(first.responder, Responder::Callback(_))) else {
                return Some(now + RECORD_QUEUE_TIMEOUT);
            };
            overdue.responder.respond(Err(ProposeError::Busy));
        }
    }

    /// The result can be empty, as when all callers have stopped waiting.
    pub fn take_entry(&mut self) -> EntryBatch {
        let mut entry = EntryBatch::default();
        // Small ops stay out of a large op's entry, which may have to wait at the leader.
        if !self.has_yielded {
            entry.fill(&mut self.awaited, |_, _| true);
        }
        let yields: bool = !entry.ops.is_empty();
        let mut has_yielded = false;
        let mut admits = |taken: usize, size: usize| {
            let is_admitted = self.window.admits(taken, size);
            has_yielded = is_admitted && yields && size >= LARGE_OP;
            is_admitted && !has_yielded
        };
        let mut bulk_bytes: usize = entry.fill(&mut self.large, &mut admits);
        if self.large.peek().is_none() {
            bulk_bytes += entry.fill(&mut self.records, |taken, size| admits(bulk_bytes + taken, size));
        }
        self.has_yielded = has_yielded;
        entry.bulk = (bulk_bytes > 0).then(|| self.window.send(bulk_bytes));
        entry
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use parking_lot::Mutex;

    use super::*;

    const LARGE: usize = 500_000;

    struct Fixture {
        senders: [mpsc::Sender<Proposal>; 3],
        queues: ProposalQueues,
        refused: Arc<Mutex<Vec<u32>>>,
    }

    impl Fixture {
        fn new() -> Self {
            let [(awaited, first), (large, second), (records, third)] = [(); 3].map(|()| mpsc::channel(16));
            Self {
                senders: [awaited, large, records],
                queues: ProposalQueues::new([first, second, third], Arc::default()),
                refused: Arc::default(),
            }
        }

        /// The ops from 50 on are large requests, and those from 100 on are records.
        fn queue(&self, number: u32, bytes: usize) {
            let refused = Arc::clone(&self.refused);
            let responder = Responder::Callback(Box::new(move |_| refused.lock().push(number)));
            let proposal = Proposal { op: ShardOp::DropBefore { day: number }, due: Instant::now(), bytes, responder };
            assert!(self.senders[number as usize / 50].try_send(proposal).is_ok());
        }

        fn expect(&mut self, numbers: &[u32]) -> EntryBatch {
            assert!(self.queues.next_due().now_or_never().is_some());
            let entry = self.queues.take_entry();
            assert_eq!(entry.ops, Vec::from_iter(numbers.iter().map(|day| ShardOp::DropBefore { day: *day })));
            entry
        }
    }

    #[tokio::test(start_paused = true)]
    async fn awaited_ops_overtake_large_records_which_go_one_at_a_time() {
        let mut fixture = Fixture::new();
        [(100, LARGE), (101, LARGE), (1, 10)].into_iter().for_each(|(number, bytes)| fixture.queue(number, bytes));
        fixture.expect(&[1]);
        fixture.queue(2, 10);
        let in_flight = fixture.expect(&[100]);
        fixture.expect(&[2]);
        assert!(fixture.queues.next_due().now_or_never().is_none());
        fixture.queue(3, 10);
        fixture.expect(&[3]);
        drop(in_flight);
        fixture.expect(&[101]);
    }

    #[tokio::test(start_paused = true)]
    async fn large_requests_go_after_small_ones_and_before_records() {
        let mut fixture = Fixture::new();
        [(100, 10), (50, LARGE), (51, LARGE)].into_iter().for_each(|(number, bytes)| fixture.queue(number, bytes));
        let in_flight = fixture.expect(&[50]);
        fixture.queue(1, 10);
        fixture.expect(&[1]);
        drop(in_flight);
        fixture.expect(&[51]);
        fixture.expect(&[100]);
    }

    #[tokio::test(start_paused = true)]
    async fn small_records_share_an_entry_with_awaited_ops() {
        let mut fixture = Fixture::new();
        [100, 1, 101, 2].into_iter().for_each(|number| fixture.queue(number, 500));
        fixture.expect(&[1, 2, 100, 101]);
    }

    #[tokio::test(start_paused = true)]
    async fn records_behind_an_entry_that_never_commits_return_to_their_submitter() {
        let mut fixture = Fixture::new();
        (100..103).for_each(|number| fixture.queue(number, LARGE));
        let _in_flight = fixture.expect(&[100]);
        assert!(tokio::time::timeout(2 * RECORD_QUEUE_TIMEOUT, fixture.queues.next_due()).await.is_err());
        assert_eq!(*fixture.refused.lock(), [101, 102]);
    }
}
