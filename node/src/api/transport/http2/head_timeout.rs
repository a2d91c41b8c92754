//! Limits the time for each request head. h2 reports a stream only when its head is complete, so this follows the frame
//! boundaries in the input. No other frame may interrupt a head, so a late one fails the whole connection.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

// RFC 9113, 3.4, 4.1, 6.2 and 6.10.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_SIZE: usize = 9;
pub(super) const HEADERS: u8 = 0x1;
pub(super) const CONTINUATION: u8 = 0x9;
pub(super) const END_HEADERS: u8 = 0x4;

/// A socket whose reads fail when a head is late.
pub(super) struct HeadTimeout<T> {
    socket: T,
    timeout: Duration,
    /// The next frame's header, as far as it has arrived.
    header: Vec<u8>,
    /// The bytes that the current frame or the preface still lacks.
    remaining: usize,
    head: HeadProgress,
    /// Started when a read first has to wait within a head.
    late: Option<Pin<Box<Sleep>>>,
}

#[derive(PartialEq, Eq)]
enum HeadProgress {
    None,
    NeedsContinuation,
    InLastFrame,
}

impl<T> HeadTimeout<T> {
    pub fn new(socket: T, timeout: Duration) -> Self {
        Self { socket, timeout, header: Vec::new(), remaining: PREFACE.len(), head: HeadProgress::None, late: None }
    }

    fn follow_frames(&mut self, mut input: &[u8]) {
        while !input.is_empty() {
            if self.remaining == 0 {
                input = self.take_frame_header(input);
            }
            let skipped = self.remaining.min(input.len());
            self.remaining -= skipped;
            input = &input[skipped..];
            if self.remaining == 0 && self.head == HeadProgress::InLastFrame {
                (self.head, self.late) = (HeadProgress::None, None);
            }
        }
    }

    /// Returns the input after the header.
    fn take_frame_header<'a>(&mut self, input: &'a [u8]) -> &'a [u8] {
        let (taken, rest) = input.split_at(input.len().min(FRAME_HEADER_SIZE - self.header.len()));
        self.header.extend_from_slice(taken);
        if let [high, middle, low, kind, flags, _, _, _, _] = self.header[..] {
            self.header.clear();
            self.remaining = u32::from_be_bytes([0, high, middle, low]) as usize;
            if matches!(kind, HEADERS | CONTINUATION) {
                let is_last = flags & END_HEADERS != 0;
                self.head = if is_last { HeadProgress::InLastFrame } else { HeadProgress::NeedsContinuation };
            }
        }
        rest
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for HeadTimeout<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        let polled = Pin::new(&mut this.socket).poll_read(cx, buffer);
        this.follow_frames(&buffer.filled()[before..]);
        if polled.is_ready() || this.head == HeadProgress::None {
            return polled;
        }
        let late = this.late.get_or_insert_with(|| Box::pin(sleep(this.timeout)));
        ready!(late.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "a request's head arrived too slowly")))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for HeadTimeout<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    /// Lets h2 put a head and its body into one TLS record.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
