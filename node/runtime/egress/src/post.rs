//! Posts one small message through a worker. The exchange is that of `fetch.rs`, with the content type and the body on
//! lines after the URL.

use std::process::ExitCode;

use reqwest::{Url, header::CONTENT_TYPE, redirect::Policy};

use crate::{
    Egress, FetchError, describe,
    fetch::{REQUEST_TIMEOUT, answer_once},
    http_client,
};

/// The hidden subcommand for which `main` calls [`post_main`].
pub const POST_COMMAND: &str = "post-url";

impl Egress {
    /// Succeeds if the server answers with 2xx within 10 s. No error contains the URL or the response, which may repeat it.
    #[doc(hidden)]
    pub async fn post(&self, url: &Url, content_type: &str, body: &str) -> Result<(), FetchError> {
        self.exchange(POST_COMMAND, &format!("{url}\n{content_type}\n{body}"), 0).await.map(drop)
    }
}

pub fn post_main() -> ExitCode {
    answer_once(send)
}

async fn send(request: &str, _max_bytes: u64) -> Result<Vec<u8>, String> {
    let failed = |error: reqwest::Error| describe(&error.without_url());
    let parts: Vec<&str> = request.splitn(3, '\n').collect();
    let [url, content_type, body] = parts[..] else { return Err("the request is incomplete".to_owned()) };
    // A redirect would turn the request into a GET, whose success would hide that the message was lost.
    let client = http_client().timeout(REQUEST_TIMEOUT).redirect(Policy::none()).build().map_err(failed)?;
    let request = client.post(url).header(CONTENT_TYPE, content_type).body(body.to_owned());
    let status = request.send().await.map_err(failed)?.status();
    if status.is_success() { Ok(Vec::new()) } else { Err(format!("the server answered {status}")) }
}
