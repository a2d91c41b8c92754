//! HTTP client for the admin API, over the socket or to a [`remote`] node. Uses one connection per request.

mod remote;

use std::{
    fs::{File, TryLockError},
    io::{BufReader, ErrorKind, Read},
    os::unix::fs::MetadataExt,
    path::Path,
    time::Duration,
};

use anyhow::{Context, anyhow};
use reqwest::{
    Method, StatusCode,
    blocking::{Client, Response},
    header::{CONNECTION, CONTENT_TYPE},
    redirect::Policy,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{CliError, Target};
use crate::admin::{self, Refusal};

/// Writes complete or fail within 2 s; the rest is margin for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum response size.
const MAX_RESPONSE: u64 = 256 << 20;

/// `GET path`.
pub fn get<T: DeserializeOwned>(target: &Target, path: &str) -> Result<T, CliError> {
    get_within(target, path, TIMEOUT)
}

/// Like [`get`], with a custom timeout.
pub fn get_within<T: DeserializeOwned>(target: &Target, path: &str, timeout: Duration) -> Result<T, CliError> {
    parse(target, send(target, path, None, timeout)?)
}

/// `POST path` with `body` as JSON.
pub fn post<T: DeserializeOwned>(target: &Target, path: &str, body: &impl Serialize) -> Result<T, CliError> {
    post_within(target, path, body, TIMEOUT)
}

/// Like [`post`], with a custom timeout.
pub fn post_within<T: DeserializeOwned>(
    target: &Target,
    path: &str,
    body: &impl Serialize,
    timeout: Duration,
) -> Result<T, CliError> {
    parse(target, send(target, path, Some(json(body)?), timeout)?)
}

/// Like [`post`], for a streamed response.
pub fn stream(target: &Target, path: &str, body: &impl Serialize) -> Result<BufReader<Response>, CliError> {
    send(target, path, Some(json(body)?), TIMEOUT).map(BufReader::new)
}

fn json(body: &impl Serialize) -> Result<Vec<u8>, CliError> {
    serde_json::to_vec(body).map_err(|error| CliError::Failed(error.into()))
}

/// Sends a GET, or a POST of `body`, and returns a successful response. `timeout` applies to each read.
fn send(target: &Target, path: &str, body: Option<Vec<u8>>, timeout: Duration) -> Result<Response, CliError> {
    whisp_egress::install_crypto_provider();
    let builder = Client::builder().timeout(timeout).redirect(Policy::none());
    // The socket's short path is valid while this is open.
    let directory;
    let (builder, base) = match &target.remote {
        Some(node) => remote::configure(builder, node)?,
        None => {
            directory = File::open(&target.data_dir).map_err(|error| unreachable(&target.data_dir, &error))?;
            let builder = builder.unix_socket(admin::socket_path(&directory)).no_proxy().tls_certs_only([]);
            (builder, "http://whisp".to_owned())
        }
    };
    let client = builder.build().context("failed to create an HTTP client")?;
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let mut request = client.request(method, base + path).header(CONNECTION, "close");
    if let Some(body) = body {
        request = request.header(CONTENT_TYPE, "application/json").body(body);
    }
    let response = request.send().map_err(|error| match &target.remote {
        Some(node) if error.is_connect() => remote::unreachable(node, &error),
        // Connecting again yields the operating system's error, which reqwest has wrapped.
        None if error.is_connect()
            && let Err(cause) = admin::connect(&target.data_dir) =>
        {
            unreachable(&target.data_dir, &cause)
        }
        _ => no_response(target, &error.without_url()),
    })?;
    let status = response.status();
    if status == StatusCode::OK {
        return Ok(response);
    }
    Err(match serde_json::from_slice::<Refusal>(&read(target, response)?) {
        Ok(refusal) if status != StatusCode::NOT_FOUND || target.remote.is_none() => CliError::Refused(refusal.error),
        _ => {
            let hint = if target.remote.is_some() { "the URL, and " } else { "" };
            anyhow!("node responded with status {}; check {hint}that it runs the same version", status.as_u16()).into()
        }
    })
}

fn parse<T: DeserializeOwned>(target: &Target, response: Response) -> Result<T, CliError> {
    let parsed = serde_json::from_slice(&read(target, response)?);
    Ok(parsed.context("failed to parse the node's response; check that it runs the same version")?)
}

fn read(target: &Target, response: Response) -> Result<Vec<u8>, CliError> {
    let mut body = Vec::new();
    response.take(MAX_RESPONSE).read_to_end(&mut body).map_err(|error| no_response(target, &error))?;
    Ok(body)
}

fn no_response(target: &Target, error: &dyn std::error::Error) -> CliError {
    let place = target.remote.as_ref().map_or_else(|| target.data_dir.display().to_string(), |node| node.url.clone());
    CliError::NoNode(format!("the node on {place} did not answer: {}", whisp_egress::describe(error)))
}

/// Whether a process has the store open. A starting node retries the lock for a second, so this cannot make it fail.
pub fn is_locked(data_dir: &Path) -> bool {
    let lock = File::open(data_dir.join("store/whisp.lock"));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn unreachable(data_dir: &Path, error: &std::io::Error) -> CliError {
    let dir = data_dir.display();
    CliError::NoNode(match error.kind() {
        _ if !data_dir.is_dir() => format!("data directory {dir} not found; specify it with --data-dir"),
        ErrorKind::NotFound | ErrorKind::ConnectionRefused if is_locked(data_dir) => {
            format!(
                "the node on {dir} is not ready: it is waiting for its cluster, starting or stopping; see `whisp status` and its log"
            )
        }
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            format!(
                "no node runs on {dir}; start one with `whisp start --data-dir {dir}`, or specify another --data-dir"
            )
        }
        ErrorKind::PermissionDenied => {
            let owner =
                data_dir.metadata().map_or_else(|_| "another user".to_owned(), |it| format!("uid {}", it.uid()));
            format!("permission denied: the node on {dir} belongs to {owner}; run this command as that user, with sudo")
        }
        _ => format!("failed to connect to the node on {dir}: {error}"),
    })
}
