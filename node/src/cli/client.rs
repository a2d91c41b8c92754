//! HTTP client for the admin socket. Uses one connection per request.

use std::{
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    os::unix::{fs::MetadataExt, net::UnixStream},
    path::Path,
    time::Duration,
};

use anyhow::{Context, anyhow};
use serde::{Serialize, de::DeserializeOwned};

use super::CliError;
use crate::admin::{self, Refusal};

/// Writes complete or fail within 2 s; the rest is margin for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum response size.
const MAX_RESPONSE: u64 = 256 << 20;

/// `GET path`.
pub fn get<T: DeserializeOwned>(data_dir: &Path, path: &str) -> Result<T, CliError> {
    get_within(data_dir, path, TIMEOUT)
}

/// Like [`get`], with a custom timeout.
pub fn get_within<T: DeserializeOwned>(data_dir: &Path, path: &str, timeout: Duration) -> Result<T, CliError> {
    call(data_dir, &format!("GET {path} HTTP/1.1\r\n"), b"", timeout)
}

/// `POST path` with `body` as JSON.
pub fn post<T: DeserializeOwned>(data_dir: &Path, path: &str, body: &impl Serialize) -> Result<T, CliError> {
    post_within(data_dir, path, body, TIMEOUT)
}

/// Like [`post`], with a custom timeout.
pub fn post_within<T: DeserializeOwned>(
    data_dir: &Path,
    path: &str,
    body: &impl Serialize,
    timeout: Duration,
) -> Result<T, CliError> {
    let (head, body) = post_request(path, body)?;
    call(data_dir, &head, &body, timeout)
}

fn post_request(path: &str, body: &impl Serialize) -> Result<(String, Vec<u8>), CliError> {
    let body = serde_json::to_vec(body).map_err(|error| CliError::Failed(error.into()))?;
    let head = format!("POST {path} HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: {}\r\n", body.len());
    Ok((head, body))
}

/// Like [`post`], for a streamed response whose body is self-delimiting.
pub fn stream(data_dir: &Path, path: &str, body: &impl Serialize) -> Result<BufReader<UnixStream>, CliError> {
    let (head, body) = post_request(path, body)?;
    let mut socket = BufReader::new(send(data_dir, &head, &body, TIMEOUT)?);
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        if socket.read_until(b'\n', &mut answer).map_err(|error| no_response(data_dir, &error))? == 0 {
            break;
        }
    }
    if answer.starts_with(b"HTTP/1.1 200 ") {
        return Ok(socket);
    }
    socket.read_to_end(&mut answer).map_err(|error| no_response(data_dir, &error))?;
    let (status, body) = parse(&answer).map_err(CliError::Failed)?;
    Err(refusal(status, &body))
}

fn call<T: DeserializeOwned>(data_dir: &Path, head: &str, body: &[u8], timeout: Duration) -> Result<T, CliError> {
    let mut answer = Vec::new();
    let socket = send(data_dir, head, body, timeout)?;
    socket.take(MAX_RESPONSE).read_to_end(&mut answer).map_err(|error| no_response(data_dir, &error))?;
    let (status, body) = parse(&answer).map_err(CliError::Failed)?;
    if status == 200 {
        return serde_json::from_slice(&body)
            .context("failed to parse the node's response; check that it runs the same version")
            .map_err(CliError::Failed);
    }
    Err(refusal(status, &body))
}

/// Sends a request. `timeout` applies to each read of the response.
fn send(data_dir: &Path, head: &str, body: &[u8], timeout: Duration) -> Result<UnixStream, CliError> {
    let mut socket = admin::connect(data_dir).map_err(|error| unreachable(data_dir, error.kind(), &error))?;
    let sent = (|| {
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        write!(socket, "{head}Host: whisp\r\nConnection: close\r\n\r\n")?;
        socket.write_all(body)
    })();
    sent.map(|()| socket).map_err(|error| no_response(data_dir, &error))
}

fn no_response(data_dir: &Path, error: &std::io::Error) -> CliError {
    CliError::NoNode(format!("the node on {} did not answer: {error}", data_dir.display()))
}

fn refusal(status: u16, body: &[u8]) -> CliError {
    match serde_json::from_slice::<Refusal>(body) {
        Ok(refusal) => CliError::Refused(refusal.error),
        Err(_) => CliError::Failed(anyhow!("node responded with status {status}; check that it runs the same version")),
    }
}

fn unreachable(data_dir: &Path, kind: ErrorKind, error: &std::io::Error) -> CliError {
    let dir = data_dir.display();
    CliError::NoNode(match kind {
        _ if !data_dir.is_dir() => format!("data directory {dir} not found; specify it with --data-dir"),
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            format!(
                "no node runs on {dir}, or it is still waiting for its cluster (see its log); start one with \
                 `whisp start --data-dir {dir}`, or specify another --data-dir"
            )
        }
        ErrorKind::PermissionDenied => {
            let owner =
                data_dir.metadata().map_or_else(|_| "another user".to_owned(), |it| format!("uid {}", it.uid()));
            format!("permission denied: the node on {dir} belongs to {owner}; run this command as that user")
        }
        _ => format!("failed to connect to the node on {dir}: {error}"),
    })
}

/// Returns the status and body of a complete response.
fn parse(answer: &[u8]) -> anyhow::Result<(u16, Vec<u8>)> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(length) = head.parse(answer).context("invalid HTTP response from node")? else {
        return Err(anyhow!("truncated response from node; see its log"));
    };
    let header = |name: &str| head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
    let body = &answer[length..];
    // Every admin response that is not streamed has a Content-Length.
    let expected: usize = header("content-length")
        .and_then(|header| std::str::from_utf8(header.value).ok()?.parse().ok())
        .context("response from node has no Content-Length")?;
    if body.len() != expected {
        return Err(anyhow!("truncated response from node: {} of {expected} bytes", body.len()));
    }
    Ok((head.code.unwrap_or(0), body.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_read_whole_or_not_at_all() {
        let (status, body) = parse(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 2\r\n\r\n{}").unwrap();
        assert_eq!((status, body.as_slice()), (400, b"{}".as_slice()));
        for answer in [
            &b""[..],
            b"HTTP/1.1 200 OK\r\nContent-Le",
            b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}",
            b"HTTP/1.1 200 OK\r\n\r\n{}",
            b"SSH-2.0-OpenSSH_9.2\r\n",
        ] {
            assert!(parse(answer).is_err(), "{}", String::from_utf8_lossy(answer));
        }
    }
}
