//! Decides where `whisp` writes the annotation `protect-parameters`. The names `wsk` and `wskdeploy` never do.

use protocol::annotations::{CONDUCTOR, FINAL, WEB_EXPORT};
use serde_json::Value;
use whisp_public_api::settings::PROTECT_PARAMETERS;

use crate::platform;

/// Whether an action should get the annotation. `annotation` returns those that it has.
///
/// On a web function, `final` already decides. It does not cover the steps of a sequence or composition.
pub fn is_missing_on_action(is_sequence: bool, annotation: impl Fn(&str) -> Option<Value>) -> bool {
    let is_flow = is_sequence || annotation(CONDUCTOR).is_some_and(|value| value != false);
    !platform::is_wsk()
        && annotation(WEB_EXPORT) == Some(Value::Bool(true))
        && annotation(PROTECT_PARAMETERS.name).is_none()
        && (is_flow || annotation(FINAL).is_none())
}

/// Whether a trigger with the feed `[PACKAGE/]ACTION` should have the annotation, unless its owner has decided. The
/// package does not count, because a binding may have any name.
pub fn suits_feed(feed: &str) -> bool {
    !platform::is_wsk() && matches!(feed.rsplit('/').next(), Some("receive" | "webhook"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_web_action_gets_it_unless_something_else_decides() {
        for (is_sequence, annotations, expected) in [
            (true, json!({ "web-export": true, "final": true }), true),
            (false, json!({ "web-export": true, "final": true, "conductor": true }), true),
            (false, json!({ "web-export": true }), true),
            (false, json!({ "web-export": true, "final": true }), false),
            (false, json!({ "web-export": true, "final": false }), false),
            (true, json!({ "web-export": true, "protect-parameters": false }), false),
            (true, json!({ "web-export": false }), false),
        ] {
            assert_eq!(
                is_missing_on_action(is_sequence, |key| annotations.get(key).cloned()),
                expected,
                "{annotations}"
            );
        }
    }
}
