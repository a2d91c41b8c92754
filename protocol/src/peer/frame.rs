//! Frames on a connection between nodes. Large messages are split, so that small ones can be interleaved with them.

use std::fmt;

/// Version of the frame format; the first byte of each frame.
pub const VERSION: u8 = 1;
/// Size of a [`Header`] in bytes.
pub const HEADER: usize = 16;
/// Size of a frame's authentication tag in bytes.
pub const SEAL: usize = 16;
/// Maximum bytes of a message in one frame, which makes the frame 64 KiB.
pub const MAX_CHUNK: usize = (64 << 10) - HEADER - SEAL;
/// Maximum size of a message. It also bounds the total of the partial messages received on one connection.
pub const MAX_MESSAGE: usize = 64 << 20;

/// The kind of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A [`PeerCall`](super::PeerCall), encoded.
    Call = 1,
    /// The response to a call, encoded.
    Answer = 2,
    /// Replaces a response: the receiver does not know the call, and did nothing.
    Unserved = 3,
    /// Replaces a response: the receiver failed while it handled the call.
    Failed = 4,
    /// Cancels a partially sent message.
    Withdrawn = 5,
    /// A keepalive for a caller that is waiting for a response.
    Alive = 6,
}

/// The header of a frame. It is sent in plaintext, and authenticated together with the encrypted payload.
///
/// | Bytes | Content (numbers are little endian) |
/// | --- | --- |
/// | 0 | [`VERSION`] |
/// | 1 | [`Kind`] |
/// | 2 and 3 | [`PeerCall::ID`](super::PeerCall::ID) in a call and its response; otherwise 0 |
/// | 4 to 11 | The call's number on its connection, in a call and its response; otherwise 0 |
/// | 12 to 15 | The remaining bytes of the message, including those of this frame |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub kind: Kind,
    pub call: u16,
    pub number: u64,
    pub left: u32,
}

/// Why bytes are not a valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("unsupported frame version {0}; this build supports {VERSION}")]
    Version(u8),
    #[error("unknown message kind {0}")]
    Kind(u8),
    #[error("message of {0} bytes exceeds the limit of {MAX_MESSAGE}")]
    TooLarge(u32),
}

impl Header {
    /// Bytes of the message in this frame: as many as fit.
    pub fn chunk(&self) -> usize {
        (self.left as usize).min(MAX_CHUNK)
    }

    pub fn encode(&self) -> [u8; HEADER] {
        let mut bytes = [0; HEADER];
        bytes[0] = VERSION;
        bytes[1] = self.kind as u8;
        bytes[2..4].copy_from_slice(&self.call.to_le_bytes());
        bytes[4..12].copy_from_slice(&self.number.to_le_bytes());
        bytes[12..].copy_from_slice(&self.left.to_le_bytes());
        bytes
    }

    /// # Errors
    /// [`FrameError`].
    pub fn decode(bytes: &[u8; HEADER]) -> Result<Self, FrameError> {
        let [version, kind, c0, c1, n0, n1, n2, n3, n4, n5, n6, n7, l0, l1, l2, l3] = *bytes;
        if version != VERSION {
            return Err(FrameError::Version(version));
        }
        let kind = match kind {
            1 => Kind::Call,
            2 => Kind::Answer,
            3 => Kind::Unserved,
            4 => Kind::Failed,
            5 => Kind::Withdrawn,
            6 => Kind::Alive,
            other => return Err(FrameError::Kind(other)),
        };
        let left = u32::from_le_bytes([l0, l1, l2, l3]);
        if left as usize > MAX_MESSAGE {
            return Err(FrameError::TooLarge(left));
        }
        let number = u64::from_le_bytes([n0, n1, n2, n3, n4, n5, n6, n7]);
        Ok(Self { kind, call: u16::from_le_bytes([c0, c1]), number, left })
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Call => "a call",
            Self::Answer => "an answer",
            Self::Unserved => "a refusal",
            Self::Failed => "a failure",
            Self::Withdrawn => "a cancellation",
            Self::Alive => "a keepalive",
        })
    }
}
