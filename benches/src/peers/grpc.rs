//! Unary gRPC calls over one multiplexed HTTP/2 connection.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use http::{HeaderMap, Request};
use tokio::net::TcpStream;

/// A connection. Clones share it, as the goroutines of a Go client do.
#[derive(Clone)]
pub struct Channel {
    address: SocketAddr,
    sender: SendRequest<Bytes>,
}

impl Channel {
    pub async fn open(address: SocketAddr) -> anyhow::Result<Channel> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        // The task ends with the last clone. If the connection fails, so do the calls on it.
        tokio::task::spawn_local(connection);
        Ok(Channel { address, sender })
    }

    /// Sends `message` to `method`, such as `/etcdserverpb.KV/Put`, and discards the response message.
    ///
    /// # Errors
    /// Unless the `grpc-status` is OK. The HTTP status is 200 for failed calls too.
    pub async fn call(&self, method: &str, message: &[u8]) -> anyhow::Result<()> {
        let request = Request::post(format!("http://{}{method}", self.address));
        let request = request.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        let mut frame = BytesMut::with_capacity(5 + message.len());
        frame.put_u8(0); // Not compressed.
        frame.put_u32(message.len().try_into()?);
        frame.put_slice(message);
        let (response, mut stream) = self.sender.clone().ready().await?.send_request(request, false)?;
        stream.send_data(frame.freeze(), true)?;

        let (head, mut body) = response.await?.into_parts();
        while let Some(data) = body.data().await {
            body.flow_control().release_capacity(data?.len())?;
        }
        // A response without a message has its status in the head.
        check_status(&body.trailers().await?.unwrap_or(head.headers))
    }
}

fn check_status(headers: &HeaderMap) -> anyhow::Result<()> {
    let status = headers.get("grpc-status").context("the response has no grpc-status")?;
    ensure!(status == "0", "grpc-status {status:?}: {:?}", headers.get("grpc-message"));
    Ok(())
}

/// Appends a length-delimited protobuf field whose `number` is below 16.
pub fn put_bytes_field(message: &mut Vec<u8>, number: u8, value: &[u8]) {
    const LENGTH_DELIMITED: u8 = 2;
    message.push((number << 3) | LENGTH_DELIMITED);
    let mut length = value.len();
    while length >= 0x80 {
        message.push(length as u8 | 0x80);
        length >>= 7;
    }
    message.push(length as u8);
    message.extend_from_slice(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_has_its_tag_and_a_varint_length() {
        let mut message = Vec::new();
        put_bytes_field(&mut message, 1, b"key");
        put_bytes_field(&mut message, 2, &[b'x'; 320]);
        assert_eq!(message[..9], *b"\x0a\x03key\x12\xc0\x02x");
        assert_eq!(message.len(), 8 + 320);
    }

    #[test]
    fn only_status_zero_is_a_success() {
        let with_status = |status| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-status", http::HeaderValue::from_static(status));
            headers
        };
        assert!(check_status(&with_status("0")).is_ok());
        assert!(check_status(&with_status("14")).is_err());
        assert!(check_status(&HeaderMap::new()).is_err());
    }
}
