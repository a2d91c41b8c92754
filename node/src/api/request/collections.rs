//! What the handlers of several collections share.

use actix_web::{HttpResponse, http::StatusCode};
use protocol::{
    EntityName,
    entity::{Collection, Parameters},
};
use serde::Serialize;
use whisp_entities::precondition::IfMatch;

use super::{
    body::BodyPermit,
    error::ApiError,
    extract::Call,
    large,
    respond::{self, json_error},
};

/// Lists or counts a collection that only its owner may read.
pub async fn list(
    call: &Call,
    namespace: EntityName,
    collection: Collection,
    item: large::Item,
) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let paging = call.query.paging(&call.state, collection.as_str())?;
    let entities = &call.state.entities;
    if paging.count {
        let total = entities.count(namespace, collection).await?;
        return Ok(respond::count(collection.as_str(), paging.counted(total)));
    }
    let names = entities.list(namespace, collection, paging.skip, paging.limit).await?;
    large::in_pieces(call, None, || large::entities(call, &names, item)).await
}

/// The query parameter `ifMatch` of a `PUT`. Not in OpenWhisk.
pub fn if_match(call: &Call) -> Result<Option<IfMatch>, ApiError> {
    call.query.parsed_unless_absent("ifMatch", IfMatch::EXPECTED)
}

/// Rejects parameters or annotations above their limits with 413.
pub async fn check_sizes(
    call: &Call,
    parameters: Option<&Parameters>,
    annotations: Option<&Parameters>,
) -> Result<(), ApiError> {
    let entities = &call.state.entities;
    let measured = [
        ("parameters", parameters, entities.limits(&call.caller.namespace).await?.sizes.parameters),
        ("annotations", annotations, entities.system_limits().parameters),
    ];
    for (what, entries, allowed) in measured {
        let size = entries.map_or(0, Parameters::size);
        if size > allowed.bytes() {
            return Err(ApiError::too_large(what, size, allowed));
        }
    }
    Ok(())
}

/// Responds to a read with `document`, reserving memory if it is large.
pub async fn document(call: &Call, document: &impl Serialize) -> Result<HttpResponse, ApiError> {
    let text = serde_json::to_string(document).map_err(json_error)?;
    let permit = call.bodies.reserve(&call.caller.namespace, text.len() as u64).await?;
    Ok(with_permit(text, permit))
}

/// Responds to a write with `document`. It reserves no memory, because the request must not fail after the write.
pub fn written(document: &impl Serialize, permit: Option<BodyPermit>) -> Result<HttpResponse, ApiError> {
    Ok(with_permit(serde_json::to_string(document).map_err(json_error)?, permit))
}

fn with_permit(text: String, permit: Option<BodyPermit>) -> HttpResponse {
    match permit {
        Some(permit) => respond::large_json(text, permit),
        None => respond::json_text(StatusCode::OK, text),
    }
}
