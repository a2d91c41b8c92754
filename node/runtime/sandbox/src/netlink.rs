//! Minimal netlink client, which configures routes and firewalls without spawning a program for each change.
//!
//! Source: netlink(7).

pub(crate) mod route;

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use rustix::{
    io::Errno,
    net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with, sockopt},
};

const HEADER: usize = 16;

/// The kernel sizes the datagrams of a dump by the reader's buffer, up to this.
const DATAGRAM: usize = 32 << 10;

/// A netlink socket. It addresses the network namespace in which it was opened, whichever process uses it.
#[derive(Debug)]
pub(crate) struct Netlink {
    socket: OwnedFd,
    sequence: u32,
}

impl Netlink {
    /// `protocol`: `None` is `NETLINK_ROUTE`.
    pub(crate) fn open(protocol: Option<Protocol>) -> io::Result<Self> {
        Ok(socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?.into())
    }

    /// Sends a request and waits for the kernel's acknowledgement.
    pub(crate) fn execute(&mut self, request: Request) -> io::Result<()> {
        self.query(request, |_| {})
    }

    /// Sends a request and passes the body of each reply to `visit`, until the acknowledgement or the end of the dump.
    pub(crate) fn query(&mut self, request: Request, visit: impl FnMut(&[u8])) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        send(&self.socket, &request.acknowledged().finish(self.sequence), SendFlags::empty())?;
        self.receive(RecvFlags::empty(), visit)
    }

    /// Sends `requests` in one datagram. Exactly one of them, the last that can fail, must be acknowledged.
    pub(crate) fn transaction(&mut self, requests: Vec<Request>) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let bytes: Vec<u8> = requests.into_iter().flat_map(|request| request.finish(self.sequence)).collect();
        if bytes.len() > sockopt::socket_send_buffer_size(&self.socket)? / 2 {
            // Only the host's root may exceed `net.core.wmem_max`.
            sockopt::set_socket_send_buffer_size_force(&self.socket, bytes.len())
                .or_else(|_| sockopt::set_socket_send_buffer_size(&self.socket, bytes.len()))?;
        }
        // The errors of an earlier transaction may have filled the receive buffer.
        while matches!(recv(&self.socket, &mut [0_u8; 1][..], RecvFlags::DONTWAIT), Ok(_) | Err(Errno::NOBUFS)) {}
        send(&self.socket, &bytes, SendFlags::empty())?;
        // The kernel has queued all replies, errors first, by the time `send` returns.
        self.receive(RecvFlags::DONTWAIT, |_| {})
    }

    fn receive(&mut self, flags: RecvFlags, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
        let mut buffer = vec![0; DATAGRAM];
        loop {
            let (length, _) = match recv(&self.socket, &mut buffer[..], flags) {
                Err(Errno::INTR) => continue,
                received => received?,
            };
            let mut rest = &buffer[..length];
            while let Some(message) = word(rest, 0).and_then(|size| rest.get(..size as usize)) {
                let Some(body) = message.get(HEADER..) else { break };
                rest = rest.get(message.len().next_multiple_of(4)..).unwrap_or_default();
                // Skip what is left of the replies to an earlier request that failed.
                if word(message, 8) != Some(self.sequence) {
                    continue;
                }
                match i32::from(u16::from_ne_bytes([message[4], message[5]])) {
                    libc::NLMSG_ERROR | libc::NLMSG_DONE => {
                        let code = word(body, 0).unwrap_or(0).cast_signed();
                        return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) };
                    }
                    _ => visit(body),
                }
            }
        }
    }
}

impl From<OwnedFd> for Netlink {
    fn from(socket: OwnedFd) -> Self {
        Self { socket, sequence: 0 }
    }
}

impl AsFd for Netlink {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// The 32-bit number at `offset`, in the machine's byte order.
fn word(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

/// A message being built. Its length and sequence number are filled in when it is sent.
pub(crate) struct Request(Vec<u8>);

impl Request {
    /// `header` is the fixed structure that precedes the attributes in messages of this `kind`.
    pub(crate) fn new(kind: u16, flags: i32, header: &[u8]) -> Self {
        let mut bytes = vec![0; HEADER];
        bytes[4..6].copy_from_slice(&kind.to_ne_bytes());
        bytes[6..8].copy_from_slice(&((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes());
        bytes.extend_from_slice(header);
        Self(bytes)
    }

    pub(crate) fn acknowledged(mut self) -> Self {
        let flags = u16::from_ne_bytes([self.0[6], self.0[7]]) | libc::NLM_F_ACK as u16;
        self.0[6..8].copy_from_slice(&flags.to_ne_bytes());
        self
    }

    pub(crate) fn bytes(&mut self, kind: u16, value: &[u8]) {
        self.nested(kind, |inner| inner.0.extend_from_slice(value));
    }

    pub(crate) fn text(&mut self, kind: u16, value: &str) {
        self.bytes(kind, &[value.as_bytes(), b"\0"].concat());
    }

    pub(crate) fn nested(&mut self, kind: u16, fill: impl FnOnce(&mut Self)) {
        let start = self.0.len();
        self.0.extend_from_slice(&[0, 0]);
        self.0.extend_from_slice(&kind.to_ne_bytes());
        fill(self);
        // An attribute's length excludes the padding that aligns the next one.
        let length = (self.0.len() - start) as u16;
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        self.0.resize(self.0.len().next_multiple_of(4), 0);
    }

    fn finish(mut self, sequence: u32) -> Vec<u8> {
        let length = self.0.len() as u32;
        self.0[0..4].copy_from_slice(&length.to_ne_bytes());
        self.0[8..12].copy_from_slice(&sequence.to_ne_bytes());
        self.0
    }
}

/// The attributes of a reply, or those nested in an attribute. Iterates over their kinds and values.
#[derive(Debug, Clone, Default)]
pub(crate) struct Attributes<'a>(&'a [u8]);

impl<'a> Attributes<'a> {
    /// Those that follow a fixed structure of `header` bytes.
    pub(crate) fn after(header: usize, body: &'a [u8]) -> Self {
        Self(body.get(header..).unwrap_or_default())
    }

    pub(crate) fn get(&self, wanted: u16) -> Option<&'a [u8]> {
        self.clone().find_map(|(kind, value)| (kind == wanted).then_some(value))
    }

    pub(crate) fn array<const N: usize>(&self, kind: u16) -> Option<[u8; N]> {
        self.get(kind)?.try_into().ok()
    }

    pub(crate) fn text(&self, kind: u16) -> Option<&'a str> {
        std::ffi::CStr::from_bytes_until_nul(self.get(kind)?).ok()?.to_str().ok()
    }

    /// Empty if the attribute is absent.
    pub(crate) fn nested(&self, kind: u16) -> Self {
        Self(self.get(kind).unwrap_or_default())
    }
}

impl<'a> Iterator for Attributes<'a> {
    type Item = (u16, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let [a, b, c, d] = *self.0.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = self.0.get(4..length)?;
        self.0 = self.0.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((u16::from_ne_bytes([c, d]) & libc::NLA_TYPE_MASK as u16, value))
    }
}
