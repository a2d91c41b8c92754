//! Messages between the node and a worker: a 32-bit big-endian length, then the content.

use std::io;

use bytes::Buf;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Reads and writes the frames of one protocol. Neither method is cancel safe.
#[derive(Debug, Clone, Copy)]
pub struct Framing {
    max_bytes: usize,
}

impl Framing {
    /// `max_bytes` limits the content of one frame.
    pub const fn new(max_bytes: usize) -> Self {
        assert!(max_bytes <= u32::MAX as usize);
        Self { max_bytes }
    }

    /// # Errors
    /// `InvalidData` if `content` exceeds the limit; nothing is written.
    pub async fn write(self, to: &mut (impl AsyncWrite + Unpin), content: &[u8]) -> io::Result<()> {
        let length = (self.checked(content.len())? as u32).to_be_bytes();
        to.write_all_buf(&mut Buf::chain(&length[..], content)).await
    }

    /// The content of the next frame; `None` if the connection ends before it. Reads nothing beyond the frame.
    ///
    /// # Errors
    /// `InvalidData` if the frame exceeds the limit, and `UnexpectedEof` if the connection ends inside it.
    pub async fn read(self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
        let mut length = [0; 4];
        let received = from.read(&mut length).await?;
        if received == 0 {
            return Ok(None);
        }
        from.read_exact(&mut length[received..]).await?;
        let mut content = vec![0; self.checked(u32::from_be_bytes(length) as usize)?];
        from.read_exact(&mut content).await?;
        Ok(Some(content))
    }

    fn checked(self, length: usize) -> io::Result<usize> {
        if length > self.max_bytes {
            let text = format!("a message of {length} bytes exceeds the limit of {}", self.max_bytes);
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAMING: Framing = Framing::new(3);

    #[tokio::test]
    async fn frames_round_trip_in_the_released_format() {
        let mut bytes = Vec::new();
        FRAMING.write(&mut bytes, b"abc").await.unwrap();
        FRAMING.write(&mut bytes, b"").await.unwrap();
        assert_eq!(bytes, b"\0\0\0\x03abc\0\0\0\0");
        for split in 0..bytes.len() {
            let mut from = AsyncReadExt::chain(&bytes[..split], &bytes[split..]);
            for expected in [Some(b"abc".to_vec()), Some(Vec::new()), None] {
                assert_eq!(FRAMING.read(&mut from).await.unwrap(), expected);
            }
        }
    }

    #[tokio::test]
    async fn a_truncated_frame_is_an_error() {
        let frame = b"\0\0\0\x03abc";
        for end in 1..frame.len() {
            assert_eq!(FRAMING.read(&mut &frame[..end]).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        }
    }

    #[tokio::test]
    async fn an_oversized_frame_is_neither_written_nor_read() {
        let mut bytes = Vec::new();
        let write_error = FRAMING.write(&mut bytes, b"abcd").await.unwrap_err();
        assert!(bytes.is_empty());
        let read_error = FRAMING.read(&mut &b"\0\0\0\x04abcd"[..]).await.unwrap_err();
        for error in [write_error, read_error] {
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert_eq!(error.to_string(), "a message of 4 bytes exceeds the limit of 3");
        }
    }
}
