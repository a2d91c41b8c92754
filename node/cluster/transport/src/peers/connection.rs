//! An encrypted, message-oriented connection to a peer, inbound or outbound.
//!
//! A sender writes its message inline when the socket is idle, because a handoff to another thread costs more than
//! the rest of a call. A writer task sends whatever remains, in batches. On the bulk lane, both keep within a
//! [`Window`].

use std::{
    collections::HashSet,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::peer::{
    Lane,
    frame::{HEADER, Header, MAX_CHUNK, MAX_MESSAGE, SEAL},
    greeting::Introduction,
};
use rustix::net::Shutdown;
use snow::StatelessTransportState;
use tokio::{
    io::AsyncReadExt,
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{Notify, OwnedSemaphorePermit, Semaphore, TryAcquireError},
    task::yield_now,
    time::{Instant, timeout},
};

use super::{
    frame::{Message, Parts, Queue, Received},
    handshake::{Greeted, Key},
    socket,
    window::Window,
};

/// Send queue capacity in bytes. Single-frame messages have their own budget, so that large ones cannot block them.
const SMALL_CAPACITY: usize = 16 << 20;
const LARGE_CAPACITY: usize = MAX_MESSAGE + MESSAGE_BYTES;
/// Paced messages in the send queue. Other messages take turns with no more than these.
const PACED_MESSAGES: usize = 2;
/// Memory overhead charged per message.
const MESSAGE_BYTES: usize = 512;
/// A batch takes no more frames once it reaches this size.
const WRITE_BYTES: usize = 64 << 10;
/// Batches written before yielding, by an inline sender and by the writer task.
const WRITES_OF_SENDER: u32 = 2;
const WRITES_OF_TASK: u32 = 1;
/// A message sent this soon after a write is part of a burst and is left to the writer task for batching.
const BURST: Duration = Duration::from_micros(5);
/// Bytes read before yielding to other tasks.
const READ_BYTES: usize = 64 << 10;
/// Read buffer sizes for idle and busy connections.
const SMALL_BUFFER: usize = 8 << 10;
const LARGE_BUFFER: usize = 128 << 10;
/// The large buffer is released after this many consecutive reads that would fit the small one.
const SMALL_READS: u32 = 100;

/// Bytes exchanged with a node, over all connections.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    pub sent: AtomicU64,
    pub received: AtomicU64,
}

/// The sending half and shared state of a connection. [`Reader`] is the receiving half.
pub(super) struct Connection {
    /// Who is at the other end.
    pub peer: Introduction,
    /// The key of the handshake.
    pub key: Key,
    socket: OwnedWriteHalf,
    seal: StatelessTransportState,
    outbound: Mutex<Outbound>,
    /// Locked before `outbound`, by the active writer (see `Outbound::has_writer`) and by checks of the window.
    writer: Mutex<Writer>,
    /// Wakes the writer task.
    rest: Notify,
    small_capacity: Arc<Semaphore>,
    large_capacity: Arc<Semaphore>,
    paced_capacity: Arc<Semaphore>,
    opened: Instant,
    /// When something was read last, in nanoseconds after `opened`.
    last_read: AtomicU64,
    traffic: Arc<Traffic>,
    is_cut: AtomicBool,
}

#[derive(Default)]
struct Outbound {
    queue: Queue,
    /// A writer is active or scheduled and will drain the queue.
    has_writer: bool,
    /// When the queue was last drained.
    finished: Option<Instant>,
    /// Why the connection was closed.
    closed: Option<String>,
}

#[derive(Default)]
struct Writer {
    /// Number of the next frame: the seal's nonce.
    next: u64,
    frames: Vec<(Header, Bytes)>,
    sealed: Vec<u8>,
    written: usize,
    window: Option<Window>,
}

impl Writer {
    fn unwritten(&self) -> usize {
        self.sealed.len() - self.written
    }

    /// Updates the window, and returns how many of the unwritten bytes fit into it.
    fn allowance(&mut self, socket: &TcpStream) -> io::Result<usize> {
        let bytes = self.unwritten();
        let Some(window) = self.window.as_mut().filter(|window| window.needs_observation(bytes)) else {
            return Ok(bytes);
        };
        let now = Instant::now();
        window.observe(socket::buffered(socket), now);
        if window.is_stalled(now) {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer acknowledges no data"));
        }
        Ok(window.allowance(bytes, now))
    }
}

/// How a turn of writing ended.
enum Written {
    All,
    /// All is written, but the window is timing a round trip.
    Sampling,
    /// There is more, and the socket may take it.
    Turn,
    /// The socket takes nothing now.
    Blocked,
    WindowFull,
}

/// The connection is closed; nothing was sent.
#[derive(Debug)]
pub(super) struct Closed;

impl Connection {
    /// Wraps a stream after the handshake. The caller must run [`Self::run_writer`] and drive the reader.
    pub fn new(
        lane: Lane,
        stream: TcpStream,
        (seal, peer, key): Greeted,
        traffic: Arc<Traffic>,
    ) -> (Arc<Self>, Reader) {
        let window = (lane == Lane::Bulk).then(|| Window::new(socket::segment_bytes(&stream), Instant::now()));
        let (read, write) = stream.into_split();
        let connection = Arc::new(Self {
            peer,
            key,
            socket: write,
            seal,
            outbound: Mutex::default(),
            writer: Mutex::new(Writer { window, ..Writer::default() }),
            rest: Notify::new(),
            small_capacity: Arc::new(Semaphore::new(SMALL_CAPACITY)),
            large_capacity: Arc::new(Semaphore::new(LARGE_CAPACITY)),
            paced_capacity: Arc::new(Semaphore::new(PACED_MESSAGES)),
            opened: Instant::now(),
            last_read: AtomicU64::new(0),
            traffic,
            is_cut: AtomicBool::new(false),
        });
        let reader = Reader {
            connection: Arc::clone(&connection),
            socket: read,
            next: 0,
            buffer: vec![0; SMALL_BUFFER],
            start: 0,
            end: 0,
            parts: Parts::default(),
            in_this_turn: 0,
            small_reads: 0,
        };
        (connection, reader)
    }

    pub fn is_open(&self) -> bool {
        !self.small_capacity.is_closed()
    }

    /// When data was last received.
    pub fn last_read(&self) -> Instant {
        self.opened + Duration::from_nanos(self.last_read.load(Ordering::Relaxed))
    }

    /// Waits for `size` bytes of send queue capacity. Call this before encoding the message, to bound memory.
    /// Returns `None` if the connection closes.
    pub async fn reserve(&self, size: usize) -> Option<OwnedSemaphorePermit> {
        let capacity = if size > MAX_CHUNK { &self.large_capacity } else { &self.small_capacity };
        // Callers ensure that `size` is at most `MAX_MESSAGE`.
        let permits = (size + MESSAGE_BYTES) as u32;
        match Arc::clone(capacity).try_acquire_many_owned(permits) {
            Ok(permit) => Some(permit),
            Err(TryAcquireError::Closed) => None,
            Err(TryAcquireError::NoPermits) => Arc::clone(capacity).acquire_many_owned(permits).await.ok(),
        }
    }

    /// Like [`Self::reserve`], for a paced call. Callers are served in order of arrival.
    pub async fn reserve_paced(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.paced_capacity).acquire_owned().await.ok()
    }

    /// Writes `message` inline or queues it for the active writer.
    ///
    /// # Errors
    /// [`Closed`].
    pub fn send(&self, message: Message) -> Result<(), Closed> {
        let is_burst = {
            let mut outbound = self.outbound.lock();
            if outbound.closed.is_some() {
                return Err(Closed);
            }
            outbound.queue.push(message);
            if outbound.has_writer {
                return Ok(());
            }
            outbound.has_writer = true;
            outbound.finished.is_some_and(|finished| finished.elapsed() < BURST)
        };
        if !is_burst {
            match self.write(WRITES_OF_SENDER) {
                Ok(Written::All) => return Ok(()),
                Ok(Written::Sampling | Written::Turn | Written::Blocked | Written::WindowFull) => {}
                // The message may have been sent, so its caller learns of the failure from the reader task.
                Err(error) => self.close(&error.to_string()),
            }
        }
        self.rest.notify_one();
        Ok(())
    }

    /// Is nothing waiting to be sent?
    pub fn is_idle(&self) -> bool {
        !self.outbound.lock().has_writer
    }

    /// Cancels the unsent part of a message. Returns true if none of it was sent.
    pub fn withdraw(&self, number: u64) -> bool {
        self.outbound.lock().queue.withdraw(number)
    }

    /// The bytes that the peer's host has acknowledged on this bulk connection. If the message `number` has left the
    /// queue, also a count of bytes that includes it.
    pub fn delivery(&self, number: Option<u64>) -> (u64, Option<u64>) {
        let mut writer = self.writer.lock();
        let unwritten = writer.unwritten() as u64;
        let Some(window) = &mut writer.window else { return (0, None) };
        window.observe(socket::buffered(self.socket.as_ref()), Instant::now());
        let has_left = number.is_some_and(|number| !self.outbound.lock().queue.contains(number));
        (window.acknowledged(), has_left.then(|| window.written() + unwritten))
    }

    /// The writer task: drains the queue until the connection closes.
    pub async fn run_writer(self: Arc<Self>) {
        loop {
            self.rest.notified().await;
            // Tokio runs the most recently woken task first. Yield so that other senders can add to the batch.
            yield_now().await;
            loop {
                let waited = match self.write(WRITES_OF_TASK) {
                    Ok(Written::All) => break,
                    Ok(Written::Turn) => {
                        yield_now().await;
                        Ok(())
                    }
                    Ok(Written::Blocked) => self.until_next_poll(self.socket.writable()).await.unwrap_or(Ok(())),
                    Ok(Written::Sampling | Written::WindowFull) => {
                        self.until_next_poll(self.rest.notified()).await;
                        Ok(())
                    }
                    Err(error) => Err(error),
                };
                if let Err(error) = waited {
                    return self.close(&error.to_string());
                }
            }
        }
    }

    /// Waits for `event`, but only until the window has to be updated.
    async fn until_next_poll<T>(&self, event: impl Future<Output = T>) -> Option<T> {
        let interval = self.writer.lock().window.as_ref().map(|window| window.poll_interval(Instant::now()));
        match interval {
            Some(interval) => timeout(interval, event).await.ok(),
            None => Some(event.await),
        }
    }

    /// Writes at most `writes` batches.
    fn write(&self, writes: u32) -> io::Result<Written> {
        let mut writer = self.writer.lock();
        let mut done = 0;
        loop {
            if writer.unwritten() == 0 {
                writer.sealed.clear();
                writer.written = 0;
                if let Some(ended) = self.take_frames(&mut writer.frames, done == writes)? {
                    return if matches!(ended, Written::All) { self.drained(&mut writer) } else { Ok(ended) };
                }
                self.seal_frames(&mut writer)?;
                done += 1;
            }
            let allowed = writer.allowance(self.socket.as_ref())?;
            if allowed == 0 {
                // A closed connection may never get the acknowledgements.
                return if self.is_open() { Ok(Written::WindowFull) } else { Err(io::ErrorKind::NotConnected.into()) };
            }
            // Before the write, because the bytes may be acknowledged before it returns.
            let began = writer.window.is_some().then(Instant::now);
            match self.socket.try_write(&writer.sealed[writer.written..][..allowed]) {
                Ok(count) => {
                    writer.written += count;
                    if let Some((window, began)) = writer.window.as_mut().zip(began) {
                        window.wrote(count, began);
                    }
                    self.traffic.sent.fetch_add(count as u64, Ordering::Relaxed);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Written::Blocked),
                Err(error) => return Err(error),
            }
        }
    }

    /// Ends a turn that has emptied the queue.
    fn drained(&self, writer: &mut Writer) -> io::Result<Written> {
        if writer.sealed.capacity() > SMALL_BUFFER {
            writer.sealed = Vec::new();
        }
        writer.allowance(self.socket.as_ref())?;
        Ok(if writer.window.as_ref().is_some_and(Window::is_sampling) { Written::Sampling } else { Written::All })
    }

    /// Fills `frames` for one write. Returns how the turn ends if there are none, or if it `is_over`.
    fn take_frames(&self, frames: &mut Vec<(Header, Bytes)>, is_over: bool) -> io::Result<Option<Written>> {
        let mut outbound = self.outbound.lock();
        if let Some(why) = &outbound.closed {
            return Err(io::Error::other(why.clone()));
        }
        if self.is_cut.load(Ordering::Relaxed) {
            outbound.queue = Queue::default();
        }
        if outbound.queue.is_empty() {
            outbound.has_writer = false;
            outbound.finished = Some(Instant::now());
            return Ok(Some(Written::All));
        }
        if is_over {
            return Ok(Some(Written::Turn));
        }
        let mut bytes = 0;
        while bytes < WRITE_BYTES {
            let Some((header, chunk)) = outbound.queue.next() else { break };
            bytes += HEADER + chunk.len() + SEAL;
            frames.push((header, chunk));
        }
        Ok(None)
    }

    fn seal_frames(&self, writer: &mut Writer) -> io::Result<()> {
        let Writer { next, frames, sealed, .. } = writer;
        for (header, chunk) in frames.drain(..) {
            let header = header.encode();
            sealed.extend_from_slice(&header);
            let start = sealed.len();
            sealed.resize(start + chunk.len() + SEAL, 0);
            let seal = self.seal.write_message_with_additional_data(*next, &header, &chunk, &mut sealed[start..]);
            seal.map_err(io::Error::other)?;
            *next += 1;
        }
        Ok(())
    }

    /// Closes the connection. The reader notices immediately and fails pending calls. The first reason is kept.
    pub fn close(&self, why: &str) {
        self.outbound.lock().closed.get_or_insert_with(|| why.to_owned());
        self.small_capacity.close();
        self.large_capacity.close();
        self.paced_capacity.close();
        self.rest.notify_one();
        // It fails if the peer has ended it already.
        let _ = rustix::net::shutdown(self.socket.as_ref(), Shutdown::Both);
    }

    /// Closes the connection when the reader stops. Returns the reason and the numbers of entirely unsent messages.
    pub fn end(&self, why: &str) -> (String, HashSet<u64>) {
        self.close(why);
        let mut outbound = self.outbound.lock();
        (outbound.closed.clone().unwrap_or_default(), outbound.queue.give_up())
    }

    /// Test support: drops all further traffic in both directions.
    pub fn cut(&self) {
        self.is_cut.store(true, Ordering::Relaxed);
    }

    pub fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::Relaxed)
    }
}

/// The receiving half of a connection.
pub(super) struct Reader {
    connection: Arc<Connection>,
    socket: OwnedReadHalf,
    /// Number of the next frame.
    next: u64,
    buffer: Vec<u8>,
    /// `buffer[start..end]` has been read but not yet decrypted.
    start: usize,
    end: usize,
    parts: Parts,
    in_this_turn: usize,
    small_reads: u32,
}

impl Reader {
    /// Whether a message is partially received.
    pub fn is_within_message(&self) -> bool {
        self.start < self.end || !self.parts.is_empty()
    }

    /// Returns the next complete buffered message. `is_wanted` is called for each frame but the last of a message, and
    /// reports whether that message number is still awaited.
    ///
    /// # Errors
    /// If a frame is invalid. The connection is then unusable.
    pub fn next(&mut self, is_wanted: impl Fn(u64) -> bool) -> io::Result<Option<Received>> {
        loop {
            let Some((head, rest)) = self.buffer[self.start..self.end].split_first_chunk::<HEADER>() else {
                return Ok(None);
            };
            let header = Header::decode(head).map_err(io::Error::other)?;
            let chunk = header.chunk();
            let Some(sealed) = rest.get(..chunk + SEAL) else { return Ok(None) };
            let mut part = self.parts.begin(&header).map_err(io::Error::other)?;
            let length = part.body.len();
            part.body.resize(length + chunk, 0);
            let body = &mut part.body[length..];
            let opened = self.connection.seal.read_message_with_additional_data(self.next, head, sealed, body);
            opened.map_err(|_| io::Error::other("failed to authenticate frame"))?;
            self.next += 1;
            self.start += HEADER + chunk + SEAL;
            let is_last = chunk == header.left as usize;
            if let Some(received) = self.parts.end(&header, part, is_last || is_wanted(header.number)) {
                return Ok(Some(received));
            }
        }
    }

    /// Reads more data into the buffer. Cancel safe.
    ///
    /// # Errors
    /// If the connection has ended.
    pub async fn fill(&mut self) -> io::Result<()> {
        if self.in_this_turn >= READ_BYTES {
            self.in_this_turn = 0;
            yield_now().await;
        }
        loop {
            self.prepare_buffer();
            let count = self.socket.read(&mut self.buffer[self.end..]).await?;
            if count == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the peer closed the connection"));
            }
            if self.connection.is_cut() {
                continue;
            }
            self.end += count;
            self.in_this_turn += count;
            self.small_reads = if count > SMALL_BUFFER { 0 } else { self.small_reads.saturating_add(1) };
            let Connection { opened, last_read, traffic, .. } = &*self.connection;
            last_read.store(opened.elapsed().as_nanos() as u64, Ordering::Relaxed);
            traffic.received.fetch_add(count as u64, Ordering::Relaxed);
            return Ok(());
        }
    }

    /// Compacts the buffer and resizes it so that a frame fits.
    fn prepare_buffer(&mut self) {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if self.end == self.buffer.len() {
            self.buffer.resize(LARGE_BUFFER, 0);
        } else if self.end == 0 && self.buffer.len() > SMALL_BUFFER && self.small_reads > SMALL_READS {
            self.buffer = vec![0; SMALL_BUFFER];
        }
    }
}
