//! The receiving end of a webhook: its URL, and what a request to it means.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use protocol::{FullyQualifiedName, RawJson};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use subtle::ConstantTimeEq;

use super::{
    payload::Payload,
    signature::{SLACK_SIGNATURE, Scheme, Signature, standard_header},
};

/// The path of every webhook, followed by `{namespace}/{trigger}/{token}`.
pub const PATH: &str = "/api/v1/hooks/";
/// Maximum length of a delivery id in bytes.
const MAX_DELIVERY_ID: usize = 256;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// A request's headers, by lower-case name.
pub type Headers = BTreeMap<String, String>;

/// The member `endpoint` in the configuration of every pushed feed. It has no `Debug`, because it contains secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct Endpoint {
    pub(crate) token: String,
    pub(crate) signature: Option<Signature>,
    /// Also accepted, while the sender changes to the current secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) previous_secret: Option<String>,
    pub(crate) redirect: Option<String>,
    /// The lower-case names of headers that actions get in addition to the standard ones.
    pub(crate) headers: Vec<String>,
    /// The lower-case name of the header with the delivery id, instead of the scheme's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id_header: Option<String>,
    /// The member of the payload with the delivery id, instead of the scheme's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id_field: Option<String>,
    /// Whether actions also get the body as it was sent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) raw_body: bool,
}

/// An authentic request.
#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    Event {
        payload: RawJson,
        delivery_id: Option<String>,
        /// Where to send the browser that posted a form.
        redirect: Option<String>,
    },
    /// Slack's test of a new URL. The response must repeat the text.
    Challenge(String),
    /// A connectivity check, which fires nothing.
    Ping,
}

/// Why a request fires nothing, in words for its sender.
#[derive(Debug, PartialEq, Eq)]
pub enum Rejection {
    Signature(&'static str),
    Malformed(String),
    Unsupported(String),
    TooLarge(String),
}

impl Endpoint {
    /// An endpoint with a random token.
    pub(crate) fn new(signature: Option<Signature>) -> Self {
        let token = hex::encode(rand::random::<[u8; 16]>());
        Self {
            token,
            signature,
            previous_secret: None,
            redirect: None,
            headers: Vec::new(),
            id_header: None,
            id_field: None,
            raw_body: false,
        }
    }

    /// The endpoint in a feed's `config`, if it has one.
    pub fn of(config: &Value) -> Option<Self> {
        Self::deserialize(&config["endpoint"]).ok()
    }

    pub(crate) fn url(&self, public_url: &str, trigger: &FullyQualifiedName) -> String {
        let [namespace, name] =
            [&trigger.path.namespace, &trigger.name].map(|name| utf8_percent_encode(name.as_str(), ESCAPED));
        format!("{public_url}{PATH}{namespace}/{name}/{}", self.token)
    }

    /// Compares in constant time.
    pub fn has_token(&self, token: &str) -> bool {
        self.token.as_bytes().ct_eq(token.as_bytes()).into()
    }

    /// Whether success must be an empty 200. Slack treats any other status as a failure, and posts a body to the user.
    pub fn needs_empty_response(&self) -> bool {
        self.scheme() == Some(Scheme::Slack)
    }

    /// Verifies and decodes a request.
    ///
    /// # Errors
    /// [`Rejection`].
    pub fn receive(&self, headers: &Headers, query: &str, body: &[u8], now_ms: u64) -> Result<Received, Rejection> {
        let scheme = self.scheme();
        if scheme == Some(Scheme::Slack) && is_ssl_check(body) {
            return Ok(Received::Ping);
        }
        if let Some(signature) = &self.signature {
            let previous = self.previous_secret.clone().map(|secret| Signature { scheme: signature.scheme, secret });
            if previous.is_none_or(|previous| previous.verify(headers, body, now_ms).is_err()) {
                signature.verify(headers, body, now_ms).map_err(Rejection::Signature)?;
            }
        }
        let header = |name: &str| headers.get(name).filter(|value| !value.is_empty()).cloned();
        if header("content-encoding").is_some_and(|coding| !coding.eq_ignore_ascii_case("identity")) {
            return Err(Rejection::Unsupported("A webhook does not accept compressed bodies.".into()));
        }
        let mut payload = Payload::decode(header("content-type").as_deref(), body, self.raw_body)?;
        let redirect = self.redirect.clone().filter(|_| payload.is_form());
        if matches!(scheme, Some(Scheme::GitHub | Scheme::Slack)) {
            payload.unwrap_json_field()?;
        }
        let standard_id = || standard_header(headers, "id").cloned();
        let usual_id = match scheme {
            None => header("idempotency-key").or_else(|| header("x-github-delivery")).or_else(standard_id),
            Some(Scheme::Standard) => standard_id(),
            Some(Scheme::Stripe) => payload.id("id"),
            Some(Scheme::GitHub) if header("x-github-event").as_deref() == Some("ping") => return Ok(Received::Ping),
            Some(Scheme::GitHub) => header("x-github-delivery").or_else(|| header("idempotency-key")),
            Some(Scheme::Slack) if payload.text("type").as_deref() == Some("url_verification") => {
                let missing = || Rejection::Malformed("The url_verification has no challenge.".into());
                return payload.text("challenge").map(Received::Challenge).ok_or_else(missing);
            }
            Some(Scheme::Slack) => {
                // Slack's legacy verification token is a credential, and payloads are stored in records.
                payload.remove("token");
                // Commands and interactions have no id. Their signature identifies a replay, in any letter case.
                payload.text("event_id").or_else(|| header(SLACK_SIGNATURE).map(|hex| hex.to_ascii_lowercase()))
            }
        };
        let delivery_id = match (&self.id_header, &self.id_field) {
            (Some(name), _) => header(name),
            (None, Some(name)) => payload.id(name),
            (None, None) => usual_id,
        };
        if delivery_id.as_ref().is_some_and(|id| id.len() > MAX_DELIVERY_ID) {
            return Err(Rejection::Malformed(format!("The delivery id is longer than {MAX_DELIVERY_ID} bytes.")));
        }
        payload.add_query(query);
        let passed = headers.iter().filter(|(name, _)| self.passes(name));
        Ok(Received::Event { payload: payload.finish(passed)?, delivery_id, redirect })
    }

    pub(super) fn scheme(&self) -> Option<Scheme> {
        self.signature.as_ref().map(|signature| signature.scheme)
    }

    /// Whether actions get the header `name`.
    fn passes(&self, name: &str) -> bool {
        is_standard_header(name) || self.headers.iter().any(|listed| listed == name)
    }
}

/// Whether every webhook passes the header `name`. Others may hold credentials, which must not reach the trigger's
/// record.
pub fn is_standard_header(name: &str) -> bool {
    ["content-type", "user-agent", "idempotency-key", "webhook-id", "svix-id"].contains(&name)
        || ["x-github-", "x-slack-retry-"].iter().any(|prefix| name.starts_with(prefix))
}

/// Whether `body` is the form with which Slack checks a certificate. That request need not be signed.
fn is_ssl_check(body: &[u8]) -> bool {
    !body.starts_with(b"{") && body.split(|byte| *byte == b'&').any(|field| field == b"ssl_check=1")
}
