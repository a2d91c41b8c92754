//! The two queues of a proposer, and the choice of the ops for its next entry.
//!
//! Each queue keeps its order. Awaited ops overtake records, which leave only as fast as their
//! [window](super::record_window) allows.

use std::{future::pending, sync::Arc, time::Duration};

use protocol::command::ShardOp;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    time::{Instant, sleep_until},
};

use super::{
    Outcome,
    record_window::{RecordWindow, RecordsInFlight},
};
use crate::raft::{MAX_COMMAND, ProposeError};

/// Most ops of each queue in one entry.
const MAX_OPS: usize = 512;
/// An entry takes no more ops of a queue beyond this many bytes, so that large ones do not delay the small.
pub(super) const FULL_ENTRY: usize = 512 << 10;
/// A larger record lets awaited ops go ahead in an entry of their own.
const LARGE_RECORD: usize = 32 << 10;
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
    pub records: Option<RecordsInFlight>,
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
    records: PeekableQueue,
    window: Arc<RecordWindow>,
    /// The first record has let one entry go ahead, and joins the next, so that it cannot starve.
    has_yielded: bool,
}

impl ProposalQueues {
    pub fn new(awaited: mpsc::Receiver<Proposal>, records: mpsc::Receiver<Proposal>) -> Self {
        let [awaited, records] = [awaited, records].map(|rest| PeekableQueue { first: None, rest });
        Self { awaited, records, window: Arc::default(), has_yielded: false }
    }

    /// Waits until an op may be proposed, and returns when it is due. Returns `None` once the queues are closed.
    pub async fn next_due(&mut self) -> Option<Instant> {
        loop {
            let blocked_until: Option<Instant> = self.refuse_overdue_records();
            let record = self.records.peek().filter(|record| self.window.admits(0, record.bytes));
            if let Some(due) = self.awaited.peek().into_iter().chain(record).map(|first| first.due).min() {
                return Some(due);
            }
            tokio::select! {
                arrival = self.awaited.arrival() => arrival?,
                arrival = self.records.arrival() => arrival?,
                () = self.window.freed.notified(), if blocked_until.is_some() => {}
                () = async { sleep_until(blocked_until.unwrap_or_else(Instant::now)).await }, if blocked_until.is_some() => {}
            }
        }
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

    /// The result is empty if all callers have stopped waiting.
    pub fn take_entry(&mut self) -> EntryBatch {
        let mut entry = EntryBatch::default();
        entry.fill(&mut self.awaited, |_, _| true);
        let yields: bool = !entry.ops.is_empty() && !self.has_yielded;
        let mut has_yielded = false;
        let record_bytes: usize = entry.fill(&mut self.records, |taken, size| {
            let is_admitted = self.window.admits(taken, size);
            has_yielded = is_admitted && yields && size > LARGE_RECORD;
            is_admitted && !has_yielded
        });
        self.has_yielded = has_yielded;
        entry.records = (record_bytes > 0).then(|| self.window.send(record_bytes));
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
        senders: [mpsc::Sender<Proposal>; 2],
        queues: ProposalQueues,
        refused: Arc<Mutex<Vec<u32>>>,
    }

    impl Fixture {
        fn new() -> Self {
            let [(awaited, first), (records, second)] = [(); 2].map(|()| mpsc::channel(16));
            Self { senders: [awaited, records], queues: ProposalQueues::new(first, second), refused: Arc::default() }
        }

        /// The ops from 100 on are records.
        fn queue(&self, number: u32, bytes: usize) {
            let refused = Arc::clone(&self.refused);
            let responder = Responder::Callback(Box::new(move |_| refused.lock().push(number)));
            let proposal = Proposal { op: ShardOp::DropBefore { day: number }, due: Instant::now(), bytes, responder };
            assert!(self.senders[usize::from(number >= 100)].try_send(proposal).is_ok());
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
        let in_flight = fixture.expect(&[2, 100]);
        assert!(fixture.queues.next_due().now_or_never().is_none());
        fixture.queue(3, 10);
        fixture.expect(&[3]);
        drop(in_flight);
        fixture.expect(&[101]);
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
