//! Messages between the node and a worker: JSON after a 32-bit length. Both ends are the same release.

use std::{borrow::Cow, io};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, value::RawValue};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::call::Failure;

/// Maximum size of a message in bytes: the largest result and the logs, with space for escapes.
const MAX_MESSAGE: usize = 32 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) struct Request<'a> {
    /// Such as `utils/sort`.
    pub action: Cow<'a, str>,
    pub namespace: Cow<'a, str>,
    pub public_url: Cow<'a, str>,
    #[serde(borrow)]
    pub arguments: &'a RawValue,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reply {
    /// Has the member `error` after a failure.
    pub result: Box<RawValue>,
    pub logs: Vec<String>,
}

/// Parses an invocation's arguments. They may be an array, or nested too deeply.
pub(crate) fn parameters(arguments: &RawValue) -> Result<Map<String, Value>, Failure> {
    match serde_json::from_str(arguments.get()) {
        Ok(Value::Object(parameters)) => Ok(parameters),
        Ok(_) => Err(Failure::new("The arguments must be a JSON object.")),
        Err(error) => Err(Failure::new(format!("The arguments cannot be read: {error}"))),
    }
}

pub(crate) async fn send(to: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let mut bytes = vec![0; 4];
    serde_json::to_writer(&mut bytes, message)?;
    let length = checked(bytes.len() - 4)? as u32;
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    to.write_all(&bytes).await
}

/// The next message; `None` at the end of the connection.
pub(crate) async fn receive(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let length = match from.read_u32().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        length => checked(length? as usize)?,
    };
    let mut bytes = vec![0; length];
    from.read_exact(&mut bytes).await?;
    Ok(Some(bytes))
}

fn checked(length: usize) -> io::Result<usize> {
    if length > MAX_MESSAGE {
        return Err(io::Error::other(format!("a message of {length} bytes exceeds the limit of {MAX_MESSAGE}")));
    }
    Ok(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_message_is_complete_and_bounded_or_an_error() {
        let mut bytes = Vec::new();
        send(&mut bytes, &["a"]).await.unwrap();
        let mut reader = &bytes[..];
        assert_eq!(receive(&mut reader).await.unwrap().unwrap(), br#"["a"]"#);
        assert!(receive(&mut reader).await.unwrap().is_none());
        assert!(receive(&mut &bytes[..bytes.len() - 1]).await.is_err());
        let error = receive(&mut &[0xff_u8; 4][..]).await.unwrap_err();
        assert!(error.to_string().contains("exceeds the limit"), "{error}");
    }
}
