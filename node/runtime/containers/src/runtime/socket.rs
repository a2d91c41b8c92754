//! The socket to a container's action proxy, for whichever worker holds the container's lease.
//!
//! The socket is not bound to one tokio runtime. A call registers it with the current runtime, and the registration is
//! kept until another runtime needs it, so repeated calls from one worker do not register again.

use std::{
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd},
    sync::Arc,
};

use rustix::net::RecvFlags;
use tokio::{
    io::{Interest, unix::AsyncFd},
    runtime::{Handle, Id},
};

use crate::runtime::connection::Connection;

/// A connection registered with a runtime's reactor.
pub(super) type Registered = AsyncFd<Arc<Connection>>;

#[derive(Debug)]
pub(super) struct Socket {
    connection: Arc<Connection>,
    /// The read registration and its runtime.
    registered: Option<(Id, Registered)>,
}

impl Socket {
    /// Takes over a fresh `connection`.
    ///
    /// # Errors
    /// If it cannot be made non-blocking.
    pub fn new(connection: Connection) -> io::Result<Self> {
        match &connection {
            Connection::Unix(stream) => stream.set_nonblocking(true)?,
            Connection::Tcp(stream) => {
                stream.set_nonblocking(true)?;
                stream.set_nodelay(true)?;
            }
        }
        Ok(Self { connection: Arc::new(connection), registered: None })
    }

    pub fn is_tcp(&self) -> bool {
        matches!(*self.connection, Connection::Tcp(_))
    }

    /// Disables delayed ACKs until the next send. OpenWhisk's Java runtime writes a response's head and body
    /// separately, and Nagle's algorithm holds the body until the head is acknowledged, which would take 40 ms.
    pub fn acknowledge_promptly(&self) -> io::Result<()> {
        if self.is_tcp() {
            rustix::net::sockopt::set_tcp_quickack(self, true)?;
        }
        Ok(())
    }

    /// Whether [`Self::reader`] would keep its registration.
    pub fn is_local(&self) -> bool {
        let runtime = self.registered.as_ref().map(|(runtime, _)| *runtime);
        runtime.is_some_and(|runtime| Handle::try_current().is_ok_and(|current| current.id() == runtime))
    }

    /// Registered for reading with the runtime of this call.
    pub fn reader(&mut self) -> io::Result<&Registered> {
        let runtime = Handle::current().id();
        let registered = match self.registered.take().filter(|(with, _)| *with == runtime) {
            Some(registered) => registered,
            None => (runtime, self.register(Interest::READABLE)?),
        };
        Ok(&self.registered.insert(registered).1)
    }

    /// Registers for reading and writing until dropped. Write interest is temporary to avoid needless wakeups.
    pub fn reader_and_writer(&mut self) -> io::Result<Registered> {
        self.registered = None;
        self.register(Interest::READABLE | Interest::WRITABLE)
    }

    fn register(&self, interest: Interest) -> io::Result<Registered> {
        let connection = Arc::clone(&self.connection);
        // SAFETY: a connection never changes its descriptor, which is open for as long as the connection lives.
        Ok(unsafe { AsyncFd::register_with_interest(connection, interest) }?)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.connection.as_fd()
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Connection::Unix(stream) => stream.as_fd(),
            Connection::Tcp(stream) => stream.as_fd(),
        }
    }
}

impl AsRawFd for Connection {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}

/// Appends between one and `max_bytes` bytes to `to`. Further bytes must stay in the socket for the next call.
pub(super) async fn read_some(from: &Registered, to: &mut Vec<u8>, max_bytes: usize) -> io::Result<()> {
    // Yield periodically, so that a container that never stops sending cannot monopolize the thread.
    tokio::task::coop::consume_budget().await;
    loop {
        let mut ready = from.readable().await?;
        let max_bytes = max_bytes.min(READ_SIZE);
        match append(from, to, max_bytes) {
            Ok(0) => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the container closed the connection")),
            Ok(read) => {
                // A short read drained the socket. Clearing readiness saves the next call a syscall.
                if read < max_bytes {
                    ready.clear_ready();
                }
                return Ok(());
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(rustix::io::Errno::AGAIN) => ready.clear_ready(),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Receives up to `max_bytes` at the end of `to`, without zeroing that space first. Returns how many.
fn append(from: &Registered, to: &mut Vec<u8>, max_bytes: usize) -> rustix::io::Result<usize> {
    to.reserve(max_bytes);
    let ((received, _), _) = rustix::net::recv(from, &mut to.spare_capacity_mut()[..max_bytes], RecvFlags::DONTWAIT)?;
    let count = received.len();
    // SAFETY: `recv` has initialized the first `count` bytes of the spare capacity.
    unsafe { to.set_len(to.len() + count) };
    Ok(count)
}

/// Maximum size of one read.
pub(super) const READ_SIZE: usize = 64 << 10;

/// Fails if the socket is closed or has unread data.
pub(super) fn ensure_idle(socket: &impl AsFd) -> io::Result<()> {
    let mut byte = [0u8; 1];
    match rustix::net::recv(socket, &mut byte[..], RecvFlags::PEEK | RecvFlags::DONTWAIT) {
        Err(rustix::io::Errno::AGAIN) => Ok(()),
        Ok((_, 0)) => Err(io::Error::new(io::ErrorKind::ConnectionReset, "the container closed the connection")),
        Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "the container sent unsolicited data")),
        Err(error) => Err(error.into()),
    }
}

/// Whether the socket has data or is at EOF.
pub(super) fn is_readable(socket: &impl AsFd) -> io::Result<bool> {
    let mut byte = [0u8; 1];
    match rustix::net::recv(socket, &mut byte[..], RecvFlags::PEEK | RecvFlags::DONTWAIT) {
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => Ok(false),
        Ok(_) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, os::unix::net::UnixStream};

    use super::*;

    fn socket() -> (Socket, UnixStream) {
        let (ours, theirs) = UnixStream::pair().expect("a pair");
        (Socket::new(Connection::Unix(ours)).expect("a socket"), theirs)
    }

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
    }

    /// Reads once, after `theirs` has written.
    async fn heard(socket: &mut Socket, theirs: &mut UnixStream) -> Vec<u8> {
        let reader = socket.reader().expect("registered");
        let mut bytes = Vec::new();
        {
            let mut reading = std::pin::pin!(read_some(reader, &mut bytes, 100));
            assert!(futures_util::poll!(&mut reading).is_pending(), "nothing was written yet");
            theirs.write_all(b"hello").expect("written");
            reading.await.expect("read");
        }
        bytes
    }

    #[test]
    fn one_socket_serves_one_runtime_after_another_again_and_again() {
        let (mut socket, mut theirs) = socket();
        let runtimes = [runtime(), runtime()];
        for runtime in [0, 0, 1, 1, 0] {
            assert_eq!(runtimes[runtime].block_on(heard(&mut socket, &mut theirs)), b"hello");
            let is_local = runtimes.each_ref().map(|runtime| runtime.block_on(async { socket.is_local() }));
            assert_eq!(is_local, [runtime == 0, runtime == 1]);
        }
        drop(runtimes);
        assert_eq!(runtime().block_on(heard(&mut socket, &mut theirs)), b"hello", "and those of before are gone");
    }

    #[test]
    fn the_end_of_a_connection_is_heard_also_behind_its_last_bytes() {
        let (mut socket, mut theirs) = socket();
        runtime().block_on(async {
            theirs.write_all(b"bye").expect("written");
            drop(theirs);
            let mut bytes = Vec::new();
            let reader = socket.reader().expect("registered");
            read_some(reader, &mut bytes, 100).await.expect("the last bytes");
            let end = read_some(reader, &mut bytes, 100).await.expect_err("the end");
            assert_eq!((bytes.as_slice(), end.kind()), (b"bye".as_slice(), io::ErrorKind::UnexpectedEof));
        });
    }
}
