//! Asks the node over its admin socket: one request per connection.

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

/// Writes answer within 2 s or are refused; the rest is for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A longer answer is not the node's.
const MAX_ANSWER: u64 = 256 << 20;

/// `GET path`.
pub fn get<T: DeserializeOwned>(data_dir: &Path, path: &str) -> Result<T, CliError> {
    call(data_dir, &format!("GET {path} HTTP/1.1\r\n"), b"", TIMEOUT)
}

/// `POST path` with `body` as JSON.
pub fn post<T: DeserializeOwned>(data_dir: &Path, path: &str, body: &impl Serialize) -> Result<T, CliError> {
    post_within(data_dir, path, body, TIMEOUT)
}

/// The same, for what may take long.
pub fn post_within<T: DeserializeOwned>(
    data_dir: &Path,
    path: &str,
    body: &impl Serialize,
    within: Duration,
) -> Result<T, CliError> {
    let (head, body) = post_request(path, body)?;
    call(data_dir, &head, &body, within)
}

fn post_request(path: &str, body: &impl Serialize) -> Result<(String, Vec<u8>), CliError> {
    let body = serde_json::to_vec(body).map_err(|error| CliError::Failed(error.into()))?;
    let head = format!("POST {path} HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: {}\r\n", body.len());
    Ok((head, body))
}

/// As [`post`], for an answer that says itself where it ends.
pub fn stream(data_dir: &Path, path: &str, body: &impl Serialize) -> Result<BufReader<UnixStream>, CliError> {
    let (head, body) = post_request(path, body)?;
    let mut socket = BufReader::new(send(data_dir, &head, &body, TIMEOUT)?);
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        if socket.read_until(b'\n', &mut answer).map_err(|error| silent(data_dir, &error))? == 0 {
            break;
        }
    }
    if answer.starts_with(b"HTTP/1.1 200 ") {
        return Ok(socket);
    }
    socket.read_to_end(&mut answer).map_err(|error| silent(data_dir, &error))?;
    let (status, body) = parse(&answer).map_err(CliError::Failed)?;
    Err(refusal(status, &body))
}

fn call<T: DeserializeOwned>(data_dir: &Path, head: &str, body: &[u8], within: Duration) -> Result<T, CliError> {
    let mut answer = Vec::new();
    let socket = send(data_dir, head, body, within)?;
    socket.take(MAX_ANSWER).read_to_end(&mut answer).map_err(|error| silent(data_dir, &error))?;
    let (status, body) = parse(&answer).map_err(CliError::Failed)?;
    if status == 200 {
        return serde_json::from_slice(&body)
            .context("the node's answer cannot be read: does it run the same version?")
            .map_err(CliError::Failed);
    }
    Err(refusal(status, &body))
}

/// Each read of the answer may take as long as `within`.
fn send(data_dir: &Path, head: &str, body: &[u8], within: Duration) -> Result<UnixStream, CliError> {
    let mut socket = admin::connect(data_dir).map_err(|error| unreachable(data_dir, error.kind(), &error))?;
    let sent = (|| {
        socket.set_read_timeout(Some(within))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        write!(socket, "{head}Host: whisp\r\nConnection: close\r\n\r\n")?;
        socket.write_all(body)
    })();
    sent.map(|()| socket).map_err(|error| silent(data_dir, &error))
}

fn silent(data_dir: &Path, error: &std::io::Error) -> CliError {
    CliError::NoNode(format!("the node on {} did not answer: {error}", data_dir.display()))
}

fn refusal(status: u16, body: &[u8]) -> CliError {
    match serde_json::from_slice::<Refusal>(body) {
        Ok(refusal) => CliError::Refused(refusal.error),
        Err(_) => CliError::Failed(anyhow!("the node answers with status {status}: is it of the same version?")),
    }
}

fn unreachable(data_dir: &Path, kind: ErrorKind, error: &std::io::Error) -> CliError {
    let dir = data_dir.display();
    CliError::NoNode(match kind {
        _ if !data_dir.is_dir() => format!("{dir} is no data directory of a node: --data-dir names another"),
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            format!(
                "no node runs on {dir}, or it still waits for its cluster (then its log says so): `whisp start \
                 --data-dir {dir}` starts one, --data-dir names another"
            )
        }
        ErrorKind::PermissionDenied => {
            let owner =
                data_dir.metadata().map_or_else(|_| "another user".to_owned(), |it| format!("uid {}", it.uid()));
            format!("the node on {dir} belongs to {owner}, who alone may administer it")
        }
        _ => format!("the node on {dir} cannot be asked: {error}"),
    })
}

/// Status and body of a whole answer.
fn parse(answer: &[u8]) -> anyhow::Result<(u16, Vec<u8>)> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(length) = head.parse(answer).context("the node's answer is no HTTP")? else {
        return Err(anyhow!("the node's answer is cut off: its log may say why"));
    };
    let header = |name: &str| head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
    let body = &answer[length..];
    // The server sends what it knows the length of, and our bodies are all of that kind.
    let expected: usize = header("content-length")
        .and_then(|header| std::str::from_utf8(header.value).ok()?.parse().ok())
        .context("the node's answer has no length")?;
    if body.len() != expected {
        return Err(anyhow!("the node's answer is cut off: {} of {expected} bytes", body.len()));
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
