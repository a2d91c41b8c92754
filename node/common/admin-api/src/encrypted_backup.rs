//! How a node sends an encrypted backup.
//!
//! The client has no private key, so it cannot tell from the ciphertext whether the backup is complete. The node therefore
//! sends frames: one byte for the kind, a length of four bytes in little endian, and that many bytes. The last frame is
//! [`Frame::End`] or [`Frame::Aborted`].

use std::io::{self, ErrorKind, Read};

/// The route with which a client says that it reads these frames. Earlier releases ignore the query.
pub const ROUTE: &str = "/backup?frames=true";
/// The type of a response that consists of frames.
pub const CONTENT_TYPE: &str = "application/vnd.whisp.encrypted-backup";
/// The most bytes that a frame carries.
pub const MAX_FRAME: usize = 1 << 20;

const CIPHERTEXT: u8 = 0;
const END: u8 = 1;
const ABORTED: u8 = 2;

#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// The next bytes of the file, at most [`MAX_FRAME`].
    Ciphertext(Vec<u8>),
    /// The file is complete.
    End,
    /// The backup has failed for this reason.
    Aborted(String),
}

impl Frame {
    pub fn encode(&self) -> Vec<u8> {
        let (kind, bytes) = match self {
            Self::Ciphertext(bytes) => (CIPHERTEXT, bytes.as_slice()),
            Self::End => (END, &[][..]),
            Self::Aborted(reason) => (ABORTED, reason.as_bytes()),
        };
        [&[kind][..], &u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes(), bytes].concat()
    }

    /// # Errors
    /// `UnexpectedEof` if the stream has broken off, and `InvalidData` if it holds no frame.
    pub fn read(from: &mut impl Read) -> io::Result<Self> {
        let mut head = [0; 5];
        from.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let length = u32::from_le_bytes(length) as usize;
        if kind > ABORTED || length > MAX_FRAME {
            return Err(io::Error::new(ErrorKind::InvalidData, "the node sent something other than a backup"));
        }
        let mut bytes = vec![0; length];
        from.read_exact(&mut bytes)?;
        Ok(match kind {
            CIPHERTEXT => Self::Ciphertext(bytes),
            END => Self::End,
            _ => Self::Aborted(String::from_utf8_lossy(&bytes).into_owned()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_frozen_and_a_part_of_one_is_an_error() {
        for (frame, bytes) in [
            (Frame::Ciphertext(vec![7, 8]), &[0, 2, 0, 0, 0, 7, 8][..]),
            (Frame::End, &[1, 0, 0, 0, 0]),
            (Frame::Aborted("x".to_owned()), &[2, 1, 0, 0, 0, b'x']),
        ] {
            assert_eq!(frame.encode(), bytes);
            assert_eq!(Frame::read(&mut &*bytes).unwrap(), frame);
            assert!((0..bytes.len()).all(|length| Frame::read(&mut &bytes[..length]).is_err()));
        }
        for foreign in [[3, 0, 0, 0, 0], [0, 1, 0, 16, 0]] {
            assert_eq!(Frame::read(&mut &foreign[..]).unwrap_err().kind(), ErrorKind::InvalidData);
        }
    }
}
