//! HTTP client for the admin API, over the socket or to a remote node. Uses one connection per request.

mod remote;

use std::{
    io::{BufReader, Read},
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
use whisp_admin_api::{Problem, Refusal};
use whisp_client::host_messages;

use crate::{
    CliError, Target, client_only, error_chain,
    server::{self, Server},
};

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

/// Like [`get`]. `None` if the node lacks the route, because it runs an earlier release.
pub(crate) fn get_if_served<T: DeserializeOwned>(target: &Target, path: &str) -> Result<Option<T>, CliError> {
    match exchange(target, path, None, TIMEOUT)? {
        response if response.status() == StatusCode::NOT_FOUND => Ok(None),
        response => parse(target, successful(target, response)?).map(Some),
    }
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

/// Waits up to `timeout` for the node to listen, unless it is remote.
pub(crate) fn wait_for_local_node(target: &Target, timeout: Duration) -> Result<(), CliError> {
    if target.remote.is_some() {
        return Ok(());
    }
    local_server()?.wait_for_socket(&target.data_dir, timeout)
}

/// Why the node is not ready, if it is starting on this machine.
pub(crate) fn startup_problems(target: &Target) -> Option<Vec<Problem>> {
    server::installed().filter(|_| target.remote.is_none())?.startup_problems(&target.data_dir)
}

fn local_server() -> Result<&'static dyn Server, CliError> {
    server::installed().ok_or_else(|| CliError::Usage(client_only::NEEDS_URL.to_owned()))
}

#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but the alternative is a large C library")]
fn install_crypto_provider() {
    // Fails only if a provider is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

fn json(body: &impl Serialize) -> Result<Vec<u8>, CliError> {
    serde_json::to_vec(body).map_err(|error| CliError::Failed(error.into()))
}

/// Sends a GET, or a POST of `body`, and returns a successful response. `timeout` applies to each read.
fn send(target: &Target, path: &str, body: Option<Vec<u8>>, timeout: Duration) -> Result<Response, CliError> {
    successful(target, exchange(target, path, body, timeout)?)
}

fn exchange(target: &Target, path: &str, body: Option<Vec<u8>>, timeout: Duration) -> Result<Response, CliError> {
    install_crypto_provider();
    let builder = Client::builder().timeout(timeout).redirect(Policy::none());
    // The socket's short path is valid while the directory is open.
    let (builder, base, _directory) = match &target.remote {
        Some(node) => {
            let (builder, base) = remote::configure(builder, node)?;
            (builder, base, None)
        }
        None => {
            let (builder, directory) = local_server()?.use_socket(builder, &target.data_dir, path)?;
            (builder, "http://whisp".to_owned(), Some(directory))
        }
    };
    let client = builder.build().context("failed to create an HTTP client")?;
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let mut request = client.request(method, base + path).header(CONNECTION, "close");
    if let Some(body) = body {
        request = request.header(CONTENT_TYPE, "application/json").body(body);
    }
    request.send().map_err(|error| match &target.remote {
        Some(node) if error.is_connect() => remote::unreachable(node, &error),
        // Connecting again yields the operating system's error, which reqwest has wrapped.
        None if error.is_connect()
            && let Err(cause) = wait_for_local_node(target, Duration::ZERO) =>
        {
            cause
        }
        _ => no_response(target, &error.without_url().into()),
    })
}

fn successful(target: &Target, response: Response) -> Result<Response, CliError> {
    let status = response.status();
    if status == StatusCode::OK {
        return Ok(response);
    }
    Err(match serde_json::from_slice::<Refusal>(&read(target, response)?) {
        Ok(Refusal { error }) if host_messages::is_unknown_field(&error) => {
            CliError::Refused(format!("an option of this command needs a newer release of Whisp on the node ({error})"))
        }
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
    response.take(MAX_RESPONSE).read_to_end(&mut body).map_err(|error| no_response(target, &error.into()))?;
    Ok(body)
}

fn no_response(target: &Target, error: &anyhow::Error) -> CliError {
    let place = target.remote.as_ref().map_or_else(|| target.data_dir.display().to_string(), |node| node.url.clone());
    CliError::NoNode(format!("the node on {place} did not answer: {}", error_chain(error)))
}
