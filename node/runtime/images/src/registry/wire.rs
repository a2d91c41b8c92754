//! The protocol between the node and a pull worker.
//!
//! The node sends one [`Target`] and then [`Request`]s, each as a line of JSON. The worker answers a request with data
//! frames and then an end or error frame. A type byte precedes each frame.

use std::io;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use whisp_egress::Framing;

use super::Access;

const MAX_FRAME_BYTES: usize = 256 << 10;
const FRAMING: Framing = Framing::new(MAX_FRAME_BYTES);

const DATA: u8 = 0;
const END: u8 = 1;
const ERROR: u8 = 2;

/// The repository that all requests refer to.
#[derive(Serialize, Deserialize)]
pub(super) struct Target {
    pub registry: String,
    pub repository: String,
    pub access: Access,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// The digest that a tag stands for. Registries do not count this against their pull limits.
    Digest {
        tag: String,
    },
    /// `version` is a tag or a digest.
    Manifest {
        version: String,
    },
    Blob {
        digest: String,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Frame {
    Data(Vec<u8>),
    End,
    Error(String),
}

pub(super) async fn write_line(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    to.write_all(&line).await
}

pub(super) async fn write_data(to: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> io::Result<()> {
    for chunk in data.chunks(MAX_FRAME_BYTES) {
        write_frame(to, DATA, chunk).await?;
    }
    Ok(())
}

/// Ends a response, with the cause if it failed.
pub(super) async fn write_end(to: &mut (impl AsyncWrite + Unpin), error: Option<&str>) -> io::Result<()> {
    match error.map(str::as_bytes) {
        None => write_frame(to, END, &[]).await,
        Some(text) => write_frame(to, ERROR, &text[..text.len().min(MAX_FRAME_BYTES)]).await,
    }
}

async fn write_frame(to: &mut (impl AsyncWrite + Unpin), kind: u8, content: &[u8]) -> io::Result<()> {
    to.write_u8(kind).await?;
    FRAMING.write(to, content).await
}

pub(super) async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    let kind = from.read_u8().await?;
    let content = FRAMING.read(from).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    match kind {
        DATA => Ok(Frame::Data(content)),
        END => Ok(Frame::End),
        ERROR => Ok(Frame::Error(String::from_utf8_lossy(&content).into_owned())),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_data_is_split_and_an_oversized_frame_is_refused() {
        let mut bytes = Vec::new();
        write_data(&mut bytes, &vec![7; MAX_FRAME_BYTES + 1]).await.unwrap();
        write_end(&mut bytes, Some("cause")).await.unwrap();
        assert!(bytes.ends_with(b"\0\0\0\0\x01\x07\x02\0\0\0\x05cause"), "the released format");
        bytes.extend([DATA, 0xff, 0xff, 0xff, 0xff]);
        let mut from = bytes.as_slice();
        for frame in [Frame::Data(vec![7; MAX_FRAME_BYTES]), Frame::Data(vec![7]), Frame::Error("cause".to_owned())] {
            assert!(read_frame(&mut from).await.unwrap() == frame);
        }
        assert_eq!(read_frame(&mut from).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
