//! The container's end of the connection: requests in, answers out, blocking.

use std::{
    io::{self, Read, Write},
    os::{
        fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd},
        unix::net::UnixStream,
    },
};

use rustix::{
    event::PollFlags,
    io::{FdFlags, fcntl_setfd},
};
use whisp_base::http1::{MAX_HEAD, parse_request_head};

use super::poll::wait;

const MAX_HEADERS: usize = 64;

pub(super) struct Server {
    stream: UnixStream,
    /// Bytes that follow the last request.
    buffer: Vec<u8>,
}

pub(super) struct Request {
    pub path: String,
    pub body: Vec<u8>,
}

impl Server {
    /// Takes over descriptor 3; the action never inherits it.
    pub fn inherited() -> io::Result<Self> {
        // SAFETY: whoever starts this program hands over descriptor 3, and nothing else here takes it.
        let connection = unsafe { OwnedFd::from_raw_fd(3) };
        fcntl_setfd(&connection, FdFlags::CLOEXEC)?;
        Ok(Self { stream: UnixStream::from(connection), buffer: Vec::new() })
    }

    /// Waits for the next request, and returns false if `other` becomes readable first.
    pub fn wait_for_request(&self, other: BorrowedFd<'_>) -> io::Result<bool> {
        let events = [(self.stream.as_fd(), PollFlags::IN), (other, PollFlags::IN)];
        Ok(!self.buffer.is_empty() || wait(&events, None)?[0])
    }

    /// The next request; `None` once the node has closed the connection.
    pub fn next(&mut self) -> io::Result<Option<Request>> {
        loop {
            if let Some(head) = parse_request_head::<MAX_HEADERS>(&self.buffer, Some(MAX_HEAD))? {
                let end = head.size + head.content_length;
                while self.buffer.len() < end {
                    if self.read(end - self.buffer.len())? == 0 {
                        return Ok(None);
                    }
                }
                let mut body = self.buffer.split_off(head.size);
                self.buffer = body.split_off(head.content_length);
                return Ok(Some(Request { path: head.path, body }));
            }
            if self.read(4 << 10)? == 0 {
                return Ok(None);
            }
        }
    }

    pub fn answer(&mut self, status: u16, body: &[u8]) -> io::Result<()> {
        let mut answer =
            format!("HTTP/1.1 {status} X\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n", body.len())
                .into_bytes();
        answer.extend_from_slice(body);
        self.stream.write_all(&answer)
    }

    fn read(&mut self, max_bytes: usize) -> io::Result<usize> {
        let length = self.buffer.len();
        self.buffer.resize(length + max_bytes.min(1 << 20), 0);
        let read = loop {
            match self.stream.read(&mut self.buffer[length..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other,
            }
        };
        self.buffer.truncate(length + *read.as_ref().unwrap_or(&0));
        read
    }
}
