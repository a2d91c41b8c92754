//! `…/feeds`: the built-in feeds of a namespace with their status. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::EntityName;

use crate::api::request::{collections, error::ApiError, extract::Call};

/// `GET …/feeds?skip=&limit=&name=`: 200 by trigger name · 400 · 403 not the caller's · 503.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let paging = call.query.paging(&call.state, "feeds")?;
    if paging.count {
        return Err(ApiError::query("count", "feeds cannot be counted"));
    }
    let feeds = &call.state.services.feeds;
    let page = match call.query.get("name") {
        Some(trigger) => feeds.find(&namespace, trigger).await.map(Vec::from_iter),
        None => feeds.list(&namespace, paging.skip, paging.limit).await,
    };
    let page = page.map_err(|error| ApiError::unavailable(error.0))?;
    collections::document(call, &page).await
}
