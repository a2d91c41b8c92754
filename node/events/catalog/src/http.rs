//! HTTP requests of built-in functions, bounded in time and size.

use std::time::Duration;

use reqwest::{Client, ClientBuilder, RequestBuilder, StatusCode};
use url::Url;

use crate::call::Failure;

/// From connecting to the last byte of the response. Shorter than the actions' time limit, so that the error names the
/// cause.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response body in bytes, which is the default limit of a result.
pub(crate) const MAX_RESPONSE: usize = 1 << 20;

/// A complete response of any status.
pub(crate) struct Response {
    pub status: StatusCode,
    pub body: Vec<u8>,
}

impl Response {
    /// The beginning of the body, for an error text.
    pub(crate) fn excerpt(&self) -> String {
        String::from_utf8_lossy(&self.body).trim().chars().take(500).collect()
    }
}

/// For a client that needs more, such as a private CA.
pub(crate) fn builder() -> ClientBuilder {
    whisp_egress::http_client().timeout(REQUEST_TIMEOUT)
}

/// The worker's client, which keeps connections between calls.
pub(crate) fn client() -> Result<Client, Failure> {
    thread_local! {
        static CLIENT: Result<Client, Failure> = builder().build().map_err(failure);
    }
    CLIENT.with(Clone::clone)
}

/// Parses the parameter `name` as an `http` or `https` URL.
pub(crate) fn url(name: &str, text: &str) -> Result<Url, Failure> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| Failure::new(format!("The parameter '{name}' must be an http or https URL.")))
}

/// Sends `request` and reads up to [`MAX_RESPONSE`] bytes; a longer body is an error.
pub(crate) async fn send(request: RequestBuilder) -> Result<Response, Failure> {
    let mut response = request.send().await.map_err(failure)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failure)? {
        if body.len() + chunk.len() > MAX_RESPONSE {
            return Err(Failure::new(format!("The response is larger than {MAX_RESPONSE} bytes.")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Response { status: response.status(), body })
}

/// Describes `error` without its URL, which may be a credential.
fn failure(error: reqwest::Error) -> Failure {
    Failure::new(format!("The request failed: {}", whisp_egress::describe(&error.without_url())))
}

/// Appends percent-encoded path segments to a URL from [`url`].
pub(crate) fn append<'a>(url: &mut Url, segments: impl IntoIterator<Item = &'a str>) {
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
}
