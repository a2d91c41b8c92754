//! `github/webhook`: keeps a repository hook that delivers signed events to a [webhook](super::webhook).
//!
//! `hooks` is the client of GitHub's REST API.
//!
//! Source: apache/openwhisk-catalog `packages/github/webhook.js`, for the parameters.

mod hooks;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use whisp_base::task::boxed;

use self::hooks::Hooks;
use super::webhook::{Endpoint, Scheme, Signature, Webhook, http_url, is_word, missing, names, text, unreadable};
use crate::source::{
    Connector, Delivery, Dialect, Feed, Invalid, Parameters, Position, Request, Sink, Source, SourceError,
};

const DEFAULT_BASE_URL: &str = "https://api.github.com";

pub struct GitHub;

/// It has no `Debug`, because it contains credentials.
#[derive(Serialize, Deserialize)]
struct Config {
    endpoint: Endpoint,
    /// The endpoint's URL as of the last CREATE or UPDATE, which is the one that GitHub has.
    url: String,
    /// Without a trailing slash.
    base_url: String,
    /// `owner/name`
    repository: String,
    access_token: String,
    events: Vec<String>,
}

impl Config {
    fn of(config: &Value) -> Result<Self, Invalid> {
        Self::deserialize(config).map_err(|_| unreadable())
    }
}

impl Source for GitHub {
    fn name(&self) -> &'static str {
        "github"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["github/webhook"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Kafka
    }

    fn delivery(&self) -> Delivery {
        Delivery::Push
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        Some(&GitHub)
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        let parameters = request.parameters;
        let current = request.current.map(Config::of).transpose()?;
        let repository = repository(parameters, current.as_ref())?;
        let (base_url, access_token) = (base_url(parameters)?, access_token(parameters)?);
        let mut config = match current {
            None => {
                let secret = hex::encode(rand::random::<[u8; 32]>());
                Config {
                    endpoint: Endpoint::new(Some(Signature { scheme: Scheme::GitHub, secret })),
                    url: String::new(),
                    base_url: base_url.unwrap_or_else(|| DEFAULT_BASE_URL.to_owned()),
                    repository,
                    access_token: access_token.ok_or_else(|| missing("accessToken"))?,
                    events: vec!["push".to_owned()],
                }
            }
            // The old hook would be left behind, and the stored token would go to another server.
            Some(current)
                if !repository.eq_ignore_ascii_case(&current.repository)
                    || base_url.is_some_and(|base_url| base_url != current.base_url) =>
            {
                return Err(Invalid(
                    "To change 'repository' or 'baseUrl', delete the trigger and create it again.".into(),
                ));
            }
            Some(current) => Config { access_token: access_token.unwrap_or(current.access_token), ..current },
        };
        if let Some(events) = names(parameters, "events")? {
            if events.is_empty() || !events.iter().all(|event| is_word(event, "_*")) {
                return Err(Invalid("The parameter 'events' must list event names, such as 'push,issues'.".into()));
            }
            config.events = events.into_iter().map(str::to_owned).collect();
        }
        config.url = config.endpoint.url(request.public_url, request.trigger);
        Ok(json!(config))
    }

    fn describe(&self, feed: &Feed, public_url: &str) -> Parameters {
        let mut members = self.created(feed, public_url);
        members.insert("triggerName".into(), json!(format!("/{}", feed.trigger)));
        if let Ok(config) = Config::of(&feed.config) {
            members.insert("baseUrl".into(), json!(config.base_url));
            members.insert("repository".into(), json!(config.repository));
            members.insert("events".into(), json!(config.events.join(",")));
        }
        members
    }

    fn created(&self, feed: &Feed, _public_url: &str) -> Parameters {
        Config::of(&feed.config).into_iter().map(|config| ("url".into(), json!(config.url))).collect()
    }

    fn secrets(&self, config: &Value) -> Vec<String> {
        let mut secrets = Webhook.secrets(config);
        secrets.extend(Config::of(config).map(|config| config.access_token));
        secrets
    }
}

#[boxed]
impl Connector for GitHub {
    async fn prepare(&self, feed: &Feed) -> Result<Position, SourceError> {
        Hooks::of(feed)?.register().await?;
        Ok(Position::new())
    }

    async fn update(&self, feed: &Feed, _position: &Position) -> Result<(), SourceError> {
        Hooks::of(feed)?.register().await
    }

    async fn stream(&self, _feed: &Feed, _position: Position, _sink: &mut dyn Sink) -> SourceError {
        SourceError("GitHub pushes its events and has no stream".into())
    }

    async fn release(&self, feed: &Feed) -> Result<(), SourceError> {
        Hooks::of(feed)?.remove().await
    }

    fn needs_release(&self) -> bool {
        true
    }
}

/// `owner/name`. The owner of a bare name is `username`.
fn repository(parameters: &Parameters, current: Option<&Config>) -> Result<String, Invalid> {
    let Some(given) = text(parameters, "repository")?.filter(|given| !given.is_empty()) else {
        return current.map(|current| current.repository.clone()).ok_or_else(|| missing("repository"));
    };
    let (owner, name) = match given.split_once('/') {
        Some(both) => both,
        None => {
            let current_owner = current.and_then(|current| current.repository.split('/').next());
            (text(parameters, "username")?.or(current_owner).ok_or_else(|| missing("username"))?, given)
        }
    };
    // Both become segments of a path.
    if [owner, name].iter().any(|part| !is_word(part, "-_.") || matches!(*part, "." | "..")) {
        return Err(Invalid("The parameter 'repository' must be 'owner/name', or a name that 'username' owns.".into()));
    }
    Ok(format!("{owner}/{name}"))
}

fn base_url(parameters: &Parameters) -> Result<Option<String>, Invalid> {
    let Some(given) = text(parameters, "baseUrl")?.filter(|given| !given.is_empty()) else { return Ok(None) };
    let url = http_url("baseUrl", given)?;
    if url.query().is_some() || url.fragment().is_some() {
        return Err(Invalid("The parameter 'baseUrl' must have no query or fragment.".into()));
    }
    Ok(Some(url.as_str().trim_end_matches('/').to_owned()))
}

pub(super) fn access_token(parameters: &Parameters) -> Result<Option<String>, Invalid> {
    let token = text(parameters, "accessToken")?.map(str::trim).filter(|token| !token.is_empty());
    if token.is_some_and(|token| !token.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(Invalid("The parameter 'accessToken' must consist of visible ASCII characters.".into()));
    }
    Ok(token.map(str::to_owned))
}
