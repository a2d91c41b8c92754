//! Keeps the keys of owners out of the input of functions.
//!
//! Clients pass their key to a feed action in the argument [`AUTH_KEY`]. Where a deployer may have written the code, that
//! key must be [withheld](super::Access::is_withheld), so the key for actions takes its place before anything runs or
//! stores the input. The entry points of calls and fires take only an [`AdmittedInput`], and maps admit what they store.

use std::{
    borrow::Cow,
    ops::{Deref, Range},
};

use protocol::{RawJson, json::Members};
use whisp_base::clock;

use super::{Authenticator, Credentials, CredentialsError, authenticate::decode};
use crate::arguments::overlay;

/// The argument in which clients pass their key to a feed action.
pub const AUTH_KEY: &str = "authKey";

/// Input from outside that holds no withheld key, or something that was made from it.
#[derive(Debug, Clone)]
pub struct AdmittedInput<T>(T);

impl<T> AdmittedInput<T> {
    /// `derive` must add no other input from outside.
    pub fn map<U>(self, derive: impl FnOnce(T) -> U) -> AdmittedInput<U> {
        AdmittedInput(derive(self.0))
    }

    /// Like [`Self::map`].
    ///
    /// # Errors
    /// That of `derive`.
    pub fn try_map<U, E>(self, derive: impl FnOnce(T) -> Result<U, E>) -> Result<AdmittedInput<U>, E> {
        derive(self.0).map(AdmittedInput)
    }

    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for AdmittedInput<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl Authenticator {
    /// Admits the body of a request. One that is no JSON object stays as it is, for the next step to refuse.
    pub fn admit_text<'a>(&self, input: &'a str) -> AdmittedInput<Cow<'a, str>> {
        let replaced = self.with_key_for_actions(input);
        AdmittedInput(replaced.map_or(input.into(), |replaced| replaced.as_str().to_owned().into()))
    }

    pub fn admit_json(&self, input: RawJson) -> AdmittedInput<RawJson> {
        AdmittedInput(self.with_key_for_actions(input.as_str()).unwrap_or(input))
    }

    /// Whether the value of an `Authorization` header has a key of this platform, which no user's code may get. The key
    /// counts under any scheme or none, as text or in base64, although only `Basic` authenticates a caller.
    pub fn has_key(&self, header: &[u8]) -> bool {
        let token = header.trim_ascii().rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
        let decoded = decode(token).map(|(uuid, key)| format!("{uuid}:{key}"));
        decoded.as_deref().or_else(|| str::from_utf8(token).ok()).is_some_and(|text| {
            Credentials::parse(text).is_ok()
                && (self.holder_of(text, clock::unix_ms()).is_some() || self.is_suspended(text))
        })
    }

    /// Whether `credentials` name a key of a blocked user. It cannot be verified now, but works again after an unblocking.
    fn is_suspended(&self, credentials: &str) -> bool {
        credentials.split_once(':').is_some_and(|(uuid, _)| self.directory().is_suspended(uuid))
    }

    /// The rule depends on the key alone, because a visitor, a webhook or a broker sends one without being its holder.
    fn with_key_for_actions(&self, input: &str) -> Option<RawJson> {
        // The search spares other input the parsing.
        if !input.contains(AUTH_KEY) && !has_escaped_letter(input) {
            return None;
        }
        let members = Members::parse(input).ok()?;
        let key: String = serde_json::from_str(members.get(AUTH_KEY)?.get()).ok()?;
        let replacement = match self.holder_of(&key, clock::unix_ms()) {
            // The text is empty if the key was revoked just now.
            Some(holder) if holder.access.is_withheld => self.credentials_of(&holder.identity.uuid).unwrap_or_default(),
            None if self.is_suspended(&key) => String::new(),
            _ => return None,
        };
        let replacement = RawJson::string(&replacement);
        overlay(&members.to_json(input), &RawJson::object([(AUTH_KEY, &replacement)])).ok()
    }
}

/// Whether `json` may spell a letter as an escape, such as `\u004b`. No encoder does that, but it is valid.
fn has_escaped_letter(json: &str) -> bool {
    json.contains("\\u00") && json.split("\\u00").skip(1).any(|rest| rest.starts_with(['4', '5', '6', '7']))
}

/// The keys in the fields [`AUTH_KEY`] of the forms and queries that `json` has as text. Raw input stays as it was sent,
/// because a signature may cover it, so these can only be masked.
pub fn keys_in_forms(json: &str) -> impl Iterator<Item = String> {
    let searched = if json.contains(AUTH_KEY) { json } else { "" };
    let values = searched.split(AUTH_KEY).skip(1).filter_map(|after_name| after_name.strip_prefix('='));
    values.filter_map(|value| Some(value.split(['&', '"', '\\']).next()?.replace("%3A", ":").replace("%3a", ":")))
}

/// Where `json` has a text of the form of a key in a member [`AUTH_KEY`]. A batch and a conductor's result have such
/// members below the top level. A result that was too large is quoted in a string, where it can end within a key.
pub fn passed_keys(json: &str) -> impl Iterator<Item = Range<usize>> {
    // `contains` is vectorized, and `match_indices` is not.
    let searched = if json.contains(AUTH_KEY) { json } else { "" };
    searched.match_indices(AUTH_KEY).filter_map(|(position, _)| {
        let after_name = &json[position + AUTH_KEY.len()..];
        let is_quoted = after_name.starts_with('\\');
        let value = after_quote(after_quote(after_name)?.trim_start().strip_prefix(':')?.trim_start())?;
        let text = &value[..value.find(['"', '\\'])?];
        let is_key = match Credentials::parse(text) {
            Ok(_) => true,
            Err(error) => is_quoted && error != CredentialsError::Uuid,
        };
        let start = json.len() - value.len();
        is_key.then_some(start..start + text.len())
    })
}

/// What follows the quote with which `json` begins, however often that is escaped.
fn after_quote(json: &str) -> Option<&str> {
    json.trim_start_matches('\\').strip_prefix('"')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::GUEST_KEY;

    #[test]
    fn keys_are_found_at_any_depth() {
        let json = r#"{"authKey" : "KEY","inputs":[{"authKey":"KEY"},{"authKey":3},{"authKey":"a:b"}],"other":"KEY"}"#;
        let json = json.replace("KEY", GUEST_KEY);
        assert_eq!(Vec::from_iter(passed_keys(&json).map(|range| &json[range])), [GUEST_KEY; 2]);
    }

    #[test]
    fn keys_are_found_in_raw_text() {
        let json = r#"{"__ow_query":"a=1&authKey=u%3Ak&b=2","__ow_body":"authKey=v:k","authKey":"w:k"}"#;
        assert_eq!(Vec::from_iter(keys_in_forms(json)), ["u:k", "v:k"]);
        assert!(has_escaped_letter(r#"{"auth\u004bey":1}"#) && !has_escaped_letter(r#"{"a":"\u00e9\u003c"}"#));
    }

    #[test]
    fn a_key_is_found_in_a_quoted_result_even_if_that_is_cut() {
        let (result, beginning) = (format!(r#"{{"authKey": "{GUEST_KEY}"}}"#), &GUEST_KEY[..80]);
        let quote = |text: &str| RawJson::string(text).as_str().to_owned();
        let cut = quote(&format!(r#"{{"authKey":"{beginning}"#));
        for (json, key) in [(quote(&result), GUEST_KEY), (quote(&quote(&result)), GUEST_KEY), (cut, beginning)] {
            assert_eq!(Vec::from_iter(passed_keys(&json).map(|range| &json[range])), [key]);
        }
    }
}
