//! HMAC-SHA256 signatures of request bodies.
//!
//! Source: GitHub's "Validating webhook deliveries" and Slack's "Verifying requests from Slack".

use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use super::Headers;

pub(super) const SLACK_SIGNATURE: &str = "x-slack-signature";
/// How far Slack's timestamp may be from this node's clock.
const SLACK_WINDOW_SECONDS: u64 = 300;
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
}

impl Signature {
    /// # Errors
    /// The reason for the sender.
    pub(super) fn verify(&self, headers: &Headers, body: &[u8], now_ms: u64) -> Result<(), &'static str> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.secret.as_bytes()).map_err(|_| MISMATCH)?;
        let digest = match self.scheme {
            Scheme::GitHub => {
                let header = headers.get("x-hub-signature-256").ok_or("The header X-Hub-Signature-256 is missing.")?;
                header.strip_prefix("sha256=")
            }
            Scheme::Slack => {
                let header = headers.get(SLACK_SIGNATURE).ok_or("The header X-Slack-Signature is missing.")?;
                let is_recent = |seconds: u64| seconds.abs_diff(now_ms / 1000) <= SLACK_WINDOW_SECONDS;
                let timestamp = headers
                    .get("x-slack-request-timestamp")
                    .filter(|timestamp| timestamp.parse().is_ok_and(is_recent))
                    .ok_or("The header X-Slack-Request-Timestamp must be within 5 minutes of the server's time.")?;
                mac.update(format!("v0:{timestamp}:").as_bytes());
                header.strip_prefix("v0=")
            }
        };
        let digest = digest.and_then(|digest| hex::decode(digest).ok()).ok_or(MISMATCH)?;
        mac.update(body);
        // This comparison takes constant time.
        mac.verify_slice(&digest).map_err(|_| MISMATCH)
    }
}
