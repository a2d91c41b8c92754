//! Web actions: the annotation [`STRICT`], and what a record says about the response.

mod uncaught;

use jiff::Timestamp;
use protocol::{
    Activation, ActivationStatus, RawJson,
    activation::Response,
    call::ActionCall,
    call_stats::{DELIBERATE_STATUS, HTTP_STATUS, WEB_ERROR, http_status},
    entity::Action,
    flow::Flow,
    json::Members,
    request_id,
};
use serde_json::json;

pub use self::uncaught::is_uncaught;
pub use self::uncaught::{StepExceptions, mark_run};

/// The annotation that selects [`Rules::Strict`]. Only the JSON value `true` counts.
pub const STRICT: &str = protocol::annotations::WEB_STRICT;

/// The arguments in which the node describes a request. A caller cannot set them.
pub const CONTEXT_ARGUMENTS: [&str; 6] =
    ["__ow_method", "__ow_headers", "__ow_path", "__ow_user", "__ow_query", "__ow_body"];

/// Tells Whisp's launchers that the action has [`Rules::Strict`].
pub const STRICT_VARIABLE: &str = "__WHISP_WEB_STRICT";

/// A web call is slow if this long passes from its arrival to its end.
const SLOW_REQUEST_MS: u64 = 1000;

/// Why a visitor gets the [late status](Rules::late_status).
pub(crate) const TOO_LATE: &str = "the call had not ended when the request timed out";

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

    /// What a visitor gets whose call continues after the wait. The call may still fail, which a 202 would hide.
    pub fn late_status(self) -> u16 {
        match self {
            Self::OpenWhisk => 202,
            Self::Strict => 504,
        }
    }
}

/// What a visitor gets.
#[derive(Debug)]
pub struct HttpOutcome {
    pub status: u16,
    /// Why the result is not sent, as a clause for the action's author.
    pub flaw: Option<String>,
}

impl HttpOutcome {
    /// The action has refused a name in the request.
    pub const REFUSED_INPUT: Self = Self { status: 400, flaw: None };
    /// The call outlasts the wait, and cannot become accepted work.
    pub const STILL_RUNNING: Self = Self { status: 503, flaw: None };

    /// The call has outlasted its visitor's wait, and continues as accepted work.
    pub fn accepted(rules: Rules) -> Self {
        Self { status: rules.late_status(), flaw: Some(TOO_LATE.to_owned()) }
    }

    /// Adds the status to `record`, and why its result was not sent, if so.
    pub fn annotate(self, record: &mut Activation) {
        record.annotations.set(HTTP_STATUS, u64::from(self.status));
        mark_deliberate_status(record);
        // A flow begins with the outcome that it has if it is late.
        record.annotations.remove(WEB_ERROR);
        let Self { status, flaw: Some(reason) } = self else { return };
        let text = format!("The web request was answered with {status}, because {reason}.");
        // The logs of a flow are the IDs of its steps.
        if record.annotations.get("kind") != Some(&RawJson::string("sequence")) {
            let time = Timestamp::from_millisecond(record.end_ms.unwrap_or(record.start_ms) as i64).unwrap_or_default();
            record.logs.push(format!("{time:.9} stderr: {text}"));
        }
        // Deployed actions rely on the 204 for a result without a body.
        if status != 204 {
            record.annotations.set(WEB_ERROR, RawJson::from(json!({ "status": status, "reason": reason })));
        }
        // Only the strict rules blame the action for a flaw. The result of a late call may be in no other place.
        if status == 500 && record.response.status == ActivationStatus::Success {
            record.response = Response::failure(ActivationStatus::ApplicationError, &text);
        }
    }
}

/// Lets a visitor's error or complaint lead to `record`: adds the ID, the method and the path of the request `work`.
pub fn note_request(record: &mut Activation, work: &ActionCall) {
    let id: &str = request_id::shortened(&work.lineage.id().0);
    record.annotations.set(request_id::ANNOTATION, RawJson::string(id));
    let members = Members::parse(&work.arguments).ok();
    let text = |name: &str| serde_json::from_str::<String>(members.as_ref()?.get(name)?.get()).ok();
    if let Some(method) = text("__ow_method") {
        let path: Option<String> = members.as_ref().and_then(gateway_path).or_else(|| text("__ow_path"));
        let path: String = path.filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned());
        let request = json!({ "method": method.to_ascii_uppercase(), "path": request_id::shortened(&path) });
        record.annotations.set(request_id::WEB_REQUEST, RawJson::from(request));
    }
}

/// The path that a visitor of the gateway has asked for. `__ow_path` may have only its end.
fn gateway_path(arguments: &Members<'_>) -> Option<String> {
    let headers = Members::parse(arguments.get("__ow_headers")?.get()).ok()?;
    let url: String = serde_json::from_str(headers.get("x-forwarded-url")?.get()).ok()?;
    let authority_and_path: &str = url.split('?').next()?.split_once("://")?.1;
    Some(authority_and_path[authority_and_path.find('/')?..].to_owned())
}

/// Undoes [`note_request`].
pub fn forget_request(record: &mut Activation) {
    record.annotations.remove(request_id::ANNOTATION);
    record.annotations.remove(request_id::WEB_REQUEST);
}

/// Whether the web call that ended in `record` has failed or was slow. Only those keep their request, which costs a
/// second look at the arguments and an entry in an index.
pub fn is_notable(record: &Activation, received_ms: u64) -> bool {
    let latency_ms: u64 = record.end_ms.unwrap_or(record.start_ms).saturating_sub(received_ms);
    record.response.status != ActivationStatus::Success
        || latency_ms >= SLOW_REQUEST_MS
        || http_status(record).is_some_and(|status| status >= 400)
}

/// Whether a visitor has called `flow`. Its outermost frame then has an HTTP status from its start, and takes it to peers
/// and to the shard.
pub fn has_visitor(flow: Option<&Flow>) -> bool {
    flow.is_some_and(|flow| flow.outermost().annotations.get(HTTP_STATUS).is_some())
}

/// Marks `record`, of a step or a nested flow in `flow`, if a visitor has called the flow and the record's error is a
/// deliberate response.
pub fn annotate_step(flow: Option<&Flow>, record: &mut Activation) {
    if has_visitor(flow) {
        mark_deliberate_status(record);
    }
}

fn mark_deliberate_status(record: &mut Activation) {
    if matches!(chosen_status(&record.response), Some(300..500)) && !is_uncaught(record) {
        record.annotations.set(DELIBERATE_STATUS, true);
    }
}

/// The status in an error that the action meant as its response. The exceptions of HTTP clients have one too.
fn chosen_status(response: &Response) -> Option<u16> {
    let result = response.result.as_ref().filter(|_| response.status == ActivationStatus::ApplicationError)?;
    let error = Members::parse(result.as_str()).ok()?.get("error")?;
    let members = Members::parse(error.get()).ok().filter(|members| members.get("stack").is_none())?;
    members.get("statusCode")?.get().trim_matches('"').parse().ok()
}
