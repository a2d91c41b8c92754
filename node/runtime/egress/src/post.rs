//! Posts one small message through a worker. The exchange is that of `fetch.rs`, with the content type and the body on
//! lines after the URL.

use std::{
    process::ExitCode,
    time::{Duration, SystemTime},
};

use reqwest::{Url, header::CONTENT_TYPE, redirect::Policy};

use crate::{
    Egress, FetchError, describe,
    fetch::{REQUEST_TIMEOUT, answer_once},
    http_client, retry_after,
};

/// The hidden subcommand for which `main` calls [`post_main`].
pub const POST_COMMAND: &str = "post-url";

/// In an error, it precedes the seconds of `Retry-After`. They are part of the text, which a node of any release can show.
const ASKED_TO_WAIT: &str = " and asked to wait ";

impl FetchError {
    /// The delay that the server asked for when it refused a post.
    pub fn retry_after(&self) -> Option<Duration> {
        let Self::Failed(text) = self else { return None };
        let seconds = text.split_once(ASKED_TO_WAIT)?.1.strip_suffix(" s")?;
        seconds.parse().ok().map(Duration::from_secs)
    }
}

impl Egress {
    /// Succeeds if the server answers with 2xx within 10 s. No error contains the URL or the response, which may repeat it.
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
    let response = request.send().await.map_err(failed)?;
    if response.status().is_success() {
        return Ok(Vec::new());
    }
    #[allow(clippy::disallowed_methods, reason = "a worker has only the system's clock")]
    let delay = retry_after(response.headers(), SystemTime::now());
    let wait = delay.map(|delay| format!("{ASKED_TO_WAIT}{} s", delay.as_millis().div_ceil(1000)));
    Err(format!("the server answered {}{}", response.status(), wait.unwrap_or_default()))
}
