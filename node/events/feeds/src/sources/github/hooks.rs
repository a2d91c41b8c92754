//! A feed's hook in GitHub's REST API. The hook is recognized by the token in its URL, so nothing about it is stored
//! and every operation can be repeated.
//!
//! Source: GitHub's "REST API endpoints for repository webhooks".

use std::time::Duration;

use reqwest::{Client, Method, StatusCode, header::ACCEPT};
use serde_json::{Value, json};
use whisp_egress::{describe, http_client};

use super::Config;
use crate::source::{Feed, Invalid, SourceError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum size of a response in bytes.
const MAX_RESPONSE: usize = 2 << 20;
/// Maximum length of GitHub's part of an error, in characters.
const MAX_MESSAGE: usize = 400;
const PAGE_SIZE: usize = 100;
const MAX_PAGES: usize = 20;

pub(super) struct Hooks {
    client: Client,
    config: Config,
}

struct Failure {
    text: String,
    /// The status, if repeating the request cannot change it.
    refusal: Option<StatusCode>,
}

impl Hooks {
    pub(super) fn of(feed: &Feed) -> Result<Self, SourceError> {
        let config = Config::of(&feed.config).map_err(|Invalid(text)| SourceError(text))?;
        let client = http_client().timeout(REQUEST_TIMEOUT).build().map_err(|error| SourceError(describe(&error)))?;
        Ok(Self { client, config })
    }

    /// Creates the hook, or brings it up to date.
    pub(super) async fn register(&self) -> Result<(), SourceError> {
        let Config { endpoint, url, events, .. } = &self.config;
        // An update that omits the secret removes it.
        let secret = endpoint.signature.as_ref().map(|signature| &signature.secret);
        let config = json!({ "url": url, "content_type": "json", "secret": secret, "insecure_ssl": "0" });
        let mut hook = json!({ "active": true, "events": events, "config": config });
        let ids = self.find().await.map_err(|failure| self.error("list the hooks", &failure))?;
        let (step, outcome) = match ids.first() {
            Some(id) => ("update the hook", self.call(Method::PATCH, &format!("/{id}"), Some(&hook)).await),
            None => {
                hook["name"] = json!("web");
                ("create the hook", self.call(Method::POST, "", Some(&hook)).await)
            }
        };
        outcome.map(drop).map_err(|failure| self.error(step, &failure))
    }

    /// Deletes the hook. It succeeds without doing so if the repository is gone or the token was revoked, because no
    /// retry could help; the hook's deliveries then get 404.
    pub(super) async fn remove(&self) -> Result<(), SourceError> {
        let removal = async {
            for id in self.find().await? {
                self.call(Method::DELETE, &format!("/{id}"), None).await?;
            }
            Ok(())
        };
        match removal.await {
            Ok(()) | Err(Failure { refusal: Some(_), .. }) => Ok(()),
            Err(failure) => Err(self.error("delete the hook", &failure)),
        }
    }

    /// The ids of the hooks that point at this feed.
    async fn find(&self) -> Result<Vec<u64>, Failure> {
        let suffix = format!("/{}", self.config.endpoint.token);
        let is_ours = |hook: &&Value| hook["config"]["url"].as_str().is_some_and(|url| url.ends_with(&suffix));
        let mut ids = Vec::new();
        for page in 1..=MAX_PAGES {
            let body = self.call(Method::GET, &format!("?per_page={PAGE_SIZE}&page={page}"), None).await?;
            let hooks = body.as_array().ok_or_else(|| Failure::new("the response is no list; check 'baseUrl'"))?;
            ids.extend(hooks.iter().filter(is_ours).filter_map(|hook| hook["id"].as_u64()));
            if hooks.len() < PAGE_SIZE {
                return Ok(ids);
            }
        }
        Err(Failure::new(format!("it has {} or more", PAGE_SIZE * MAX_PAGES)))
    }

    /// Returns the response's JSON, or null.
    async fn call(&self, method: Method, suffix: &str, body: Option<&Value>) -> Result<Value, Failure> {
        let Config { base_url, repository, access_token, .. } = &self.config;
        let expected = match method {
            Method::POST => StatusCode::CREATED,
            Method::DELETE => StatusCode::NO_CONTENT,
            _ => StatusCode::OK,
        };
        let url = format!("{base_url}/repos/{repository}/hooks{suffix}");
        let mut request =
            self.client.request(method, url).bearer_auth(access_token).header(ACCEPT, "application/vnd.github+json");
        if let Some(body) = body {
            request = request.json(body);
        }
        let unreachable = |error: reqwest::Error| Failure::new(describe(&error.without_url()));
        let mut response = request.send().await.map_err(unreachable)?;
        let (status, headers) = (response.status(), response.headers());
        // GitHub also reports rate limits as 403.
        let is_limited = headers.contains_key("retry-after")
            || headers.get("x-ratelimit-remaining").is_some_and(|remaining| remaining == "0");
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            if bytes.len() + chunk.len() > MAX_RESPONSE {
                return Err(Failure::new(format!("the response is larger than {MAX_RESPONSE} bytes")));
            }
            bytes.extend_from_slice(&chunk);
        }
        let body: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if status == expected {
            return Ok(body);
        }
        let details = body["errors"].as_array().into_iter().flatten().map(|error| &error["message"]);
        let messages = [&body["message"]].into_iter().chain(details).filter_map(Value::as_str);
        let messages: String = messages.map(|message| format!(": {message}")).collect();
        let refusal = Some(status).filter(|status| matches!(status.as_u16(), 401 | 403 | 404) && !is_limited);
        let messages: String = self.redact(messages).chars().take(MAX_MESSAGE).collect();
        Err(Failure { text: format!("status {}{messages}", status.as_u16()), refusal })
    }

    /// Removes the secrets before a text is cut, after which a partial one would not be recognized.
    fn redact(&self, text: String) -> String {
        let Config { endpoint, access_token, .. } = &self.config;
        let secret = endpoint.signature.as_ref().map(|signature| &signature.secret);
        [access_token, &endpoint.token].into_iter().chain(secret).fold(text, |text, secret| text.replace(secret, "***"))
    }

    fn error(&self, step: &str, failure: &Failure) -> SourceError {
        let Config { base_url, repository, .. } = &self.config;
        let hint = match failure.refusal {
            // GitHub hides repositories that the token may not administer.
            Some(StatusCode::NOT_FOUND) => " (the repository does not exist, or the token may not manage its hooks)",
            _ => "",
        };
        SourceError(format!("Cannot {step} of {repository} at {base_url}: {}{hint}", failure.text))
    }
}

impl Failure {
    fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), refusal: None }
    }
}
