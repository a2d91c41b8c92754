//! One sealed connection to another node, in either direction: whole messages in, whole messages out.
//!
//! Whoever has a message writes it, if the socket is free: handing it to another thread costs more than all the rest of a call. The
//! writer's task does what that leaves over, all that waits in one write.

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
    time::Instant,
};

use super::frame::{Message, Parts, Queue, Received};

/// Bytes of messages that may wait on a connection: those of one frame, and larger ones, which do not hold up the others.
const SMALL_ROOM: usize = 16 << 20;
const LARGE_ROOM: usize = MAX_MESSAGE + MESSAGE_BYTES;
/// What a message takes in memory beside its body.
const MESSAGE_BYTES: usize = 512;
/// A write takes what waits, and no further message once it has so many bytes.
const WRITE_BYTES: usize = 64 << 10;
/// Writes before it is the turn of other tasks; of who has a message, and of the writer's task.
const WRITES_OF_SENDER: u32 = 2;
const WRITES_OF_TASK: u32 = 1;
/// A message that comes so soon after a write is one of many: one write for all of them is better than one for each.
const BURST: Duration = Duration::from_micros(5);
/// Bytes that are read before it is the turn of other tasks.
const READ_BYTES: usize = 64 << 10;
/// What is read at once: by an idle connection, and while much comes.
const SMALL_BUFFER: usize = 8 << 10;
const LARGE_BUFFER: usize = 128 << 10;
/// So many reads that would have fitted the small buffer give the large one back.
const SMALL_READS: u32 = 100;

/// Bytes exchanged with a node, over all connections.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    pub sent: AtomicU64,
    pub received: AtomicU64,
}

/// What both ends of the code need of a connection: its messages go out here, its [`Reader`] has what comes in.
pub(super) struct Connection {
    /// Who is at the other end.
    pub peer: Introduction,
    socket: OwnedWriteHalf,
    seal: StatelessTransportState,
    outbound: Mutex<Outbound>,
    /// Locked by who has set `Outbound::is_written`, and nobody else.
    writer: Mutex<Writer>,
    /// Told when the task has to go on writing.
    rest: Notify,
    small_room: Arc<Semaphore>,
    large_room: Arc<Semaphore>,
    opened: Instant,
    /// When something was read last, in nanoseconds after `opened`.
    heard: AtomicU64,
    traffic: Arc<Traffic>,
    is_cut: AtomicBool,
}

#[derive(Default)]
struct Outbound {
    queue: Queue,
    /// Somebody writes, or will, and takes along what is in the queue.
    is_written: bool,
    /// When nothing was left to write.
    finished: Option<Instant>,
    /// Why there is no connection any more.
    closed: Option<String>,
}

#[derive(Default)]
struct Writer {
    /// Number of the next frame: the seal's nonce.
    next: u64,
    frames: Vec<(Header, Bytes)>,
    sealed: Vec<u8>,
    written: usize,
}

/// How a turn of writing ended.
enum Written {
    All,
    /// There is more, and the socket may take it.
    Turn,
    /// The socket takes nothing now.
    Blocked,
}

/// The connection is closed; nothing was sent.
#[derive(Debug)]
pub(super) struct Closed;

impl Connection {
    /// After the handshake. The caller runs [`Self::write_rest`] and reads.
    pub fn new(
        stream: TcpStream,
        seal: StatelessTransportState,
        peer: Introduction,
        traffic: Arc<Traffic>,
    ) -> (Arc<Self>, Reader) {
        let (read, write) = stream.into_split();
        let connection = Arc::new(Self {
            peer,
            socket: write,
            seal,
            outbound: Mutex::default(),
            writer: Mutex::default(),
            rest: Notify::new(),
            small_room: Arc::new(Semaphore::new(SMALL_ROOM)),
            large_room: Arc::new(Semaphore::new(LARGE_ROOM)),
            opened: Instant::now(),
            heard: AtomicU64::new(0),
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
        !self.small_room.is_closed()
    }

    /// When something came last.
    pub fn heard(&self) -> Instant {
        self.opened + Duration::from_nanos(self.heard.load(Ordering::Relaxed))
    }

    /// A place for a message of `size` bytes, which is not encoded before: who has none waits. `None` if the connection closes.
    pub async fn room(&self, size: usize) -> Option<OwnedSemaphorePermit> {
        let room = if size > MAX_CHUNK { &self.large_room } else { &self.small_room };
        // Whoever has a message has seen to it that it is at most `MAX_MESSAGE`.
        let permits = (size + MESSAGE_BYTES) as u32;
        match Arc::clone(room).try_acquire_many_owned(permits) {
            Ok(place) => Some(place),
            Err(TryAcquireError::Closed) => None,
            Err(TryAcquireError::NoPermits) => Arc::clone(room).acquire_many_owned(permits).await.ok(),
        }
    }

    /// Sends `message`, or leaves it to who is writing.
    ///
    /// # Errors
    /// [`Closed`].
    pub fn send(&self, message: Message) -> Result<(), Closed> {
        let is_one_of_many = {
            let mut outbound = self.outbound.lock();
            if outbound.closed.is_some() {
                return Err(Closed);
            }
            outbound.queue.push(message);
            if outbound.is_written {
                return Ok(());
            }
            outbound.is_written = true;
            outbound.finished.is_some_and(|finished| finished.elapsed() < BURST)
        };
        if !is_one_of_many {
            match self.write(WRITES_OF_SENDER) {
                Ok(Written::All) => return Ok(()),
                Ok(Written::Turn | Written::Blocked) => {}
                // The message may have been sent: whoever waits for its answer hears of it.
                Err(error) => self.close(&error.to_string()),
            }
        }
        self.rest.notify_one();
        Ok(())
    }

    /// Is nothing waiting to be sent?
    pub fn is_idle(&self) -> bool {
        !self.outbound.lock().is_written
    }

    /// Sends no more of a message. True if nothing of it was sent.
    pub fn withdraw(&self, number: u64) -> bool {
        self.outbound.lock().queue.withdraw(number)
    }

    /// Writes what senders leave over, until the connection is closed.
    pub async fn write_rest(self: Arc<Self>) {
        loop {
            self.rest.notified().await;
            // The scheduler runs at once what was woken last: others are to add theirs before.
            yield_now().await;
            loop {
                let waited = match self.write(WRITES_OF_TASK) {
                    Ok(Written::All) => break,
                    Ok(Written::Turn) => {
                        yield_now().await;
                        Ok(())
                    }
                    Ok(Written::Blocked) => self.socket.writable().await,
                    Err(error) => Err(error),
                };
                if let Err(error) = waited {
                    return self.close(&error.to_string());
                }
            }
        }
    }

    /// At most `writes` times all that waits.
    fn write(&self, writes: u32) -> io::Result<Written> {
        let mut writer = self.writer.lock();
        let mut done = 0;
        loop {
            if writer.written == writer.sealed.len() {
                writer.sealed.clear();
                writer.written = 0;
                if let Some(ended) = self.take_frames(&mut writer.frames, done == writes)? {
                    if matches!(ended, Written::All) && writer.sealed.capacity() > SMALL_BUFFER {
                        writer.sealed = Vec::new();
                    }
                    return Ok(ended);
                }
                self.seal_frames(&mut writer)?;
                done += 1;
            }
            match self.socket.try_write(&writer.sealed[writer.written..]) {
                Ok(count) => {
                    writer.written += count;
                    self.traffic.sent.fetch_add(count as u64, Ordering::Relaxed);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Written::Blocked),
                Err(error) => return Err(error),
            }
        }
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
            outbound.is_written = false;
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

    /// Ends the connection; its reader sees that at once, and says so to who waits. The first reason counts.
    pub fn close(&self, why: &str) {
        self.outbound.lock().closed.get_or_insert_with(|| why.to_owned());
        self.small_room.close();
        self.large_room.close();
        self.rest.notify_one();
        // It fails if the peer has ended it already.
        let _ = rustix::net::shutdown(self.socket.as_ref(), Shutdown::Both);
    }

    /// For the reader's end: why, and which messages were not even begun.
    pub fn end(&self, why: &str) -> (String, HashSet<u64>) {
        self.close(why);
        let mut outbound = self.outbound.lock();
        (outbound.closed.clone().unwrap_or_default(), outbound.queue.give_up())
    }

    /// Test support: from now on all that is sent is lost, and nothing comes.
    pub fn cut(&self) {
        self.is_cut.store(true, Ordering::Relaxed);
    }

    pub fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::Relaxed)
    }
}

/// Where the messages of a connection arrive.
pub(super) struct Reader {
    connection: Arc<Connection>,
    socket: OwnedReadHalf,
    /// Number of the next frame.
    next: u64,
    buffer: Vec<u8>,
    /// What was read and is not opened yet lies between them.
    start: usize,
    end: usize,
    parts: Parts,
    in_this_turn: usize,
    small_reads: u32,
}

impl Reader {
    /// Has something come that is not whole yet?
    pub fn is_within_message(&self) -> bool {
        self.start < self.end || !self.parts.is_empty()
    }

    /// The next whole message of what has been read. `is_wanted`: whether anybody waits for the message of this number.
    ///
    /// # Errors
    /// If it is not what a peer sends: the connection is of no use any more.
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

    /// Waits for more. May be dropped and called again.
    ///
    /// # Errors
    /// If the connection has ended.
    pub async fn fill(&mut self) -> io::Result<()> {
        if self.in_this_turn >= READ_BYTES {
            self.in_this_turn = 0;
            yield_now().await;
        }
        loop {
            self.make_room();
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
            let Connection { opened, heard, traffic, .. } = &*self.connection;
            heard.store(opened.elapsed().as_nanos() as u64, Ordering::Relaxed);
            traffic.received.fetch_add(count as u64, Ordering::Relaxed);
            return Ok(());
        }
    }

    /// Moves what is left to the front, and sees to it that a frame fits.
    fn make_room(&mut self) {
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
