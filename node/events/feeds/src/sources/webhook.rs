//! `webhook/receive`: a URL that fires a trigger without an API key. The node's API serves it through [`Endpoint`].
//!
//! - `endpoint`: turns a request into a payload and a delivery id.
//! - `signature`: the senders' signatures.
//! - `payload`, `form`: request bodies.

mod endpoint;
mod form;
mod payload;
mod signature;
#[cfg(test)]
mod tests;

use serde_json::{Value, json};
use url::Url;

pub use self::endpoint::{Endpoint, Headers, PATH, Received, Rejection, is_standard_header};
pub(super) use self::signature::{Scheme, Signature};
use super::broker::parameters::flag;
use crate::source::{Connector, Delivery, Dialect, Feed, Invalid, Parameters, Request, Source};

/// Maximum length of a string parameter in bytes.
const MAX_TEXT: usize = 2048;
/// Maximum number of names in a list parameter.
const MAX_NAMES: usize = 100;
const TOKEN_LENGTHS: std::ops::RangeInclusive<usize> = 32..=128;
const SCHEMES: &str = "'github', 'slack', 'standard' or 'stripe'";
pub(super) const PREVIOUS_SECRET: &str = "previousSecret";
const UPDATABLE: [&str; 9] =
    ["token", "signature", "secret", PREVIOUS_SECRET, "redirect", "headers", "idHeader", "idField", "rawBody"];

/// Its configuration is `{"endpoint": Endpoint}`.
pub struct Webhook;

impl Source for Webhook {
    fn name(&self) -> &'static str {
        "webhook"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["webhook/receive"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Kafka
    }

    fn delivery(&self) -> Delivery {
        Delivery::Push
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        None
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        let parameters = request.parameters;
        let mut endpoint = match request.current {
            None => Endpoint::new(None),
            Some(_) if UPDATABLE.iter().all(|name| parameters.get(*name).is_none_or(Value::is_null)) => {
                return Err(Invalid(format!("An update needs one of these parameters: {}.", UPDATABLE.join(", "))));
            }
            Some(current) => Endpoint::of(current).ok_or_else(unreadable)?,
        };
        if let Some(token) = text(parameters, "token")? {
            if !TOKEN_LENGTHS.contains(&token.len()) || !is_word(token, "-_") {
                return Err(Invalid("The parameter 'token' must be 32 to 128 letters, digits, '-' or '_'.".into()));
            }
            endpoint.token = token.to_owned();
        }
        let earlier_scheme = endpoint.scheme();
        endpoint.signature = signature(parameters, endpoint.signature.take())?;
        if endpoint.scheme() != earlier_scheme {
            endpoint.previous_secret = None;
        }
        endpoint.previous_secret = previous_secret(parameters, &endpoint)?;
        if let Some(redirect) = text(parameters, "redirect")? {
            let url = (!redirect.is_empty()).then(|| http_url("redirect", redirect)).transpose()?;
            endpoint.redirect = url.map(String::from);
        }
        if let Some(headers) = names(parameters, "headers")? {
            endpoint.headers =
                headers.into_iter().map(|name| header_name("headers", name)).collect::<Result<_, _>>()?;
        }
        if let Some(name) = text(parameters, "idHeader")? {
            endpoint.id_header = (!name.is_empty()).then(|| header_name("idHeader", name)).transpose()?;
        }
        if let Some(name) = text(parameters, "idField")? {
            endpoint.id_field = (!name.is_empty()).then(|| name.to_owned());
        }
        if endpoint.id_header.is_some() && endpoint.id_field.is_some() {
            return Err(Invalid("Set either 'idHeader' or 'idField'. An empty string removes the other.".into()));
        }
        endpoint.raw_body = flag(parameters, "rawBody")?.unwrap_or(endpoint.raw_body);
        if endpoint.raw_body && endpoint.scheme() == Some(Scheme::Slack) {
            return Err(Invalid("With 'rawBody', Slack's verification token would be stored in records.".into()));
        }
        Ok(json!({ "endpoint": endpoint }))
    }

    fn describe(&self, feed: &Feed, public_url: &str) -> Parameters {
        let mut config = self.created(feed, public_url);
        config.insert("triggerName".into(), json!(format!("/{}", feed.trigger)));
        if let Some(endpoint) = Endpoint::of(&feed.config) {
            config.insert("headers".into(), json!(endpoint.headers));
            config.extend(endpoint.redirect.map(|redirect| ("redirect".into(), json!(redirect))));
            config.extend(endpoint.id_header.map(|name| ("idHeader".into(), json!(name))));
            config.extend(endpoint.id_field.map(|name| ("idField".into(), json!(name))));
            config.extend(endpoint.raw_body.then(|| ("rawBody".into(), json!(true))));
        }
        config
    }

    fn created(&self, feed: &Feed, public_url: &str) -> Parameters {
        let Some(endpoint) = Endpoint::of(&feed.config) else { return Parameters::new() };
        let url = json!(endpoint.url(public_url, &feed.trigger));
        let signature = endpoint.scheme().map_or(json!("none"), |scheme| json!(scheme));
        Parameters::from_iter([("url".into(), url), ("signature".into(), signature)])
    }

    fn secrets(&self, config: &Value) -> Vec<String> {
        let Some(Endpoint { token, signature, previous_secret, .. }) = Endpoint::of(config) else { return Vec::new() };
        signature.map(|signature| signature.secret).into_iter().chain(previous_secret).chain([token]).collect()
    }
}

/// Applies the parameters `signature` and `secret` to `current`.
pub(super) fn signature(parameters: &Parameters, current: Option<Signature>) -> Result<Option<Signature>, Invalid> {
    let secret = text(parameters, "secret")?;
    let scheme = match text(parameters, "signature")?.map(str::to_ascii_lowercase).as_deref() {
        None => current.as_ref().map(|current| current.scheme),
        Some("none") => None,
        Some("github") => Some(Scheme::GitHub),
        Some("slack") => Some(Scheme::Slack),
        Some("standard") => Some(Scheme::Standard),
        Some("stripe") => Some(Scheme::Stripe),
        Some(_) => return Err(Invalid(format!("The parameter 'signature' must be 'none', {SCHEMES}."))),
    };
    let Some(scheme) = scheme else {
        // Ignoring the secret would leave the user believing that requests are verified.
        return match secret {
            Some(_) => Err(Invalid(format!("The parameter 'secret' needs the signature {SCHEMES}."))),
            None => Ok(None),
        };
    };
    let kept = current.filter(|current| current.scheme == scheme).map(|current| current.secret);
    let secret = secret.map(str::to_owned).or(kept).filter(|secret| !secret.is_empty());
    let signature = Signature { scheme, secret: secret.ok_or_else(|| missing("secret"))? };
    // With one of these mistakes, every delivery would get 403.
    let expected = match scheme {
        Scheme::Standard if signature.key().is_none() => "whsec_ followed by Base64; public keys are not supported",
        Scheme::Stripe if !signature.secret.strip_prefix("whsec_").is_some_and(|key| is_word(key, "+/=-_")) => {
            "the endpoint's signing secret, which starts with whsec_, and not an API key"
        }
        _ => return Ok(Some(signature)),
    };
    Err(Invalid(format!("The parameter 'secret' must be {expected}.")))
}

/// Applies the parameter `previousSecret` to `endpoint`, which already has its new signature.
pub(super) fn previous_secret(parameters: &Parameters, endpoint: &Endpoint) -> Result<Option<String>, Invalid> {
    let secret = match text(parameters, PREVIOUS_SECRET)? {
        None => return Ok(endpoint.previous_secret.clone()),
        Some("") => return Ok(None),
        Some(secret) => Parameters::from_iter([("secret".to_owned(), secret.into())]),
    };
    let renamed = |Invalid(cause)| Invalid(cause.replace("'secret'", "'previousSecret'"));
    Ok(signature(&secret, endpoint.signature.clone()).map_err(renamed)?.map(|previous| previous.secret))
}

fn header_name(parameter: &str, name: &str) -> Result<String, Invalid> {
    let name = name.to_ascii_lowercase();
    if !is_word(&name, "-_") {
        return Err(Invalid(format!("The parameter '{parameter}' has an invalid header name.")));
    }
    if ["authorization", "proxy-authorization", "cookie"].contains(&name.as_str()) {
        return Err(Invalid(format!("The header '{name}' holds credentials and would be stored in records.")));
    }
    Ok(name)
}

/// The string `name`, unless it is absent or null.
pub(super) fn text<'a>(parameters: &'a Parameters, name: &str) -> Result<Option<&'a str>, Invalid> {
    match parameters.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) if text.len() <= MAX_TEXT => Ok(Some(text)),
        Some(_) => Err(Invalid(format!("The parameter '{name}' must be a string of at most {MAX_TEXT} bytes."))),
    }
}

/// The list `name`, given as an array or separated by commas.
pub(super) fn names<'a>(parameters: &'a Parameters, name: &str) -> Result<Option<Vec<&'a str>>, Invalid> {
    let names: Option<Vec<&str>> = match parameters.get(name) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(list)) => Some(list.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()),
        Some(Value::Array(list)) => list.iter().map(Value::as_str).collect(),
        Some(_) => None,
    };
    match names {
        Some(names) if names.len() <= MAX_NAMES => Ok(Some(names)),
        _ => Err(Invalid(format!("The parameter '{name}' must be a list of at most {MAX_NAMES} names."))),
    }
}

/// Whether `text` is 1 to 128 ASCII letters, digits and characters of `others`.
pub(super) fn is_word(text: &str, others: &str) -> bool {
    (1..=128).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

pub(super) fn http_url(name: &str, text: &str) -> Result<Url, Invalid> {
    let is_plain = |url: &Url| ["http", "https"].contains(&url.scheme()) && !url.authority().contains('@');
    let url = Url::parse(text).ok().filter(is_plain);
    url.ok_or_else(|| Invalid(format!("The parameter '{name}' must be an http or https URL without credentials.")))
}

pub(super) fn missing(name: &str) -> Invalid {
    Invalid(format!("You must supply the parameter '{name}'."))
}

pub(super) fn unreadable() -> Invalid {
    Invalid("The stored configuration of the feed is unreadable.".into())
}
