//! Gets an action's code to a new container and builds the body of `/init`.

use bytes::Bytes;
use protocol::{
    ActivationStatus,
    action_proxy::{Init, InitCode},
    activation::Response,
    command::AcceptedWork,
    messages,
};
use whisp_base::clock;
use whisp_containers::{
    Lease,
    backend::{BinaryCode, CreateError, PreparedCode},
};

use crate::{
    entities::resolved::ResolvedAction,
    invoke::{Invoker, failure},
    telemetry::context::transaction_id,
};

/// The code as `/init` presents it.
pub(super) enum Code {
    /// The image brings its own.
    None,
    Text(String),
    Binary(Bytes),
    /// Already unpacked in this directory of the container.
    Prepared(&'static str),
}

/// Reads the action's code, unless the back end has it cached. An error is the activation's response.
pub(super) async fn code(
    invoker: &Invoker,
    work: &AcceptedWork,
    action: &ResolvedAction,
    lease: &mut Lease,
) -> Result<Code, Response> {
    let unreadable = |reason: String| {
        tracing::error!(activation_id = %work.activation_id, %reason, "failed to read action code");
        failure(ActivationStatus::WhiskError, messages::ACTION_FETCH_ERROR)
    };
    let unprepared = |error| match error {
        CreateError::Developer(text) => failure(ActivationStatus::DeveloperError, &text),
        CreateError::Platform(reason) => {
            tracing::error!(activation_id = %work.activation_id, %reason, "failed to prepare action code");
            failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR)
        }
    };
    let Some(stored) = action.action.exec.code() else { return Ok(Code::None) };
    let offer = BinaryCode { sha256: &stored.sha256, namespace: action.action.path.namespace.as_str(), bytes: None };
    let mut prepared = PreparedCode::Inline;
    if stored.binary {
        prepared = lease.container.prepare_code(offer).await.map_err(unprepared)?;
    }
    if let PreparedCode::Directory(directory) = prepared {
        return Ok(Code::Prepared(directory));
    }
    let bytes = invoker.0.parts.entities.code(action).await.map_err(|error| unreadable(error.to_string()))?;
    let Some(bytes) = bytes else { return Ok(Code::None) };
    if prepared == PreparedCode::NeedsBytes {
        prepared =
            lease.container.prepare_code(BinaryCode { bytes: Some(&bytes), ..offer }).await.map_err(unprepared)?;
    }
    match prepared {
        PreparedCode::Directory(directory) => Ok(Code::Prepared(directory)),
        _ if stored.binary => Ok(Code::Binary(bytes)),
        _ => String::from_utf8(bytes.into()).map(Code::Text).map_err(|error| unreadable(error.to_string())),
    }
}

pub(super) fn body(
    work: &AcceptedWork,
    action: &ResolvedAction,
    code: Code,
    mut env: Vec<(String, String)>,
    api_key: Option<&str>,
) -> String {
    let stored = &action.action;
    let mut context = |name: &str, value: String| env.push((name.to_owned(), value));
    context("__OW_NAMESPACE", work.namespace.to_string());
    context("__OW_ACTION_NAME", action.full_name.clone());
    context("__OW_ACTION_VERSION", action.version.clone());
    context("__OW_ACTIVATION_ID", work.activation_id.to_string());
    context("__OW_TRANSACTION_ID", transaction_id(&work.transaction_id).to_owned());
    context("__OW_DEADLINE", (clock::unix_ms() + u64::from(stored.limits.timeout_ms)).to_string());
    if let Some(key) = api_key {
        context("__OW_API_KEY", key.to_owned());
    }
    let init = |code| Init { name: stored.name.as_str(), main: stored.exec.main(), code, env: &env }.body();
    match code {
        Code::None => init(None),
        Code::Text(text) => init(Some(InitCode::Text(&text))),
        Code::Binary(bytes) => init(Some(InitCode::Binary(&bytes))),
        Code::Prepared(directory) => {
            // Only Whisp's launchers receive this key, which goes beside `value`.
            let mut body = init(Some(InitCode::Binary(&[])));
            body.pop();
            format!("{body},\"prepared\":{}}}", serde_json::json!({ "directory": directory }))
        }
    }
}
