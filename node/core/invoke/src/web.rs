//! What invocation knows of web actions: the annotation [`STRICT`], and the record of a result that cannot be sent.

use jiff::Timestamp;
use protocol::{Activation, ActivationStatus, RawJson, activation::Response, entity::Action};
use serde_json::json;
use whisp_entities::resolved::{ActionType, ResolvedAction};

use crate::job::failure;

/// The annotation that selects [`Rules::Strict`]. Only the JSON value `true` counts.
pub const STRICT: &str = protocol::annotations::WEB_STRICT;

/// The arguments in which the node describes a request. A caller cannot set them.
#[doc(hidden)]
pub const CONTEXT_ARGUMENTS: [&str; 6] =
    ["__ow_method", "__ow_headers", "__ow_path", "__ow_user", "__ow_query", "__ow_body"];

/// Tells Whisp's launchers that the action has [`Rules::Strict`].
pub(crate) const STRICT_VARIABLE: &str = "__WHISP_WEB_STRICT";

/// How results become responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    OpenWhisk,
    /// Every failure is a 500 that reveals nothing, and bodies need no base64.
    Strict,
}

impl Rules {
    pub fn of(action: &Action) -> Self {
        let is_strict = action.annotations.get(STRICT).is_some_and(|value| value.as_str() == "true");
        if is_strict { Self::Strict } else { Self::OpenWhisk }
    }
}

/// Why a result is no HTTP response.
#[derive(Debug)]
pub struct Unsendable {
    /// What the caller gets instead.
    pub status: u16,
    /// A clause for the action's author.
    pub reason: String,
}

/// Checks a result as the API will when it responds. The record cannot wait for that: it may be written by a peer.
pub type Check = fn(&Response, Rules) -> Option<Unsendable>;

/// Adds to the `record` of a call with the extension `.http` why its result cannot be sent, if so.
pub(crate) fn explain(record: &mut Activation, action: &ResolvedAction, check: Check) {
    let rules = Rules::of(&action.action);
    let Some(Unsendable { status, reason }) = check(&record.response, rules) else { return };
    let text = format!("The web request was answered with {status}, because {reason}.");
    // The logs of a flow are the IDs of its steps.
    if action.action_type == ActionType::Primitive {
        let time = Timestamp::from_millisecond(record.end_ms.unwrap_or(record.start_ms) as i64).unwrap_or_default();
        record.logs.push(format!("{time:.9} stderr: {text}"));
    }
    if status < 400 {
        return;
    }
    record.annotations.set("webError", RawJson::from(json!({ "status": status, "reason": reason })));
    if rules == Rules::Strict && record.response.status == ActivationStatus::Success {
        record.response = failure(ActivationStatus::ApplicationError, &text);
    }
}
