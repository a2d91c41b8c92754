//! Splits messages into interleaved frames and reassembles them, bounding partially received data. No I/O.

use std::collections::{HashMap, HashSet, VecDeque};

use bytes::Bytes;
use protocol::peer::frame::{Header, Kind, MAX_CHUNK, MAX_MESSAGE};
use tokio::sync::OwnedSemaphorePermit;

/// An outgoing message.
#[derive(Debug)]
pub(super) struct Message {
    pub kind: Kind,
    /// The call's type id, which the response repeats.
    pub call: u16,
    pub number: u64,
    pub body: Bytes,
    /// Send queue capacity, released with the last frame.
    #[allow(dead_code, reason = "held for its drop")]
    pub permit: Option<OwnedSemaphorePermit>,
    pub is_urgent: bool,
}

impl Message {
    pub fn new(kind: Kind, call: u16, number: u64, body: Bytes) -> Self {
        Self { kind, call, number, body, permit: None, is_urgent: false }
    }
}

/// The send queue of a connection. Messages send one frame each, round-robin, and an urgent one every second frame.
#[derive(Debug, Default)]
pub(super) struct Queue {
    turns: VecDeque<Queued>,
    /// Large messages waiting for reassembly capacity at the peer, oldest first.
    held: VecDeque<Queued>,
    /// Total size of the large messages in `turns`, which the peer must buffer.
    begun: usize,
}

#[derive(Debug)]
struct Queued {
    message: Message,
    /// Original size of the body.
    size: usize,
}

impl Queued {
    fn is_large(&self) -> bool {
        self.size > MAX_CHUNK
    }

    fn is_untouched(&self) -> bool {
        self.message.body.len() == self.size
    }
}

impl Queue {
    pub fn push(&mut self, message: Message) {
        let queued = Queued { size: message.body.len(), message };
        if queued.is_large() {
            self.held.push_back(queued);
            self.admit();
        } else {
            self.schedule(queued);
        }
    }

    fn schedule(&mut self, queued: Queued) {
        if !queued.message.is_urgent {
            return self.turns.push_back(queued);
        }
        // One ordinary message goes first, and so do withdrawals, which free the peer's buffer.
        let ordinary = self.turns.iter().position(|other| !other.message.is_urgent);
        let withdrawal = self.turns.iter().rposition(|other| other.message.kind == Kind::Withdrawn);
        let at = ordinary.max(withdrawal).map_or(self.turns.len(), |before| before + 1);
        self.turns.insert(at, queued);
    }

    /// Admits held messages in FIFO order, so that medium-sized ones cannot starve the largest.
    fn admit(&mut self) {
        while self.held.front().is_some_and(|first| self.begun + first.size <= MAX_MESSAGE) {
            let Some(admitted) = self.held.pop_front() else { break };
            self.begun += admitted.size;
            self.schedule(admitted);
        }
    }

    fn ended(&mut self, size: usize) {
        if size > MAX_CHUNK {
            self.begun -= size;
            self.admit();
        }
    }

    /// The next frame: its header and what it holds of the message.
    pub fn next(&mut self) -> Option<(Header, Bytes)> {
        let mut queued = self.turns.pop_front()?;
        let Message { kind, call, number, ref mut body, .. } = queued.message;
        // No body is larger than `MAX_MESSAGE`, which fits.
        let header = Header { kind, call, number, left: body.len() as u32 };
        let chunk = body.split_to(header.chunk());
        if body.is_empty() {
            self.ended(queued.size);
        } else {
            self.schedule(queued);
        }
        Some((header, chunk))
    }

    pub fn is_empty(&self) -> bool {
        // `held` is non-empty only while `turns` is.
        self.turns.is_empty()
    }

    pub fn contains(&self, number: u64) -> bool {
        self.turns.iter().chain(&self.held).any(|queued| queued.message.number == number)
    }

    /// Cancels the unsent part of a message. Returns true if none of it was sent.
    pub fn withdraw(&mut self, number: u64) -> bool {
        if let Some(at) = self.held.iter().position(|queued| queued.message.number == number) {
            self.held.remove(at);
            self.admit();
            return true;
        }
        let Some(at) = self.turns.iter().position(|queued| queued.message.number == number) else { return false };
        let queued = &mut self.turns[at];
        let (size, untouched) = (queued.size, queued.is_untouched());
        if untouched {
            self.turns.remove(at);
        } else {
            // Keep the queue position, so that the peer frees its buffer before newly admitted messages arrive.
            let message = Message::new(Kind::Withdrawn, 0, number, Bytes::new());
            *queued = Queued { message, size: 0 };
        }
        self.ended(size);
        untouched
    }

    /// Empties the queue. Returns the numbers of messages of which nothing was sent.
    pub fn give_up(&mut self) -> HashSet<u64> {
        let all = std::mem::take(self);
        let untouched = all.turns.into_iter().chain(all.held).filter(Queued::is_untouched);
        untouched.map(|queued| queued.message.number).collect()
    }
}

/// A completely received message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Received {
    pub kind: Kind,
    pub call: u16,
    pub number: u64,
    pub body: Vec<u8>,
}

/// The partially received messages of a connection.
#[derive(Debug, Default)]
pub(super) struct Parts {
    parts: HashMap<u64, Part>,
    /// Sum of their full sizes.
    begun: usize,
}

/// A partially received message.
#[derive(Debug)]
pub(super) struct Part {
    pub body: Vec<u8>,
    size: usize,
    left: usize,
}

/// The peer violated the framing rules that [`Queue`] follows.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FramingError {
    #[error("out-of-sequence frame in {0}: unexpected remaining length {1}")]
    OutOfSequence(Kind, u32),
    #[error("partially received messages exceed the {MAX_MESSAGE}-byte limit")]
    LimitExceeded,
}

impl Parts {
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Takes out or creates the message that `header` belongs to. The caller appends the frame's bytes to its body.
    ///
    /// # Errors
    /// [`FramingError`], after which the connection is unusable.
    pub fn begin(&mut self, header: &Header) -> Result<Part, FramingError> {
        let left = header.left as usize;
        if header.kind == Kind::Withdrawn {
            return Ok(Part { body: Vec::new(), size: 0, left });
        }
        match self.parts.remove(&header.number) {
            Some(part) if part.left == left => Ok(part),
            Some(_) => Err(FramingError::OutOfSequence(header.kind, header.left)),
            None => {
                if left > MAX_CHUNK {
                    self.begun += left;
                }
                if self.begun > MAX_MESSAGE {
                    return Err(FramingError::LimitExceeded);
                }
                // Pages are committed on first write, so a declared length that is never sent costs no memory.
                Ok(Part { body: Vec::with_capacity(left), size: left, left })
            }
        }
    }

    /// Completes a frame and returns the message if this was its last. Partial data is discarded unless `wanted`.
    pub fn end(&mut self, header: &Header, mut part: Part, wanted: bool) -> Option<Received> {
        let Header { kind, call, number, .. } = *header;
        if kind == Kind::Withdrawn {
            self.begun -= self.parts.remove(&number).map_or(0, |part| part.size);
            return None;
        }
        part.left -= header.chunk();
        if part.left > 0 {
            if !wanted {
                part.body = Vec::new();
            }
            self.parts.insert(number, part);
            return None;
        }
        if part.size > MAX_CHUNK {
            self.begun -= part.size;
        }
        Some(Received { kind, call, number, body: part.body })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: usize = 1 << 20;

    fn message(number: u64, size: usize) -> Message {
        let mut body = vec![number as u8; size];
        for at in (0..size).step_by(1000) {
            body[at] = (at / 1000) as u8;
        }
        Message::new(Kind::Call, 7, number, body.into())
    }

    fn receive(parts: &mut Parts, header: &Header, chunk: &[u8]) -> Option<Received> {
        let mut part = parts.begin(header).expect("order");
        part.body.extend_from_slice(chunk);
        parts.end(header, part, true)
    }

    /// Numbers in the order in which messages are whole.
    fn deliver(queue: &mut Queue, parts: &mut Parts) -> Vec<u64> {
        let mut whole = Vec::new();
        while let Some((header, chunk)) = queue.next() {
            if let Some(received) = receive(parts, &header, &chunk) {
                assert_eq!(received.body, message(received.number, received.body.len()).body);
                whole.push(received.number);
            }
        }
        assert_eq!((queue.begun, parts.begun, parts.is_empty()), (0, 0, true));
        whole
    }

    #[test]
    fn a_small_message_passes_between_the_pieces_of_a_large_one() {
        let (mut queue, mut parts) = (Queue::default(), Parts::default());
        queue.push(message(1, 48 * MIB));
        for _ in 0..3 {
            let (header, chunk) = queue.next().expect("a frame");
            assert_eq!(receive(&mut parts, &header, &chunk), None);
        }
        queue.push(message(2, 10));
        queue.push(message(3, 0));
        assert_eq!(queue.next().expect("its turn").0.number, 1);
        assert_eq!(queue.next().expect("its turn").0.number, 2);
        assert_eq!(queue.next().expect("its turn").0.number, 3);
    }

    #[test]
    fn an_urgent_message_gets_every_second_frame() {
        let mut queue = Queue::default();
        (1..=4).for_each(|number| queue.push(message(number, MIB)));
        queue.push(Message { is_urgent: true, ..message(9, 3 * MAX_CHUNK) });
        assert_eq!([(); 8].map(|()| queue.next().expect("a frame").0.number), [1, 9, 2, 9, 3, 9, 4, 1]);
    }

    #[test]
    fn a_peer_is_sent_no_more_at_once_than_it_has_room_for() {
        let (mut queue, mut parts) = (Queue::default(), Parts::default());
        for (number, size) in [(1, 40 * MIB), (2, 30 * MIB), (3, MIB), (4, 5)] {
            queue.push(message(number, size));
        }
        // The third has room, but does not overtake the second, which might wait for ever then.
        assert_eq!(deliver(&mut queue, &mut parts), [4, 1, 3, 2]);
    }

    #[test]
    fn a_message_is_withdrawn_whole_or_in_part() {
        let (mut queue, mut parts) = (Queue::default(), Parts::default());
        queue.push(message(1, 60 * MIB));
        queue.push(message(2, 10 * MIB));
        queue.push(message(3, 5));
        assert!(queue.withdraw(3), "nothing of it was sent");
        let (header, chunk) = queue.next().expect("a frame");
        assert_eq!(receive(&mut parts, &header, &chunk), None);
        assert!(!queue.withdraw(1), "a part of it was sent");
        assert!(!queue.withdraw(9), "there is none");
        assert_eq!(deliver(&mut queue, &mut parts), [2]);
        queue.push(message(4, 60 * MIB));
        queue.push(message(5, 10 * MIB));
        assert!(queue.withdraw(5), "it was held");
        assert!(queue.withdraw(4));
        assert_eq!(deliver(&mut queue, &mut parts), [0; 0]);
    }

    #[test]
    fn what_was_not_begun_is_known_at_the_end() {
        let mut queue = Queue::default();
        for (number, size) in [(1, 60 * MIB), (2, 10 * MIB), (3, 5), (4, 0)] {
            queue.push(message(number, size));
        }
        queue.next();
        assert_eq!(queue.give_up(), HashSet::from([2, 3, 4]));
        assert!(queue.is_empty());
    }

    #[test]
    fn nothing_is_kept_of_what_nobody_waits_for() {
        let mut parts = Parts::default();
        let header = |left| Header { kind: Kind::Answer, call: 0, number: 1, left };
        let left = 3 * MAX_CHUNK as u32;
        let mut part = parts.begin(&header(left)).expect("order");
        part.body.resize(MAX_CHUNK, 0);
        assert_eq!(parts.end(&header(left), part, false), None);
        assert_eq!(parts.parts[&1].body.capacity(), 0);
    }

    #[test]
    fn a_peer_that_breaks_the_order_is_found_out() {
        let header = |number, left: usize| Header { kind: Kind::Call, call: 0, number, left: left as u32 };
        let mut parts = Parts::default();
        let first = header(1, 40 * MIB);
        let part = parts.begin(&first).expect("order");
        assert_eq!(parts.end(&first, part, true), None);
        assert_eq!(parts.begin(&header(2, 40 * MIB)).expect_err("too much"), FramingError::LimitExceeded);
        assert!(matches!(parts.begin(&header(1, 5)), Err(FramingError::OutOfSequence(..))));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn all_messages_arrive_whole(sizes in prop::collection::vec(0..5 * MAX_CHUNK, 0..20), taken in 0..30_usize) {
            let (mut queue, mut parts) = (Queue::default(), Parts::default());
            let mut whole = 0;
            for (number, size) in sizes.iter().enumerate() {
                queue.push(message(number as u64, *size));
                if number % 3 == 0 {
                    for _ in 0..taken {
                        let Some((header, chunk)) = queue.next() else { break };
                        whole += usize::from(receive(&mut parts, &header, &chunk).is_some());
                    }
                }
            }
            whole += deliver(&mut queue, &mut parts).len();
            prop_assert_eq!(whole, sizes.len());
        }

        #[test]
        fn no_order_of_frames_panics(headers in prop::collection::vec((1..7_u8, 0..4_u64, 0..5_u32), 0..50)) {
            let mut parts = Parts::default();
            for (kind, number, left) in headers {
                let mut bytes = Header { kind: Kind::Call, call: 0, number, left: left * 50_000 }.encode();
                bytes[1] = kind;
                let header = Header::decode(&bytes).expect("a header");
                let Ok(mut part) = parts.begin(&header) else { break };
                part.body.resize(part.body.len() + header.chunk(), 0);
                parts.end(&header, part, true);
            }
        }
    }
}
