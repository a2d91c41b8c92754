//! `whisp pull-image`: the egress worker that talks to one repository of a registry.
//!
//! Its sandbox applies the address rules to every connection, including those to token servers and redirect targets.

use std::process::ExitCode;

use reqwest::{Method, Response, StatusCode, header::CONTENT_RANGE};
use sha2::{Digest, Sha256};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::{UnixStream, unix::OwnedWriteHalf},
};
use whisp_egress::run_worker;

use super::{
    client::{Client, read_document},
    digest_of, mismatch,
    retry::{Failure, Retries},
    wire::{self, Request},
};
use crate::reference::is_digest;

/// The hidden subcommand for which `main` calls [`pull_main`].
pub const PULL_COMMAND: &str = "pull-image";

/// Entry point of `whisp pull-image`.
pub fn pull_main() -> ExitCode {
    run_worker(async |connection: UnixStream| {
        let (requests, mut node) = connection.into_split();
        let mut requests = BufReader::new(requests).lines();
        let Some(target) = requests.next_line().await? else { return Ok(()) };
        let mut client = Client::new(serde_json::from_str(&target)?);
        while let Some(request) = requests.next_line().await? {
            let served = match &mut client {
                Ok(client) => serve(client, &serde_json::from_str(&request)?, &mut node).await,
                Err(failure) => Err(failure.cause.clone()),
            };
            wire::write_end(&mut node, served.err().as_deref()).await?;
        }
        Ok(())
    })
}

/// Answers one request, in as many attempts as [`Retries`] allows.
async fn serve(client: &mut Client, request: &Request, node: &mut OwnedWriteHalf) -> Result<(), String> {
    let mut retries = match request {
        Request::Digest { .. } => Retries::for_tag_check(),
        Request::Manifest { .. } | Request::Blob { .. } => Retries::for_download(),
    };
    let mut reply = Reply { node, sent: 0 };
    loop {
        let sent_before = reply.sent;
        let Err(failure) = attempt(client, request, &mut reply).await else { return Ok(()) };
        if reply.sent > sent_before {
            retries.progress();
        }
        tokio::time::sleep(retries.delay(failure)?).await;
    }
}

/// The data of one response to the node.
struct Reply<'a> {
    node: &'a mut OwnedWriteHalf,
    sent: u64,
}

impl Reply<'_> {
    async fn send(&mut self, data: &[u8]) -> Result<(), Failure> {
        self.sent += data.len() as u64;
        wire::write_data(self.node, data).await.map_err(|error| Failure::permanent(error.to_string()))
    }
}

async fn attempt(client: &mut Client, request: &Request, reply: &mut Reply<'_>) -> Result<(), Failure> {
    match request {
        Request::Digest { tag } => {
            let digest = match reported_digest(&client.manifest(Method::HEAD, tag).await?) {
                Some(digest) => digest,
                None => digest_of(Sha256::new_with_prefix(manifest(client, tag).await?)),
            };
            reply.send(digest.as_bytes()).await
        }
        // Never resumed, because a tag may move between two attempts.
        Request::Manifest { version } => reply.send(&manifest(client, version).await?).await,
        Request::Blob { digest } => continue_blob(client, digest, reply).await,
    }
}

async fn manifest(client: &mut Client, version: &str) -> Result<Vec<u8>, Failure> {
    let response = client.manifest(Method::GET, version).await?;
    let reported = reported_digest(&response);
    let bytes = read_document(response).await?;
    // For a tag, the node has no digest to compare with.
    match reported.filter(|reported| *reported != digest_of(Sha256::new_with_prefix(&bytes))) {
        Some(reported) => Err(Failure::permanent(mismatch(&reported).to_string())),
        None => Ok(bytes),
    }
}

fn reported_digest(response: &Response) -> Option<String> {
    let digest = response.headers().get("docker-content-digest")?.to_str().ok()?;
    is_digest(digest).then(|| digest.to_owned())
}

/// Sends the part of a blob that the node does not have yet. The node verifies the whole.
async fn continue_blob(client: &mut Client, digest: &str, reply: &mut Reply<'_>) -> Result<(), Failure> {
    let Some(mut response) = client.blob(digest, reply.sent).await? else { return Ok(()) };
    let repeated = first_byte(&response).and_then(|first| usize::try_from(reply.sent.checked_sub(first)?).ok());
    let mut repeated = repeated.ok_or_else(|| Failure::permanent("the registry sent another range than requested"))?;
    while let Some(mut chunk) = response.chunk().await? {
        repeated -= chunk.split_to(repeated.min(chunk.len())).len();
        reply.send(&chunk).await?;
    }
    Ok(())
}

/// Where in its blob the body of `response` begins.
fn first_byte(response: &Response) -> Option<u64> {
    if response.status() != StatusCode::PARTIAL_CONTENT {
        return Some(0);
    }
    let range = response.headers().get(CONTENT_RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}
