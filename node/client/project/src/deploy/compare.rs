//! Names the differences between a declared entity and the stored one.

use std::collections::{BTreeMap, BTreeSet};

use protocol::annotations::BINDING;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use whisp_client::scalars;

use crate::{
    host::{Parameter, Stored},
    marker::{MARKER, Marker, WSKDEPLOY_MARKER},
    project::{Action, Inputs},
};

/// The `encryption` of a parameter whose value is the digest of its JSON text.
pub(super) const DIGEST: &str = "sha256";

/// Whether `stored` is `declared` after a round trip through JSON, which may write a number in another way.
pub(super) fn is_same(declared: &Value, stored: &Value) -> bool {
    if let (Some(left), Some(right)) = (scalars::number_text(declared), scalars::number_text(stored)) {
        return scalars::is_same_number(&left, &right);
    }
    match (declared, stored) {
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_same(left, right))
        }
        (Value::Object(left), Value::Object(right)) => {
            left.len() == right.len()
                && left.iter().all(|(key, left)| right.get(key).is_some_and(|right| is_same(left, right)))
        }
        _ => declared == stored,
    }
}

/// OpenWhisk merges the `inherited` parameters of a package into `stored`, or returns ciphertexts. Only
/// then do the markers' digests decide, which differ between keys.
pub(super) fn inputs(declared: &Inputs, marker: &Marker, stored: &Stored, inherited: &[Parameter]) -> Vec<String> {
    let parameters: BTreeMap<&String, &Parameter> =
        stored.parameters.iter().map(|stored| (&stored.key, stored)).collect();
    let keys: BTreeSet<&String> = declared.keys().chain(parameters.keys().copied()).collect();
    let differs = |key: &&String| match (declared.get(*key), parameters.get(*key)) {
        (Some(input), Some(stored)) => input.init != stored.init || has_value(stored, &input.value) == Some(false),
        (None, Some(stored)) => !inherited.contains(stored),
        (_, None) => true,
    };
    let mut details: Vec<String> = keys.into_iter().filter(differs).map(|key| format!("input {key}")).collect();
    let is_ciphertext = |stored: &Parameter| stored.encryption.as_deref().is_some_and(|scheme| scheme != DIGEST);
    let is_opaque = stored.parameters.iter().any(|stored| is_ciphertext(stored) || inherited.contains(stored));
    if details.is_empty() && is_opaque && Marker::read(stored.annotation_map().get(MARKER)).inputs != marker.inputs {
        details.push("inputs".to_owned());
    }
    details
}

/// Whether a change's `detail` comes from [`inputs`].
pub(super) fn is_input(detail: &str) -> bool {
    detail.starts_with("input")
}

/// Whether the `details` from [`inputs`] may include an input that is or was an environment variable.
pub(super) fn has_variable(details: &[String], declared: &Inputs, stored: &Stored) -> bool {
    let declared = declared.iter().filter(|(_, input)| input.init).map(|(key, _)| key);
    let mut variables = declared.chain(stored.parameters.iter().filter(|stored| stored.init).map(|stored| &stored.key));
    variables.any(|key| {
        details.iter().any(|detail| detail == "inputs" || detail.strip_prefix("input ") == Some(key.as_str()))
    })
}

/// `None` for a ciphertext.
fn has_value(stored: &Parameter, declared: &Value) -> Option<bool> {
    match stored.encryption.as_deref() {
        None => Some(is_same(declared, &stored.json())),
        Some(DIGEST) => Some(stored.json() == format!("{:x}", Sha256::digest(scalars::to_string(declared)))),
        Some(_) => None,
    }
}

/// The declared annotations that are not stored as they are, and the `removed` ones.
pub(super) fn annotations(
    declared: &Map<String, Value>,
    stored: &Map<String, Value>,
    removed: &[String],
) -> Vec<String> {
    // An image's name already identifies its files.
    let compared = declared.iter().filter(|(key, _)| *key != protocol::large_file::ANNOTATION);
    let changed = compared.filter(|(key, value)| stored.get(*key).is_none_or(|stored| !is_same(value, stored)));
    changed.map(|(key, _)| key).chain(removed).map(|key| format!("annotation {key}")).collect()
}

/// The annotations that a write of `declared` would drop from an entity other than an action.
pub(super) fn replaced_annotations(declared: &Map<String, Value>, stored: &Map<String, Value>) -> Vec<String> {
    let is_automatic = |key: &str| [MARKER, WSKDEPLOY_MARKER, BINDING].contains(&key);
    stored.keys().filter(|key| !declared.contains_key(*key) && !is_automatic(key)).cloned().collect()
}

/// `kind` is the action's, resolved if the host lists its runtimes.
pub(super) fn executable(action: &Action, kind: &str, stored: &Stored) -> Vec<String> {
    let exec = &stored.exec;
    let (code, stored_code) = (action.code.as_deref().unwrap_or_default(), exec["code"].as_str().unwrap_or_default());
    let stored_kind = exec["kind"].as_str().unwrap_or_default();
    // Hosts drop blank code of an image, and the whitespace in base64.
    let compact = |text: &str| text.split_ascii_whitespace().collect::<String>();
    let is_normalized = exec["binary"] == true || stored_code.is_empty();
    let differences = [
        (
            "runtime",
            kind.strip_suffix("default").map_or(kind != stored_kind, |family| !stored_kind.starts_with(family)),
        ),
        ("image", action.image.as_deref() != exec["image"].as_str()),
        ("code", code != stored_code && !(is_normalized && compact(code) == compact(stored_code))),
        ("main", action.main.as_deref() != exec["main"].as_str()),
    ];
    let limits = action.limits.iter().filter(|limit| stored.limits[limit.kind.member] != limit.value);
    let differences = differences.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name);
    differences.chain(limits.map(|limit| limit.kind.key)).map(str::to_owned).collect()
}
