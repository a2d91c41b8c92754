//! Outbound calls on one connection: matches responses to callers and detects an unresponsive peer.

use std::{collections::HashMap, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::peer::{
    Lane,
    frame::{Kind, MAX_MESSAGE},
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, oneshot},
    time::{Instant, timeout_at},
};

use super::{
    PeerError,
    connection::{Connection, Reader},
    frame::{Message, Received},
    handshake::Key,
    server::KEEPALIVE_INTERVAL,
    transfer::{Deadline, Observation, Progress, Transfer},
};

/// A peer with pending calls is considered dead after this much silence, which is at least four missed keepalives.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
const _: () = assert!(KEEPALIVE_TIMEOUT.as_millis() >= 4 * KEEPALIVE_INTERVAL.as_millis());
/// Delay before a timeout is confirmed. This process may have been paused, leaving received data unread.
const RECHECK_DELAY: Duration = Duration::from_millis(100);

pub(super) type Reply = Result<Vec<u8>, PeerError>;

/// A call without its type, so that the code that sends calls is compiled once.
pub(super) struct Request<'a> {
    pub call: u16,
    pub lane: Lane,
    /// The length of what `encode` returns.
    pub size: usize,
    /// Called once the connection has capacity, so that waiting calls hold no second copy.
    pub encode: &'a (dyn Fn() -> Vec<u8> + Sync),
    pub mode: Mode<'a>,
}

#[derive(Clone, Copy)]
pub(super) enum Mode<'a> {
    Plain,
    /// Notifies when the call enters the send queue.
    Paced(&'a Notify),
    Transfer(Transfer<'a>),
}

/// An outbound connection and its pending calls.
pub(super) struct Calls {
    connection: Arc<Connection>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last: u64,
    waiting: HashMap<u64, Waiting>,
    /// When a frame of any large response last arrived.
    last_frame: Option<Instant>,
    detector: FailureDetector,
    /// The connection takes no new calls and closes after the last response.
    is_retired: bool,
    has_ended: bool,
}

struct Waiting {
    sender: oneshot::Sender<Reply>,
    /// When a frame of the response last arrived.
    last_frame: Option<Instant>,
}

impl Calls {
    pub fn new(connection: Arc<Connection>) -> Arc<Self> {
        Arc::new(Self { connection, state: Mutex::default() })
    }

    pub fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    pub fn key(&self) -> Key {
        self.connection.key
    }

    pub fn close(&self, why: &str) {
        self.connection.close(why);
    }

    /// Closes the connection once in-flight calls have completed.
    pub fn retire(&self) {
        let is_unused = {
            let mut state = self.state.lock();
            state.is_retired = true;
            state.waiting.is_empty()
        };
        if is_unused {
            self.close(RETIRED);
        }
    }

    pub fn in_flight(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Sends `request` and waits for the response until `deadline`, which the progress of a transfer postpones.
    /// `within` is the original timeout.
    ///
    /// # Errors
    /// [`PeerError`].
    pub async fn ask(&self, request: &Request<'_>, deadline: Instant, within: Duration) -> Reply {
        let Request { call, size, encode, mode, .. } = *request;
        if size > MAX_MESSAGE {
            return Err(PeerError::Refused(format!("call of {size} bytes exceeds the {MAX_MESSAGE}-byte limit")));
        }
        let busy = || PeerError::Unreachable(format!("call timed out after {within:?} waiting to be sent"));
        let mut deadline = match mode {
            Mode::Plain | Mode::Paced(_) => Deadline::Fixed(deadline),
            Mode::Transfer(transfer) => {
                Deadline::Stall(Progress::new(transfer, self.observe(None).acknowledged, deadline - within))
            }
        };
        let mut reserving = pin!(self.reserve(request));
        let permit = loop {
            match timeout_at(deadline.next_check(), &mut reserving).await {
                Ok(permit) => break permit.ok_or_else(not_sent)?,
                Err(_) if deadline.has_passed(Instant::now(), || self.observe(None)) => return Err(busy()),
                Err(_) => {}
            }
        };

        let (sender, answer) = oneshot::channel();
        let number = self.begin(sender)?;
        let mut waiting = CallGuard { calls: self, number, is_over: false };
        let is_urgent = matches!(mode, Mode::Transfer(transfer) if transfer.is_urgent);
        let message =
            Message { kind: Kind::Call, call, number, body: encode().into(), permit: Some(permit), is_urgent };
        self.connection.send(message).map_err(|_| not_sent())?;
        if let Mode::Paced(queued) = mode {
            queued.notify_one();
        }

        let Some(reply) = self.answer(number, answer, &mut deadline).await else {
            return Err(if waiting.give_up() { busy() } else { PeerError::Timeout(within) });
        };
        waiting.is_over = true;
        reply
    }

    async fn reserve(&self, request: &Request<'_>) -> Option<OwnedSemaphorePermit> {
        match request.mode {
            Mode::Paced(_) => self.connection.reserve_paced().await,
            Mode::Plain | Mode::Transfer(_) => self.connection.reserve(request.size).await,
        }
    }

    /// The progress of the call `number`, or of one that is not queued yet.
    fn observe(&self, number: Option<u64>) -> Observation {
        let (acknowledged, end) = self.connection.delivery(number);
        let state = self.state.lock();
        let own_frame = number.and_then(|number| state.waiting.get(&number)?.last_frame);
        Observation { acknowledged, end, own_frame, any_frame: state.last_frame }
    }

    /// Records a frame of the response to the call `number`. Returns whether its caller still waits.
    fn record_frame(&self, number: u64) -> bool {
        let (mut state, now) = (self.state.lock(), Some(Instant::now()));
        state.last_frame = now;
        let Some(waiting) = state.waiting.get_mut(&number) else { return false };
        waiting.last_frame = now;
        true
    }

    /// Registers a pending call and returns its sequence number.
    fn begin(&self, sender: oneshot::Sender<Reply>) -> Result<u64, PeerError> {
        let mut state = self.state.lock();
        if state.has_ended || state.is_retired {
            return Err(not_sent());
        }
        state.detector.asked(Instant::now(), self.connection.last_read());
        state.last += 1;
        let number = state.last;
        state.waiting.insert(number, Waiting { sender, last_frame: None });
        Ok(number)
    }

    /// Waits for the response. Returns `None` if `deadline` passes first.
    async fn answer(
        &self,
        number: u64,
        mut answer: oneshot::Receiver<Reply>,
        deadline: &mut Deadline<'_>,
    ) -> Option<Reply> {
        let mut check = Instant::now() + KEEPALIVE_TIMEOUT;
        loop {
            match timeout_at(check.min(deadline.next_check()), &mut answer).await {
                Ok(reply) => {
                    return Some(reply.unwrap_or_else(|_| Err(PeerError::Lost("response channel closed".to_owned()))));
                }
                Err(_elapsed) => {
                    let now = Instant::now();
                    let next = self.state.lock().detector.check(now, self.connection.last_read());
                    check = next.unwrap_or_else(|| {
                        // The reader task then fails all pending calls, including this one.
                        self.close("peer keepalive timed out");
                        now + KEEPALIVE_TIMEOUT
                    });
                    if deadline.has_passed(now, || self.observe(Some(number))) {
                        return None;
                    }
                }
            }
        }
    }

    /// Dispatches responses until the connection closes.
    pub async fn read_responses(self: Arc<Self>, mut reader: Reader) {
        let why = loop {
            match reader.next(|number| self.record_frame(number)) {
                Ok(Some(received)) => self.dispatch(received),
                Ok(None) => {
                    if let Err(error) = reader.fill().await {
                        break error;
                    }
                }
                Err(error) => break error,
            }
        };
        let (why, not_begun) = self.connection.end(&why.to_string());
        let waiting = {
            let mut state = self.state.lock();
            state.has_ended = true;
            std::mem::take(&mut state.waiting)
        };
        for (number, Waiting { sender, .. }) in waiting {
            let error = if not_begun.contains(&number) { not_sent() } else { PeerError::Lost(why.clone()) };
            // The caller may have stopped waiting.
            drop(sender.send(Err(error)));
        }
    }

    fn dispatch(&self, Received { kind, call, number, body }: Received) {
        let reply = match kind {
            Kind::Answer => Ok(body),
            Kind::Unserved => Err(PeerError::Unserved(call)),
            Kind::Failed => Err(PeerError::Lost("peer failed while handling the call".to_owned())),
            // These only refresh the time of the last read.
            Kind::Alive | Kind::Call | Kind::Withdrawn => return,
        };
        if let Some(sender) = self.remove(number) {
            drop(sender.send(reply));
        }
    }

    fn remove(&self, number: u64) -> Option<oneshot::Sender<Reply>> {
        let (removed, is_last) = {
            let mut state = self.state.lock();
            (state.waiting.remove(&number), state.is_retired && state.waiting.is_empty())
        };
        if is_last {
            self.close(RETIRED);
        }
        removed.map(|waiting| waiting.sender)
    }
}

const RETIRED: &str = "connection is no longer in use";

fn not_sent() -> PeerError {
    PeerError::Unreachable("the connection was closed before the call was sent".to_owned())
}

/// Cancels an in-flight call when dropped before completion.
struct CallGuard<'a> {
    calls: &'a Calls,
    number: u64,
    is_over: bool,
}

impl CallGuard<'_> {
    /// True if nothing of the call was sent.
    fn give_up(&mut self) -> bool {
        self.is_over = true;
        self.calls.remove(self.number).is_some() && self.calls.connection.withdraw(self.number)
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.give_up();
        }
    }
}

/// Detects an unresponsive peer. A live peer sends a keepalive every [`KEEPALIVE_INTERVAL`] while it handles calls.
#[derive(Debug, Default)]
struct FailureDetector {
    /// Time of the first call since data was last received.
    asked: Option<Instant>,
    /// When a check first found the timeout exceeded.
    found: Option<Instant>,
}

impl FailureDetector {
    fn asked(&mut self, now: Instant, last_read: Instant) {
        if self.asked.is_none_or(|asked| asked <= last_read) {
            *self = Self { asked: Some(now), found: None };
        }
    }

    /// Returns when to check again, or `None` if the peer has timed out.
    fn check(&mut self, now: Instant, last_read: Instant) -> Option<Instant> {
        let since = self.asked.map_or(last_read, |asked| asked.max(last_read));
        if now < since + KEEPALIVE_TIMEOUT {
            self.found = None;
            return Some(since + KEEPALIVE_TIMEOUT);
        }
        let second = *self.found.get_or_insert(now) + RECHECK_DELAY;
        (now < second).then_some(second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_peer_is_gone_when_two_looks_find_it_silent() {
        let start = Instant::now();
        let mut detector = FailureDetector::default();
        detector.asked(start + 5 * SECOND, start);
        assert_eq!(detector.check(start + 6 * SECOND, start), Some(start + 7 * SECOND));
        let second = start + 8 * SECOND + RECHECK_DELAY;
        assert_eq!(detector.check(start + 8 * SECOND, start), Some(second));
        assert_eq!(detector.check(second, start), None);
        // What it had sent meanwhile was read between the looks.
        assert_eq!(detector.check(second, second), Some(second + KEEPALIVE_TIMEOUT));
    }

    #[test]
    fn calls_that_give_up_early_find_out_together() {
        let start = Instant::now();
        let mut detector = FailureDetector::default();
        let mut gone = None;
        for tick in 0..100 {
            let asked = start + tick * SECOND / 20;
            detector.asked(asked, start);
            if detector.check(asked + SECOND / 25, start).is_none() {
                gone = gone.or(Some(tick));
            }
        }
        let gone = gone.expect("it is gone");
        assert!((40..=44).contains(&gone), "after {gone} twentieths of a second");
    }

    #[test]
    fn an_idle_peer_may_be_silent() {
        let start = Instant::now();
        let mut detector = FailureDetector::default();
        detector.asked(start, start);
        let answered = start + SECOND;
        detector.asked(start + 60 * SECOND, answered);
        assert_eq!(detector.check(start + 61 * SECOND, answered), Some(start + 62 * SECOND));
    }
}
