//! Batches the proposals to one shard: queued ops become one log entry, and a few entries are in flight at once.
//!
//! An entry costs Raft one fsync and about a dozen thread wake-ups, whether it holds one op or five hundred. So ops
//! that arrive while an entry is written form the next batch. Activation records, whose callers already have their
//! responses, linger briefly; any other op flushes the batch. If the leader is remote, the batch is forwarded in one
//! call.
//!
//! Large requests and the records of blocking calls have queues of their own, so that a burst of them does not delay other
//! writes.

mod bulk_window;
mod queues;
pub(super) mod stamp;

use std::{pin::pin, sync::Arc, time::Duration};

use openraft::{
    RaftMetrics, async_runtime::WatchReceiver, impls::ProgressResponder, type_config::alias::OneshotReceiverOf,
};
use protocol::{
    NodeId, ShardId, codec,
    command::{Reply, ShardOp, ShardReply},
    peer::leader::{NotDone, ProposeOps},
};
use raft_store::{GroupId, TypeConfig};
use tokio::{
    runtime::Handle,
    sync::{
        Mutex, Notify, Semaphore,
        mpsc::{self, error::TrySendError},
        oneshot,
    },
    task::JoinHandle,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use whisp_base::{background::loops, clock, task};

use self::bulk_window::BulkWindow;
use self::queues::{EntryBatch, FULL_ENTRY, Proposal, ProposalQueues, Responder};
pub(super) use self::{bulk_window::BulkInFlight, queues::LARGE_OP};
use super::{
    Groups, MAX_COMMAND, PROPOSE_TIMEOUT, ProposeError,
    leader::{ATTEMPT_TIMEOUT, Leader, is_alone, not_written},
    timers::NodeTimers,
};

/// Concurrent entries per shard: enough to hide the fsync latency, few enough to let batches fill.
const ENTRIES_IN_FLIGHT: usize = 4;
/// A batch of this size indicates load, so the next batch keeps filling until this one is written. Sending it earlier
/// would gain little, as nearby followers get one append at a time.
const MANY_OPS: usize = 4;
/// Longest wait for the previous entry after an op is due. With [`BATCH_LINGER`] that makes 10 ms.
const PREVIOUS_ENTRY_WAIT: Duration = Duration::from_millis(6);
/// Callbacks get a timeout after this long, since a leader without a quorum may never commit the entry.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of timed-out entries that may release their in-flight permit. A leader without a quorum soon rejects writes,
/// so it has few; a stalled disk may cause more.
const LATE_ENTRIES: usize = 16;
/// How long a record waits for others. A record must be proposed within 10 ms of its logs.
const BATCH_LINGER: Duration = Duration::from_millis(4);
/// Bytes of pending ops in one queue at which backpressure starts.
const QUEUE_BYTES: usize = 32 << 20;
/// What an op takes in memory beside its encoded bytes, so that small ones are bounded too.
const OP_BYTES: usize = 1 << 10;
/// Queue slots for ops submitted with a callback. Submitters apply their own, usually lower, limits.
const CALLBACK_SLOTS: usize = 8192;

/// The result of proposing an op.
pub type Outcome = Result<ShardReply, ProposeError>;
type Written = openraft::raft::ClientWriteResult<TypeConfig>;

/// Which of a proposer's queues an op joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// A client or other work waits for the op.
    Awaited,
    /// A client waits for the op, which is large. No other op relies on following it.
    Large,
    /// The op belongs to the record of a blocking call, whose client has its response, or must follow all such records.
    Record,
}

#[derive(Clone)]
struct QueueSender {
    proposals: mpsc::Sender<Proposal>,
    /// Byte budget for the ops of waiting callers. Ops with a callback are bounded by their submitters.
    capacity: Arc<Semaphore>,
}

impl QueueSender {
    fn new() -> (Self, mpsc::Receiver<Proposal>) {
        let (proposals, receiver) = mpsc::channel(QUEUE_BYTES / OP_BYTES + CALLBACK_SLOTS);
        (Self { proposals, capacity: Arc::new(Semaphore::new(QUEUE_BYTES)) }, receiver)
    }
}

/// Handle to the proposer of one shard.
#[derive(Clone)]
pub struct Proposer {
    /// By [`Priority`].
    queues: [QueueSender; 3],
    window: Arc<BulkWindow>,
    /// Ends the batch linger when an op cannot wait. Records alone cause no wake-up before they are due.
    urgent: Arc<Notify>,
    timers: Arc<NodeTimers>,
}

impl Proposer {
    /// Starts the proposer of `shard` on the current runtime; it ends with the groups.
    pub fn start(groups: &Groups, shard: ShardId) -> Self {
        let (awaited, awaited_receiver) = QueueSender::new();
        let (large, large_receiver) = QueueSender::new();
        let (records, record_receiver) = QueueSender::new();
        let window: Arc<BulkWindow> = Arc::default();
        let queues = ProposalQueues::new([awaited_receiver, large_receiver, record_receiver], Arc::clone(&window));
        let urgent = Arc::new(Notify::new());
        let state = (groups.clone(), Arc::new(Mutex::new(queues)), Arc::clone(&urgent));
        loops::PROPOSER.spawn(&Handle::current(), state, move |(groups, queue, urgent)| async move {
            let mut queue = queue.lock().await;
            groups.stopped().run_until_cancelled(run(groups, shard, &mut queue, urgent)).await;
        });
        Self { queues: [awaited, large, records], window, urgent, timers: Arc::clone(groups.timers()) }
    }

    /// Proposes `op` and waits until it is applied, at most [`PROPOSE_TIMEOUT`] on fast disks and links. Every op may be
    /// proposed again.
    ///
    /// # Errors
    /// [`ProposeError`]; after [`ProposeError::Timeout`] the outcome is unknown, after [`ProposeError::Busy`] nothing was
    /// proposed.
    pub async fn propose(&self, op: ShardOp) -> Result<ShardReply, ProposeError> {
        self.propose_within(op, Priority::Awaited, PROPOSE_TIMEOUT).await
    }

    /// Like [`Self::propose`], with another timeout. A shard without a leader fails the op sooner.
    pub(super) async fn propose_within(
        &self,
        op: ShardOp,
        priority: Priority,
        within: Duration,
    ) -> Result<ShardReply, ProposeError> {
        let bytes = codec::encoded_len(&op) as usize;
        if bytes > MAX_COMMAND {
            return Err(ProposeError::TooLarge { bytes });
        }
        let deadline = Instant::now() + self.timers.latency.extend(within);
        // An op is far below 4 GiB.
        let capacity =
            Arc::clone(&self.queues[priority as usize].capacity).acquire_many_owned((bytes + OP_BYTES) as u32);
        let capacity = timeout_at(deadline, capacity).await.map_err(|_| ProposeError::Busy)?;
        let capacity = capacity.map_err(|_| ProposeError::Stopped)?;
        let (reply, answer) = oneshot::channel();
        self.enqueue(op, priority, bytes, Responder::Caller(reply, capacity));
        match timeout_at(deadline, answer).await {
            Ok(answered) => answered.map_err(|_| ProposeError::Stopped)?,
            Err(_elapsed) => Err(ProposeError::Timeout),
        }
    }

    /// Queues `op` without waiting. `tell` is called with the outcome on the proposer's runtime. The caller must bound
    /// its pending ops, or it gets [`ProposeError::Busy`].
    pub fn submit(&self, op: ShardOp, tell: impl FnOnce(Outcome) + Send + 'static) {
        self.submit_as(op, Priority::Awaited, tell);
    }

    pub(super) fn submit_as(&self, op: ShardOp, priority: Priority, tell: impl FnOnce(Outcome) + Send + 'static) {
        let bytes = codec::encoded_len(&op) as usize;
        if bytes > MAX_COMMAND {
            return tell(Err(ProposeError::TooLarge { bytes }));
        }
        self.enqueue(op, priority, bytes, Responder::Callback(Box::new(tell)));
    }

    /// Waits for the turn of `ops`, which another node has forwarded to this leader, if any of them is large.
    pub(super) async fn admit_forwarded(&self, ops: &[ShardOp]) -> Option<BulkInFlight> {
        let sizes = ops.iter().map(|op| codec::encoded_len(op) as usize);
        let bytes: usize = sizes.filter(|size| *size >= LARGE_OP).sum();
        if bytes == 0 {
            return None;
        }
        Some(self.window.admit_forwarded(bytes).await)
    }

    /// Ends the linger of the queued records.
    pub(super) fn flush(&self) {
        self.urgent.notify_one();
    }

    fn enqueue(&self, op: ShardOp, priority: Priority, bytes: usize, responder: Responder) {
        let linger = if can_wait(&op) { BATCH_LINGER } else { Duration::ZERO };
        let proposal = Proposal { op, due: Instant::now() + linger, bytes, responder };
        match self.queues[priority as usize].proposals.try_send(proposal) {
            Ok(()) if linger.is_zero() => self.urgent.notify_one(),
            Ok(()) => {}
            Err(TrySendError::Full(refused)) => refused.responder.respond(Err(ProposeError::Busy)),
            Err(TrySendError::Closed(refused)) => refused.responder.respond(Err(ProposeError::Stopped)),
        }
    }
}

/// Whether `op` may linger because no client waits for its reply.
fn can_wait(op: &ShardOp) -> bool {
    matches!(op, ShardOp::Finish(_))
}

async fn run(groups: Groups, shard: ShardId, queues: &mut ProposalQueues, urgent: Arc<Notify>) {
    let in_flight = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT));
    let late = Arc::new(Semaphore::new(LATE_ENTRIES));
    let mut before: Option<JoinHandle<()>> = None;
    loop {
        // Acquire the permit first, so that ops arriving in the meantime fill the next entry.
        let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
        let Some(due) = queues.next_due().await else { return };
        if due > Instant::now() {
            // An old permit of `urgent` only ends this early.
            tokio::select! {
                () = sleep_until(due) => {}
                () = urgent.notified() => {}
            }
        }
        if let Some(before) = before.take() {
            // Proceed whether the previous entry was written or the wait timed out.
            let _ = timeout_at(due + PREVIOUS_ENTRY_WAIT, before).await;
        }
        let EntryBatch { ops, responders, bytes, bulk } = queues.take_entry();
        if ops.is_empty() {
            continue;
        }

        let begun = match groups.leader(GroupId::Shard(shard)) {
            Leader::Here(raft) if !clock::awaits_comparison() => {
                // Keep the ops for a retry after a leader change, unless there is no other member.
                let kept = (!is_alone(&raft)).then(|| ops.clone());
                let command = stamp::shard_command(ops);
                let (progress, written) = ProgressResponder::complete_only();
                match raft.client_write_ff(command, Some(progress)).await {
                    Ok(()) => Begun::Here { written, kept },
                    Err(fatal) => {
                        let error = ProposeError::Fatal(fatal.to_string());
                        responders.into_iter().for_each(|responder| responder.respond(Err(error.clone())));
                        continue;
                    }
                }
            }
            Leader::Here(_) | Leader::There(_) | Leader::Unknown => Begun::Elsewhere { ops },
        };
        let has_many = responders.len() >= MANY_OPS && bytes < FULL_ENTRY;
        let (groups, late) = (groups.clone(), Arc::clone(&late));
        let written = task::spawn(async move {
            let mut finishing = pin!(finish(&groups, shard, begun, responders.len()));
            let mut responders = Vec::from_iter(responders.into_iter().map(Some));
            let mut permit = permit;
            let outcome = match timeout(groups.timers().latency.extend(COMMIT_TIMEOUT), &mut finishing).await {
                Ok(outcome) => outcome,
                Err(_elapsed) => {
                    time_out_callbacks(&mut responders);
                    // The entry stays in the leader's log until it is committed or discarded.
                    permit = late.try_acquire_owned().unwrap_or(permit);
                    finishing.await
                }
            };
            if let Some(bulk) = bulk.filter(|_| outcome.is_ok()) {
                bulk.committed(&groups.timers().latency, replicated(groups.clone(), shard));
            }
            respond_all(responders, outcome);
            drop(permit);
        });
        before = has_many.then_some(written);
    }
}

/// Callers keep waiting, because they have their own timeouts.
fn time_out_callbacks(responders: &mut [Option<Responder>]) {
    let is_callback = |responder: &mut Responder| matches!(responder, Responder::Callback(_));
    let callbacks = responders.iter_mut().filter_map(|responder| responder.take_if(is_callback));
    callbacks.for_each(|callback| callback.respond(Err(ProposeError::Timeout)));
}

/// `responders` has one place for each op of the entry.
fn respond_all(responders: Vec<Option<Responder>>, outcome: Result<Vec<ShardReply>, ProposeError>) {
    match outcome {
        Ok(replies) => {
            let waiting =
                responders.into_iter().zip(replies).filter_map(|(responder, reply)| Some((responder?, reply)));
            waiting.for_each(|(responder, reply)| responder.respond(Ok(reply)));
        }
        Err(error) => responders.into_iter().flatten().for_each(|responder| responder.respond(Err(error.clone()))),
    }
}

/// An in-flight entry.
enum Begun {
    /// `kept`: its ops, for another leader.
    Here {
        written: OneshotReceiverOf<TypeConfig, Written>,
        kept: Option<Vec<ShardOp>>,
    },
    Elsewhere {
        ops: Vec<ShardOp>,
    },
}

/// Awaits the replies to the `count` ops of an entry. Ops are idempotent, so they are resent after a leader change.
async fn finish(groups: &Groups, shard: ShardId, begun: Begun, count: usize) -> Result<Vec<ShardReply>, ProposeError> {
    let ops = match begun {
        Begun::Elsewhere { ops } => ops,
        Begun::Here { written, kept } => match await_own_entry(groups, shard, written).await? {
            Ok(response) => match response.data {
                Reply::Shard(answers) if answers.len() == count => return Ok(answers),
                other => {
                    return Err(ProposeError::Fatal(format!("unexpected reply to a batch of {count} ops: {other:?}")));
                }
            },
            Err(refused) => match (not_written(&refused), kept) {
                (NotDone::Failed(cause), _) => return Err(ProposeError::Fatal(cause)),
                (_, Some(ops)) => ops,
                (_, None) => return Err(ProposeError::NotLeader(refused.to_string())),
            },
        },
    };
    groups.ask(&ProposeOps { shard, ops }, PROPOSE_TIMEOUT).await
}

/// Waits for an entry in this node's log while this node leads. The next leader may never reach it with the outcome.
async fn await_own_entry(
    groups: &Groups,
    shard: ShardId,
    written: OneshotReceiverOf<TypeConfig, Written>,
) -> Result<Written, ProposeError> {
    tokio::select! {
        biased;
        written = written => written.map_err(|_| ProposeError::Stopped),
        () = deposed(groups, shard) => Err(ProposeError::Timeout),
    }
}

/// Completes once every voter of `shard` that this node reaches has what is committed now, or at once if another node leads.
pub(super) async fn replicated(groups: Groups, shard: ShardId) {
    let Leader::Here(raft) = groups.leader(GroupId::Shard(shard)) else { return };
    let health = groups.health();
    let applied = raft.metrics().borrow_watched().last_applied;
    let is_replicated = |metrics: &RaftMetrics<TypeConfig>| {
        let matched = |voter: u64| metrics.replication.as_ref().and_then(|all| all.get(&voter).copied());
        let reached = metrics.membership_config.voter_ids().filter(|voter| !health.is_unreachable(NodeId(*voter)));
        reached.filter_map(matched).all(|matched| matched >= applied)
    };
    // An error means that the group has stopped.
    let _ = raft.wait(None).metrics(is_replicated, "replication to all voters").await;
}

/// Completes once an entry is late, and this node no longer leads `shard`.
pub(super) async fn deposed(groups: &Groups, shard: ShardId) {
    sleep(COMMIT_TIMEOUT).await;
    while groups.leads(shard) {
        sleep(ATTEMPT_TIMEOUT).await;
    }
}
