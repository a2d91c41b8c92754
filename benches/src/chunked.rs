//! An HTTP/1.1 client that reads a chunked response chunk by chunk.

use std::time::Instant;

use anyhow::{Context, bail, ensure};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::{
    endpoint::{Connection, Endpoint, within_timeout},
    http::{self, Address, Duplex},
};

/// One kept-alive connection.
pub struct ChunkedClient {
    stream: BufReader<Box<dyn Duplex>>,
    buffer: Vec<u8>,
}

impl ChunkedClient {
    /// # Errors
    /// If nothing listens at `address`.
    pub async fn open(address: &Address) -> anyhow::Result<ChunkedClient> {
        Ok(ChunkedClient { stream: BufReader::new(http::connect(address).await?), buffer: Vec::new() })
    }

    /// Sends `request` and reads the head of the response.
    ///
    /// # Errors
    /// Unless the response is a chunked 200.
    pub async fn send(&mut self, request: &[u8]) -> anyhow::Result<()> {
        self.stream.write_all(request).await?;
        self.buffer.clear();
        while !self.buffer.ends_with(b"\r\n\r\n") {
            self.read_line().await?;
        }
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut head = httparse::Response::new(&mut headers);
        head.parse(&self.buffer)?;
        let is_chunked = |header: &httparse::Header<'_>| {
            header.name.eq_ignore_ascii_case("transfer-encoding") && header.value.eq_ignore_ascii_case(b"chunked")
        };
        let is_streamed = head.code == Some(200) && head.headers.iter().any(is_chunked);
        ensure!(is_streamed, "the response is not a chunked 200: {:?}", String::from_utf8_lossy(&self.buffer));
        Ok(())
    }

    /// Reads the next chunk and returns its length, or `None` at the end of the response.
    ///
    /// # Errors
    /// If the response is truncated or malformed.
    pub async fn next_chunk(&mut self) -> anyhow::Result<Option<u64>> {
        self.buffer.clear();
        self.read_line().await?;
        let Ok(httparse::Status::Complete((_, length))) = httparse::parse_chunk_size(&self.buffer) else {
            bail!("invalid chunk size {:?}", String::from_utf8_lossy(&self.buffer));
        };
        self.buffer.resize(usize::try_from(length)? + b"\r\n".len(), 0);
        self.stream.read_exact(&mut self.buffer).await.context("the response ended within a chunk")?;
        ensure!(self.buffer.ends_with(b"\r\n"), "a chunk is longer than its size");
        Ok((length > 0).then_some(length))
    }

    async fn read_line(&mut self) -> anyhow::Result<()> {
        ensure!(self.stream.read_until(b'\n', &mut self.buffer).await? > 0, "the server closed the connection");
        Ok(())
    }
}

/// An endpoint that reads each streamed response completely, and reports the time to its first chunk.
pub struct FirstChunk {
    pub address: Address,
    pub request: Vec<u8>,
}

/// A connection to a [`FirstChunk`].
pub struct FirstChunkConnection {
    client: ChunkedClient,
    request: Vec<u8>,
}

impl Endpoint for FirstChunk {
    type Connection = FirstChunkConnection;

    async fn connect(&self) -> anyhow::Result<FirstChunkConnection> {
        Ok(FirstChunkConnection { client: ChunkedClient::open(&self.address).await?, request: self.request.clone() })
    }
}

impl Connection for FirstChunkConnection {
    async fn call(&mut self, _client: u32, _turn: u64) -> Result<Instant, String> {
        within_timeout(async {
            self.client.send(&self.request).await?;
            self.client.next_chunk().await?.context("the stream is empty")?;
            let first = Instant::now();
            while self.client.next_chunk().await?.is_some() {}
            anyhow::Ok(first)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

    async fn chunk_lengths(response: &str) -> anyhow::Result<Vec<u64>> {
        let (ours, mut server) = tokio::io::duplex(1024);
        server.write_all(response.as_bytes()).await?;
        server.shutdown().await?;
        let mut client = ChunkedClient { stream: BufReader::new(Box::new(ours)), buffer: Vec::new() };
        client.send(b"GET / HTTP/1.1\r\n\r\n").await?;
        let mut lengths = Vec::new();
        while let Some(length) = client.next_chunk().await? {
            lengths.push(length);
        }
        Ok(lengths)
    }

    #[tokio::test]
    async fn chunks_are_read_until_the_last() -> anyhow::Result<()> {
        assert_eq!(chunk_lengths(&format!("{HEAD}2\r\n\r\n\r\nA\r\n0123456789\r\n0\r\n\r\n")).await?, [2, 10]);
        Ok(())
    }

    #[tokio::test]
    async fn a_buffered_or_truncated_response_is_an_error() {
        let buffered = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok".to_owned();
        for response in [buffered, format!("{HEAD}2\r\nok\r\n"), format!("{HEAD}5\r\nok")] {
            assert!(chunk_lengths(&response).await.is_err(), "{response:?}");
        }
    }
}
