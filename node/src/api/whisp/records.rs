//! `DELETE …/records`: deletes activation records before they expire. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::EntityName;

use crate::{
    api::{
        openwhisk::activations::activation_query,
        request::{error::ApiError, extract::Call, respond},
    },
    record_deletion,
};

/// `?upto=&name=`: 200, with `next` if records remain · 400 · 403 · 503.
pub(crate) async fn delete(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    // A parameter that is ignored would widen the deletion.
    for (key, value) in url::form_urlencoded::parse(call.request().query_string().as_bytes()) {
        if key != "name" && key != "upto" {
            return Err(ApiError::query(&key, "records are selected only by name and upto"));
        }
        if value.trim().is_empty() {
            return Err(ApiError::query(&key, "it is empty"));
        }
    }
    let which = activation_query(&call.query)?;
    let upto_ms = which.upto_ms.ok_or_else(|| ApiError::query("upto", "it is required"))?;
    Ok(respond::ok(&record_deletion::run(&call.state.groups, &namespace, which.name, upto_ms).await?))
}
