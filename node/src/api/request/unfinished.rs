//! The answer to a request for a record that does not exist yet.
//!
//! It stays a 404, because OpenWhisk's clients poll until they get another status.

use actix_web::{
    HttpResponse,
    http::header::{HeaderName, HeaderValue},
};
use protocol::{ActivationId, EntityName, ErrorCode, cancel::ActiveState};
use whisp_invoke::{DelayedCalls, UnfinishedCalls};
use whisp_public_api::bodies::lookup::{JobState, NO_RECORD_YET};

use super::{error::ApiError, extract::Call};

const STATE: HeaderName = HeaderName::from_static("x-whisp-activation-state");

/// The response that says how far `id` has come. `None` if it is unknown or has ended.
///
/// # Errors
/// 503 if the shard cannot be read now.
pub(crate) async fn answer(
    call: &Call,
    namespace: &EntityName,
    id: ActivationId,
) -> Result<Option<HttpResponse>, ApiError> {
    let Some(state) = find_state(call, namespace, id).await? else { return Ok(None) };
    let text = format!("The activation is {}, {NO_RECORD_YET}", state.in_words());
    let mut response = ApiError::new(ErrorCode::NotFound, text).respond(&call.transaction);
    response.headers_mut().insert(STATE, HeaderValue::from_static(state.as_str()));
    Ok(Some(response))
}

async fn find_state(call: &Call, namespace: &EntityName, id: ActivationId) -> Result<Option<JobState>, ApiError> {
    let calls = UnfinishedCalls(&call.state.invoker);
    // Most polls end here, without a question to every node.
    if let Some(active) = calls.find_accepted(namespace, id).await? {
        return Ok(Some(state_of(active.state)));
    }
    if DelayedCalls(&call.state.invoker).get(namespace, id).await?.is_some() {
        return Ok(Some(JobState::Delayed));
    }
    Ok(calls.find(namespace, id).await?.map(|active| state_of(active.state)))
}

pub(crate) fn state_of(state: ActiveState) -> JobState {
    match state {
        ActiveState::Queued | ActiveState::RateLimited => JobState::Queued,
        ActiveState::Backoff { .. } => JobState::Backoff,
        ActiveState::Running { .. } => JobState::Running,
    }
}
