//! The handshake of a connection between nodes: one message from each side.
//!
//! - The client sends [`GREETING`], a length (`u16`, little endian) and that many bytes: a [`Cipher`], and an
//!   [`Introduction`] encrypted with it.
//! - The server sends a [`Verdict`]. Only after [`Verdict::Heard`] do a length and that many bytes follow: an encrypted
//!   [`Reception`].
//!
//! This layout is the same in all versions, so that incompatible nodes can report the cause to each other.

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// Version of everything that follows it: the encryption and the content of the introduction.
pub const VERSION: u8 = 1;
/// `whisp` and [`VERSION`].
pub const GREETING: [u8; 6] = [b'w', b'h', b'i', b's', b'p', VERSION];

/// The cipher of a connection. The client chooses it, and every node supports all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Cipher {
    /// ChaCha20-Poly1305
    ChaChaPoly = 0,
    /// AES-256-GCM
    AesGcm = 1,
}

impl Cipher {
    pub const ALL: [Self; 2] = [Self::ChaChaPoly, Self::AesGcm];

    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|cipher| *cipher as u8 == byte)
    }
}

/// The identity that a node presents in the handshake.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Introduction {
    /// `cluster` and `node` are `None` until it has joined or founded a cluster. Nodes of different clusters reject
    /// each other.
    pub cluster: Option<String>,
    pub node: Option<NodeId>,
    pub name: String,
}

/// The result of a greeting. It is sent in plaintext, because nodes with different tokens cannot decrypt each other's
/// messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Verdict {
    Heard = 0,
    /// The introduction was encrypted with a different token.
    OtherToken = 1,
    /// The server does not support the greeting's version.
    OtherVersion = 2,
}

impl Verdict {
    pub fn from_byte(byte: u8) -> Option<Self> {
        [Self::Heard, Self::OtherToken, Self::OtherVersion].into_iter().find(|verdict| *verdict as u8 == byte)
    }
}

/// The response to an [`Introduction`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reception {
    /// Calls may follow.
    Welcome(Introduction),
    /// The connection is rejected. The cause is for operators.
    Refused(String),
}
