//! `…/last-deployments/{projectKey}`: what `whisp deploy` records for `whisp rollback`. Not in OpenWhisk.
//!
//! Every route: 400 invalid key, or below feature level 8 · 403 not the caller's.

use actix_web::HttpResponse;
use protocol::EntityName;
use whisp_entities::last_deployments::DeploymentRecord;
use whisp_public_api::bodies::last_deployment::{LastDeployment, MAX_SIZE};

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

/// 200 · 404.
pub async fn get(call: &Call, namespace: EntityName, project: &str) -> Result<HttpResponse, ApiError> {
    Ok(respond::ok(&record(call, &namespace, project)?.get().await?))
}

/// 204 · 413.
pub async fn put(call: &Call, namespace: EntityName, project: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let record = record(call, &namespace, project)?;
    let body = body.json(&namespace, MAX_SIZE).await?;
    let deployment: LastDeployment = serde_json::from_str(body.text()?).map_err(ApiError::malformed)?;
    // The members that a request leaves out are stored too.
    if serde_json::json!(deployment).to_string().len() as u64 > MAX_SIZE.bytes() {
        return Err(ApiError::new(
            protocol::ErrorCode::TooLarge,
            format!("A record may have {} bytes.", MAX_SIZE.bytes()),
        ));
    }
    record.put(&deployment).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// 204, also if there is none.
pub async fn delete(call: &Call, namespace: EntityName, project: &str) -> Result<HttpResponse, ApiError> {
    record(call, &namespace, project)?.delete().await?;
    Ok(HttpResponse::NoContent().finish())
}

fn record<'a>(call: &'a Call, namespace: &EntityName, project: &str) -> Result<DeploymentRecord<'a>, ApiError> {
    call.must_own(namespace, namespace)?;
    Ok(DeploymentRecord::new(&call.state.entities, namespace, project)?)
}
