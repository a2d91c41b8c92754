//! Calls that this node makes on one connection: who waits for which answer, and whether there is still somebody to give it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{
    codec,
    peer::{
        PeerCall,
        frame::{Kind, MAX_MESSAGE},
    },
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{
    PeerError,
    connection::{Connection, Reader},
    frame::{Message, Received},
    server::ALIVE_EVERY,
};

/// A peer that was asked and says nothing for so long is gone: it would have said at least that it lives, four times.
const SILENCE: Duration = Duration::from_secs(2);
const _: () = assert!(SILENCE.as_millis() >= 4 * ALIVE_EVERY.as_millis());
/// It is given up at the second look that finds it silent: this process may have stood still, and what came be unread.
const SECOND_LOOK: Duration = Duration::from_millis(100);

type Reply = Result<Vec<u8>, PeerError>;

/// A connection on which this node calls.
pub(super) struct Calls {
    connection: Arc<Connection>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last: u64,
    waiting: HashMap<u64, oneshot::Sender<Reply>>,
    silence: Silence,
    /// No call is made on it any more; it is closed after the last answer.
    is_retired: bool,
    has_ended: bool,
}

impl Calls {
    pub fn new(connection: Arc<Connection>) -> Arc<Self> {
        Arc::new(Self { connection, state: Mutex::default() })
    }

    pub fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    pub fn close(&self, why: &str) {
        self.connection.close(why);
    }

    /// Lets calls under way have their answers, then closes.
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

    pub fn under_way(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Sends `call`, whose encoding has `size` bytes, and waits for its answer, until `deadline`, which is `within` from the
    /// beginning.
    ///
    /// # Errors
    /// [`PeerError`].
    pub async fn ask<C: PeerCall>(
        &self,
        call: &C,
        size: usize,
        deadline: Instant,
        within: Duration,
    ) -> Result<C::Answer, PeerError> {
        if size > MAX_MESSAGE {
            return Err(PeerError::Refused(format!("call of {size} bytes exceeds the {MAX_MESSAGE}-byte limit")));
        }
        let busy = || PeerError::Unreachable(format!("call timed out after {within:?} waiting to be sent"));
        let room = timeout_at(deadline, self.connection.room(size)).await.map_err(|_| busy())?;
        let room = room.ok_or_else(not_sent)?;

        let (tell, answer) = oneshot::channel();
        let number = self.begin(tell)?;
        let mut waiting = Waiting { calls: self, number, is_over: false };
        let message =
            Message { kind: Kind::Call, call: C::ID, number, body: codec::encode(call).into(), room: Some(room) };
        self.connection.send(message).map_err(|_| not_sent())?;

        let Some(reply) = self.answer(answer, deadline).await else {
            return Err(if waiting.give_up() { busy() } else { PeerError::Timeout(within) });
        };
        waiting.is_over = true;
        codec::decode(&reply?).map_err(|error| PeerError::Lost(format!("failed to decode response: {error}")))
    }

    /// Returns the call's number.
    fn begin(&self, tell: oneshot::Sender<Reply>) -> Result<u64, PeerError> {
        let mut state = self.state.lock();
        if state.has_ended || state.is_retired {
            return Err(not_sent());
        }
        state.silence.asked(Instant::now(), self.connection.heard());
        state.last += 1;
        let number = state.last;
        state.waiting.insert(number, tell);
        Ok(number)
    }

    /// `None`: not before `deadline`.
    async fn answer(&self, mut answer: oneshot::Receiver<Reply>, deadline: Instant) -> Option<Reply> {
        let mut look = Instant::now() + SILENCE;
        loop {
            match timeout_at(look.min(deadline), &mut answer).await {
                Ok(reply) => {
                    return Some(reply.unwrap_or_else(|_| Err(PeerError::Lost("response channel closed".to_owned()))));
                }
                Err(_elapsed) => {
                    let now = Instant::now();
                    let next = self.state.lock().silence.look(now, self.connection.heard());
                    look = next.unwrap_or_else(|| {
                        // The reader tells everybody who waits, this call too.
                        self.close("peer heartbeat timed out");
                        now + SILENCE
                    });
                    if now >= deadline {
                        return None;
                    }
                }
            }
        }
    }

    /// Hands out answers until the connection ends.
    pub async fn hear(self: Arc<Self>, mut reader: Reader) {
        let why = loop {
            match reader.next(|number| self.state.lock().waiting.contains_key(&number)) {
                Ok(Some(received)) => self.heard(received),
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
        for (number, tell) in waiting {
            let error = if not_begun.contains(&number) { not_sent() } else { PeerError::Lost(why.clone()) };
            // Who has given up does not want to know.
            drop(tell.send(Err(error)));
        }
    }

    fn heard(&self, Received { kind, call, number, body }: Received) {
        let reply = match kind {
            Kind::Answer => Ok(body),
            Kind::Unserved => Err(PeerError::Unserved(call)),
            Kind::Failed => Err(PeerError::Lost("peer failed while handling the call".to_owned())),
            // That it was heard is all there is to it.
            Kind::Alive | Kind::Call | Kind::Withdrawn => return,
        };
        if let Some(tell) = self.remove(number) {
            drop(tell.send(reply));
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
        removed
    }
}

const RETIRED: &str = "connection is no longer in use";

fn not_sent() -> PeerError {
    PeerError::Unreachable("the connection was closed before the call was sent".to_owned())
}

/// A call under way. Who drops it early leaves nothing behind.
struct Waiting<'a> {
    calls: &'a Calls,
    number: u64,
    is_over: bool,
}

impl Waiting<'_> {
    /// True if nothing of the call was sent.
    fn give_up(&mut self) -> bool {
        self.is_over = true;
        self.calls.remove(self.number).is_some() && self.calls.connection.withdraw(self.number)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.give_up();
        }
    }
}

/// Notices a peer that is gone without a word: whoever lives says so every [`ALIVE_EVERY`] while it works for somebody.
#[derive(Debug, Default)]
struct Silence {
    /// When something was asked for the first time after the peer was heard.
    asked: Option<Instant>,
    /// The first look that found it silent for too long.
    found: Option<Instant>,
}

impl Silence {
    fn asked(&mut self, now: Instant, heard: Instant) {
        if self.asked.is_none_or(|asked| asked <= heard) {
            *self = Self { asked: Some(now), found: None };
        }
    }

    /// When to look again; `None`: the peer is gone.
    fn look(&mut self, now: Instant, heard: Instant) -> Option<Instant> {
        let since = self.asked.map_or(heard, |asked| asked.max(heard));
        if now < since + SILENCE {
            self.found = None;
            return Some(since + SILENCE);
        }
        let second = *self.found.get_or_insert(now) + SECOND_LOOK;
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
        let mut silence = Silence::default();
        silence.asked(start + 5 * SECOND, start);
        assert_eq!(silence.look(start + 6 * SECOND, start), Some(start + 7 * SECOND));
        let second = start + 8 * SECOND + SECOND_LOOK;
        assert_eq!(silence.look(start + 8 * SECOND, start), Some(second));
        assert_eq!(silence.look(second, start), None);
        // What it had sent meanwhile was read between the looks.
        assert_eq!(silence.look(second, second), Some(second + SILENCE));
    }

    #[test]
    fn calls_that_give_up_early_find_out_together() {
        let start = Instant::now();
        let mut silence = Silence::default();
        let mut gone = None;
        for tick in 0..100 {
            let asked = start + tick * SECOND / 20;
            silence.asked(asked, start);
            if silence.look(asked + SECOND / 25, start).is_none() {
                gone = gone.or(Some(tick));
            }
        }
        let gone = gone.expect("it is gone");
        assert!((40..=44).contains(&gone), "after {gone} twentieths of a second");
    }

    #[test]
    fn an_idle_peer_may_be_silent() {
        let start = Instant::now();
        let mut silence = Silence::default();
        silence.asked(start, start);
        let answered = start + SECOND;
        silence.asked(start + 60 * SECOND, answered);
        assert_eq!(silence.look(start + 61 * SECOND, answered), Some(start + 62 * SECOND));
    }
}
