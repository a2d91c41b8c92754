//! The actions of the `s3` package other than its feed.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use reqwest::{Method, header::HeaderValue};
use serde_json::{Value, json};
use whisp_egress::parameters::integer;
use whisp_s3::{Bucket, Client, ClientError, ListRequest, MAX_KEY, MAX_KEYS, Object, Reply, RetrySchedule};

use crate::{
    source::{Invalid, Parameters},
    sources::broker::parameters::{choice, missing, text},
};

/// Maximum size in bytes of a `body` as JSON, which with the other members fits the default limit of a result.
const MAX_BODY: usize = 1_000_000;
/// Maximum size of an object that `read` returns: [`MAX_BODY`] in base64.
const MAX_OBJECT: usize = MAX_BODY / 4 * 3;
const MAX_CURSOR: usize = 8 << 10;
/// With keys of the greatest length, this many fit a result.
const DEFAULT_LIMIT: i64 = 500;
const DEFAULT_LIFETIME_SECONDS: i64 = 900;
/// The limit of Signature Version 4.
const MAX_LIFETIME_SECONDS: i64 = 7 * 86_400;

#[derive(Debug, Clone, Copy)]
pub enum Operation {
    Read,
    Write,
    List,
    Delete,
    Presign,
}

/// Returns the action's result.
///
/// # Errors
/// The `error` of an application error: the server's `statusCode`, `code` and `message`, or else a text.
pub async fn run(operation: Operation, parameters: &Parameters) -> Result<Value, Value> {
    let outcome = async {
        let client = client(Bucket::parse(parameters)?).await?;
        let mut result = match operation {
            Operation::Read => read(&client, parameters).await,
            Operation::Write => write(&client, parameters).await,
            Operation::List => list(&client, parameters).await,
            Operation::Delete => delete(&client, parameters).await,
            Operation::Presign => presign(&client, parameters).await,
        }?;
        if let Some(mistake) = client.bucket.endpoint_mistake() {
            result["warnings"] = json!([mistake]);
        }
        Ok::<_, ClientError>(result)
    };
    outcome.await.map_err(|error| match error {
        ClientError::Status { status, code, message } => {
            json!({ "statusCode": status, "code": code, "message": message })
        }
        other => other.to_string().into(),
    })
}

/// Keeps the last client, and with it its connections, for the worker's next call.
async fn client(bucket: Bucket) -> Result<Client, ClientError> {
    static LAST: Mutex<Option<Client>> = Mutex::new(None);
    let last = LAST.lock().clone();
    if let Some(client) = last.filter(|client| client.bucket == bucket) {
        return Ok(client);
    }
    let client = Client::new(bucket, RetrySchedule::ACTION).await?;
    *LAST.lock() = Some(client.clone());
    Ok(client)
}

async fn read(client: &Client, parameters: &Parameters) -> Result<Value, ClientError> {
    let (key, is_base64) = (key(parameters)?, is_base64(parameters)?);
    let reply = client.get(&key, MAX_OBJECT).await.map_err(|error| match error {
        ClientError::TooLarge(max) => ClientError::Other(format!("The object has more than {max} bytes. Use presign.")),
        other => other,
    })?;
    let body = if is_base64 {
        Value::from(STANDARD.encode(&reply.body))
    } else {
        let text = std::str::from_utf8(&reply.body).ok().map(Value::from);
        let unfit =
            || Invalid("The object is not UTF-8, or too large as a JSON string. Set encoding to base64.".into());
        text.filter(|text| text.to_string().len() <= MAX_BODY).ok_or_else(unfit)?
    };
    Ok(json!({
        "key": key, "body": body, "encoding": if is_base64 { "base64" } else { "utf8" },
        "contentType": reply.header("content-type"), "size": reply.body.len(), "etag": etag(&reply),
    }))
}

async fn write(client: &Client, parameters: &Parameters) -> Result<Value, ClientError> {
    let (key, is_base64) = (key(parameters)?, is_base64(parameters)?);
    let body = parameters.get("body").and_then(Value::as_str).ok_or_else(|| missing("body"))?;
    let (body, default_type) = if is_base64 {
        // The `base64` command wraps its lines.
        let digits: Vec<u8> = body.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let decoded = STANDARD.decode(digits).map_err(|_| Invalid("The parameter 'body' is not base64.".into()))?;
        (decoded, "application/octet-stream")
    } else {
        (body.as_bytes().to_vec(), "text/plain; charset=utf-8")
    };
    let content_type = text(parameters, "contentType", MAX_KEY)?;
    let content_type = HeaderValue::from_str(content_type.as_deref().unwrap_or(default_type))
        .map_err(|_| Invalid("The parameter 'contentType' must be a media type.".into()))?;
    let size = body.len();
    let reply = client.put(&key, content_type, body).await?;
    Ok(json!({ "key": key, "size": size, "etag": etag(&reply) }))
}

async fn list(client: &Client, parameters: &Parameters) -> Result<Value, ClientError> {
    let prefix = text(parameters, "prefix", MAX_KEY)?.unwrap_or_default();
    let (delimiter, cursor) = (text(parameters, "delimiter", MAX_KEY)?, text(parameters, "cursor", MAX_CURSOR)?);
    let limit = integer(parameters, "limit", 1..=MAX_KEYS)?.unwrap_or(DEFAULT_LIMIT);
    let request = ListRequest { prefix: &prefix, delimiter: delimiter.as_deref(), cursor: cursor.as_deref(), limit };
    let page = client.list(&request).await?;
    let objects: Vec<Value> = page.objects.iter().map(Object::to_json).collect();
    Ok(json!({ "objects": objects, "prefixes": page.prefixes, "cursor": page.cursor }))
}

async fn delete(client: &Client, parameters: &Parameters) -> Result<Value, ClientError> {
    let key = key(parameters)?;
    client.delete(&key).await?;
    Ok(json!({ "key": key }))
}

async fn presign(client: &Client, parameters: &Parameters) -> Result<Value, ClientError> {
    let method = match choice(parameters, "method", &["GET", "PUT", "HEAD", "DELETE"])? {
        Some("PUT") => Method::PUT,
        Some("HEAD") => Method::HEAD,
        Some("DELETE") => Method::DELETE,
        _ => Method::GET,
    };
    let seconds = integer(parameters, "expiresIn", 1..=MAX_LIFETIME_SECONDS)?.unwrap_or(DEFAULT_LIFETIME_SECONDS);
    let key = key(parameters)?;
    let url = client.presign(method.clone(), &key, Duration::from_secs(seconds.unsigned_abs())).await?;
    Ok(json!({ "key": key, "url": url.as_str(), "method": method.as_str(), "expiresIn": seconds }))
}

/// Never empty, which would address the bucket itself.
fn key(parameters: &Parameters) -> Result<String, Invalid> {
    text(parameters, "key", MAX_KEY)?.ok_or_else(|| missing("key"))
}

fn is_base64(parameters: &Parameters) -> Result<bool, Invalid> {
    Ok(choice(parameters, "encoding", &["utf8", "base64"])? == Some("base64"))
}

fn etag(reply: &Reply) -> Option<&str> {
    reply.header("etag").map(|etag| etag.trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    /// The header for the body `hi`.
    const CHECKSUM: &str = "content-md5: SfaKXIST7CwL9ImCHCH8Ow==";

    /// Answers one request, and returns its head.
    async fn answer(listener: &TcpListener, status: u16, body: &str) -> String {
        let mut connection = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while connection.read_line(&mut head).await.unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        connection.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
        let response = format!("HTTP/1.1 {status} \r\nConnection: close\r\nETag: e\r\n\r\n{body}");
        connection.write_all(response.as_bytes()).await.unwrap();
        head
    }

    #[tokio::test]
    async fn every_action_survives_throttling_and_a_write_has_a_checksum() {
        for operation in [Operation::Read, Operation::Write, Operation::List, Operation::Delete] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let endpoint = format!("http://{}", listener.local_addr().unwrap());
            let retry = tokio::spawn(async move {
                answer(&listener, 503, "<Error><Code>SlowDown</Code></Error>").await;
                answer(&listener, 200, "<R><IsTruncated>false</IsTruncated></R>").await
            });
            let parameters = json!({"endpoint": endpoint, "bucket": "b", "key": "k", "body": "hi"});
            run(operation, parameters.as_object().unwrap()).await.unwrap();
            assert_eq!(retry.await.unwrap().contains(CHECKSUM), matches!(operation, Operation::Write));
        }
    }
}
