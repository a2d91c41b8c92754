//! What a browser carries between the steps of signing in to an app, and the cookie that it ends up with.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use protocol::EntityName;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use subtle::ConstantTimeEq;
use whisp_entities::auth::DataKey;

use super::SsoError;

/// The time that a person has at the provider.
pub(crate) const ATTEMPT_LIFETIME_MS: u64 = 30 * 60_000;
/// The time for the redirect from the callback to the app.
const CODE_LIFETIME_MS: u64 = 60_000;

/// A value that only the cluster's nodes can write and read. Its text is safe in a URL.
pub(crate) trait Sealed: Serialize + DeserializeOwned {
    /// Keeps other sealed values from passing as this type.
    const CONTEXT: &'static str;

    fn seal(&self, key: &DataKey) -> String {
        URL_SAFE_NO_PAD.encode(key.seal(Self::CONTEXT, &serde_json::json!(self).to_string()))
    }

    fn unseal(text: &str, key: &DataKey) -> Option<Self> {
        let sealed = URL_SAFE_NO_PAD.decode(text).ok()?;
        serde_json::from_str(&key.unseal(Self::CONTEXT, &sealed)?).ok()
    }
}

/// A sign-in that has begun. It travels as the provider's `state`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// Random. It names the resulting key, so one attempt cannot yield two.
    pub id: u64,
    pub provider: String,
    /// PKCE's code verifier.
    pub verifier: String,
    /// The secret in a cookie of the browser that began.
    pub browser: String,
    pub host: String,
    pub namespace: EntityName,
    /// The path, query and fragment to return to.
    pub target: String,
    pub began_ms: u64,
}

impl Sealed for Attempt {
    const CONTEXT: &'static str = "whisp app sign-in attempt";
}

/// Takes the provider's answer from the callback to the app's host. Whoever controls that host can neither read the
/// provider's code nor move it to an attempt for another host.
#[derive(Serialize, Deserialize)]
pub(crate) struct HostCode {
    pub attempt: Attempt,
    /// The provider's code, or why it refused.
    pub answer: Result<String, String>,
    pub iss: Option<String>,
    pub issued_ms: u64,
}

impl Sealed for HostCode {
    const CONTEXT: &'static str = "whisp app sign-in code";
}

impl HostCode {
    /// The provider's code, for a browser that has sent `secrets` to the app of `namespace` at `host`.
    pub fn provider_code<'a>(
        &self,
        host: &str,
        namespace: &EntityName,
        mut secrets: impl Iterator<Item = &'a str>,
        now_ms: u64,
    ) -> Result<String, SsoError> {
        let attempt = &self.attempt;
        let invalid = |text: &str| Err(SsoError::BadRequest(text.to_owned()));
        if attempt.host != host || attempt.namespace != *namespace {
            return invalid("This sign-in is for another app.");
        }
        if now_ms >= attempt.began_ms + ATTEMPT_LIFETIME_MS || now_ms >= self.issued_ms + CODE_LIFETIME_MS {
            return invalid("This sign-in took too long.");
        }
        if !secrets.any(|secret| is_same(secret, &attempt.browser)) {
            return invalid("This sign-in began in another browser, or this browser blocks cookies.");
        }
        let refused = |cause| format!("The identity provider '{}' refused: {cause}", attempt.provider);
        self.answer.clone().map_err(refused).map_err(SsoError::Rejected)
    }
}

/// The cookie's value for the sign-in `uuid` at `host`. It lacks the key's secret, so the API does not accept it.
pub(crate) fn sign_cookie(key: &DataKey, host: &str, uuid: &str) -> String {
    format!("{uuid}.{}", signature(key, host, uuid))
}

/// The uuid in a result of [`sign_cookie`] for `host`.
pub(crate) fn verify_cookie<'a>(key: &DataKey, host: &str, value: &'a str) -> Option<&'a str> {
    let (uuid, sent) = value.split_once('.')?;
    is_same(sent, &signature(key, host, uuid)).then_some(uuid)
}

fn signature(key: &DataKey, host: &str, uuid: &str) -> String {
    URL_SAFE_NO_PAD.encode(key.mac(&["whisp cookie for the app at", host, uuid].join(" ")))
}

fn is_same(sent: &str, secret: &str) -> bool {
    sent.as_bytes().ct_eq(secret.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_other_nodes_unseal_is_frozen() {
        whisp_testkit::frozen::assert_sample::<HostCode>("host-code");
    }

    #[test]
    fn a_code_is_bound_to_its_host_namespace_browser_and_time() {
        let name = |text: &str| EntityName::new(text).unwrap();
        for (host, namespace, secret, issued_ms, now_ms, expected) in [
            ("a.test", "shop", "secret", 0, 59_999, "the code"),
            ("b.test", "shop", "secret", 0, 0, "another app"),
            ("a.test", "other", "secret", 0, 0, "another app"),
            ("a.test", "shop", "", 0, 0, "another browser"),
            ("a.test", "shop", "secret", 0, 60_000, "too long"),
            ("a.test", "shop", "secret", 1_800_000, 1_800_000, "too long"),
        ] {
            let attempt = Attempt {
                id: 1,
                provider: "company".to_owned(),
                verifier: String::new(),
                browser: "secret".to_owned(),
                host: "a.test".to_owned(),
                namespace: name("shop"),
                target: "/".to_owned(),
                began_ms: 0,
            };
            let code = HostCode { attempt, answer: Ok("the code".to_owned()), iss: None, issued_ms };
            let outcome = code.provider_code(host, &name(namespace), ["of another tab", secret].into_iter(), now_ms);
            let text = outcome.unwrap_or_else(|error| error.to_string());
            assert!(text.contains(expected), "{text} lacks {expected}");
        }
    }
}
