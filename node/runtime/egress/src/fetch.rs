//! Downloads one small document through a worker.
//!
//! The node sends the size limit as eight bytes and the URL, then closes its half of the connection. The worker
//! answers with a status byte and either the body or an error text. The end of the stream delimits both messages.

use std::{io, process::ExitCode, time::Duration};

use bytes::Bytes;
use protocol::ByteSize;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
};

use crate::{Egress, EgressError, WorkerSpec, describe, http_client, run_worker};

/// The hidden subcommand for which `main` calls [`fetch_main`].
pub const FETCH_COMMAND: &str = "fetch-url";

const MEMORY: ByteSize = ByteSize::mib(128);
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Exceeds [`REQUEST_TIMEOUT`], so that the worker normally reports the cause.
const WORKER_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_ERROR_BYTES: usize = 1024;

const SUCCESS: u8 = 0;
const FAILURE: u8 = 1;

/// Why a document was not downloaded.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error(transparent)]
    Worker(#[from] EgressError),
    /// The text does not contain the URL.
    #[error("{0}")]
    Failed(String),
}

impl FetchError {
    /// Whether the worker could not connect to the server. It reports only the text of its HTTP client.
    pub fn is_connect_failure(&self) -> bool {
        matches!(self, Self::Failed(text) if text.contains("connect"))
    }
}

impl Egress {
    /// The body of a successful GET of `url`, within 10 s. Follows up to five redirects, but none from HTTPS to HTTP.
    ///
    /// # Errors
    /// [`FetchError`], also if the body exceeds `max_bytes`.
    pub async fn get(&self, url: &str, max_bytes: usize) -> Result<Bytes, FetchError> {
        self.exchange(FETCH_COMMAND, url, max_bytes).await
    }

    /// Starts a worker whose `command` calls [`answer_once`], and returns its answer to `request`.
    pub(crate) async fn exchange(
        &self,
        command: &'static str,
        request: &str,
        max_bytes: usize,
    ) -> Result<Bytes, FetchError> {
        let spec = WorkerSpec { name: "fetch".to_owned(), command, memory: MEMORY };
        let (worker, connection) = self.spawn(spec).await?;
        let exchange = async {
            match ask(connection, request, max_bytes).await.map(Bytes::from) {
                Ok(answer) if answer.first() == Some(&SUCCESS) && answer.len() - 1 <= max_bytes => {
                    Ok(answer.slice(1..))
                }
                Ok(answer) if answer.first() == Some(&FAILURE) => {
                    Err(String::from_utf8_lossy(&answer[1..]).into_owned())
                }
                _ => Err(worker.exit_reason().await),
            }
        };
        let outcome = tokio::time::timeout(WORKER_TIMEOUT, exchange).await;
        outcome.unwrap_or_else(|_| Err("the request timed out".to_owned())).map_err(FetchError::Failed)
    }
}

async fn ask(connection: std::os::unix::net::UnixStream, request: &str, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut connection = UnixStream::from_std(connection)?;
    connection.write_u64(max_bytes as u64).await?;
    connection.write_all(request.as_bytes()).await?;
    connection.shutdown().await?;
    let mut answer = Vec::new();
    connection.take(max_bytes.saturating_add(MAX_ERROR_BYTES) as u64).read_to_end(&mut answer).await?;
    Ok(answer)
}

/// Entry point of `whisp fetch-url`.
pub fn fetch_main() -> ExitCode {
    answer_once(download)
}

pub(crate) fn answer_once(handle: impl AsyncFn(&str, u64) -> Result<Vec<u8>, String>) -> ExitCode {
    run_worker(async |mut connection: UnixStream| {
        let max_bytes = connection.read_u64().await?;
        let mut request = String::new();
        connection.read_to_string(&mut request).await?;
        let (status, bytes) = match handle(&request, max_bytes).await {
            Ok(body) => (SUCCESS, body),
            Err(text) => (FAILURE, text.into_bytes()),
        };
        connection.write_u8(status).await?;
        connection.write_all(&bytes).await
    })
}

async fn download(url: &str, max_bytes: u64) -> Result<Vec<u8>, String> {
    let failed = |error: reqwest::Error| describe(&error.without_url());
    let url = reqwest::Url::parse(url).map_err(|error| format!("invalid URL: {error}"))?;
    let client = http_client().timeout(REQUEST_TIMEOUT).https_only(url.scheme() == "https").build().map_err(failed)?;
    let mut response = client.get(url).send().await.map_err(failed)?;
    if !response.status().is_success() {
        return Err(format!("the server answered {}", response.status()));
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() as u64 > max_bytes {
            return Err(format!("the response exceeds {max_bytes} bytes"));
        }
    }
    Ok(body)
}
