//! Annotations that ask for protection.

use protocol::annotations::REQUIRE_WHISK_AUTH;
use serde_json::Value;

use super::overrides::Target;

/// Whether a manifest may give `require-whisk-auth` this value.
pub(crate) fn is_secret(value: &Value) -> bool {
    value.is_boolean() || value.is_number() || value.as_str().is_some_and(|text| !text.is_empty())
}

/// The warning for an annotation that asks for protection which Whisp does not give.
pub(super) fn warning(key: &str, value: &Value, target: &Target) -> Option<String> {
    let letters = |text: &str| text.to_lowercase().replace(['-', '_'], "");
    let name = letters(key);
    // The length bounds the quadratic comparison.
    let asks_for_authentication = name.starts_with("require") && name.contains("auth")
        || name == "websecure"
        || name.len() < 32 && strsim::osa_distance(&name, &letters(REQUIRE_WHISK_AUTH)) <= 2;
    let consequence = match target {
        _ if *value == false => return None,
        Target::Action(_) if key == REQUIRE_WHISK_AUTH => return None,
        Target::Action(_) if asks_for_authentication => {
            "so it keeps nobody from calling a web action; use `require-whisk-auth`, or check callers in the code"
        }
        Target::App(_) if asks_for_authentication => {
            "so it keeps nobody from calling the app; check callers in the code"
        }
        Target::Package(_) if asks_for_authentication => {
            "as it is on a package; set `require-whisk-auth` on each action"
        }
        Target::Action(_) | Target::Package(_) if name == "disabledownload" => {
            "so whoever may read an action gets its code; keep secrets out of the code"
        }
        _ => return None,
    };
    Some(format!("Whisp does not enforce the annotation `{key}`, {consequence}"))
}
