//! HMAC-SHA256 signatures of request bodies.
//!
//! Source: GitHub's "Validating webhook deliveries", Slack's "Verifying requests from Slack", the Standard Webhooks
//! specification and Stripe's "Verify webhook signatures manually".

use base64::{Engine, prelude::BASE64_STANDARD};
use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use super::Headers;

pub(super) const SLACK_SIGNATURE: &str = "x-slack-signature";
/// How far a signed timestamp may be from this node's clock.
const WINDOW_SECONDS: u64 = 300;
const MISMATCH: &str = "The signature does not match the secret of this webhook.";

/// It has no `Debug`, because it contains the secret.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Signature {
    pub scheme: Scheme,
    pub secret: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Scheme {
    GitHub,
    Slack,
    Standard,
    Stripe,
}

/// What a request's headers say about its signature.
struct Claim {
    /// The text that is signed before the body.
    prefix: String,
    /// A sender signs with each of its secrets while it rotates them.
    digests: Vec<Vec<u8>>,
}

impl Signature {
    /// The HMAC key, unless the secret is malformed for its scheme.
    pub(super) fn key(&self) -> Option<Vec<u8>> {
        if self.scheme != Scheme::Standard {
            return Some(self.secret.clone().into_bytes());
        }
        let secret = self.secret.trim();
        BASE64_STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret)).ok().filter(|key| !key.is_empty())
    }

    /// # Errors
    /// The reason for the sender.
    pub(super) fn verify(&self, headers: &Headers, body: &[u8], now_ms: u64) -> Result<(), &'static str> {
        let Claim { prefix, digests } = match self.scheme {
            Scheme::GitHub => github(headers),
            Scheme::Slack => slack(headers, now_ms),
            Scheme::Standard => standard(headers, now_ms),
            Scheme::Stripe => stripe(headers, now_ms),
        }?;
        let mac = self.key().and_then(|key| Hmac::<Sha256>::new_from_slice(&key).ok()).ok_or(MISMATCH)?;
        let mac = mac.chain_update(prefix).chain_update(body);
        // This comparison takes constant time.
        digests.iter().any(|digest| mac.clone().verify_slice(digest).is_ok()).then_some(()).ok_or(MISMATCH)
    }
}

/// The Standard Webhooks header `webhook-{name}`, which Svix sends as `svix-{name}`.
pub(super) fn standard_header<'a>(headers: &'a Headers, name: &str) -> Option<&'a String> {
    let header = |prefix: &str| headers.get(&format!("{prefix}-{name}")).filter(|value| !value.is_empty());
    header("webhook").or_else(|| header("svix"))
}

fn github(headers: &Headers) -> Result<Claim, &'static str> {
    let header = headers.get("x-hub-signature-256").ok_or("The header X-Hub-Signature-256 is missing.")?;
    Ok(Claim { prefix: String::new(), digests: hex_digest(header, "sha256=").into_iter().collect() })
}

fn slack(headers: &Headers, now_ms: u64) -> Result<Claim, &'static str> {
    let header = headers.get(SLACK_SIGNATURE).ok_or("The header X-Slack-Signature is missing.")?;
    let timestamp = headers
        .get("x-slack-request-timestamp")
        .filter(|timestamp| is_recent(timestamp, now_ms))
        .ok_or("The header X-Slack-Request-Timestamp must be within 5 minutes of the server's time.")?;
    Ok(Claim { prefix: format!("v0:{timestamp}:"), digests: hex_digest(header, "v0=").into_iter().collect() })
}

fn standard(headers: &Headers, now_ms: u64) -> Result<Claim, &'static str> {
    let header = standard_header(headers, "signature").ok_or("The header webhook-signature is missing.")?;
    let id = standard_header(headers, "id").ok_or("The header webhook-id is missing.")?;
    let timestamp = standard_header(headers, "timestamp")
        .filter(|timestamp| is_recent(timestamp, now_ms))
        .ok_or("The header webhook-timestamp must be within 5 minutes of the server's time.")?;
    let digests = header.split(' ').filter_map(|item| BASE64_STANDARD.decode(item.strip_prefix("v1,")?).ok());
    Ok(Claim { prefix: format!("{id}.{timestamp}."), digests: digests.collect() })
}

fn stripe(headers: &Headers, now_ms: u64) -> Result<Claim, &'static str> {
    let header = headers.get("stripe-signature").ok_or("The header Stripe-Signature is missing.")?;
    let items = || header.split(',').map(str::trim);
    let timestamp =
        items()
            .find_map(|item| item.strip_prefix("t="))
            .filter(|timestamp| is_recent(timestamp, now_ms))
            .ok_or("The timestamp in the header Stripe-Signature must be within 5 minutes of the server's time.")?;
    Ok(Claim { prefix: format!("{timestamp}."), digests: items().filter_map(|item| hex_digest(item, "v1=")).collect() })
}

fn hex_digest(text: &str, label: &str) -> Option<Vec<u8>> {
    hex::decode(text.strip_prefix(label)?).ok()
}

fn is_recent(timestamp: &str, now_ms: u64) -> bool {
    timestamp.parse().is_ok_and(|seconds: u64| seconds.abs_diff(now_ms / 1000) <= WINDOW_SECONDS)
}
