//! `…/ingress/[{package}/]{name}`: who may reach an app, and whether it requires HTTPS. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{
    ByteSize, FullyQualifiedName,
    app::ingress::{AppAccess, Ingress, IngressChange},
};
use serde_json::json;
use whisp_cluster::audit::{Actor, acting};
use whisp_public_api::bodies::apps::IngressReport;

use crate::api::{
    Services,
    request::{body::Body, error::ApiError, extract::Call, respond},
    whisp::{audit, hosts::short_name},
};

const MAX_BODY: ByteSize = ByteSize::kib(1);

/// `GET`: 200 the settings · 403 not the caller's · 404 no such app.
pub async fn get(call: &Call, name: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    show(call, &name, call.state.entities.ingress(name.clone()).await?)
}

fn show(call: &Call, name: &FullyQualifiedName, ingress: Ingress) -> Result<HttpResponse, ApiError> {
    let warnings = match ingress.access {
        AppAccess::Team => sign_in_obstacles(&call.state.services, name),
        AppAccess::Public | AppAccess::Private => Vec::new(),
    };
    Ok(respond::ok(&IngressReport { settings: ingress, warnings }))
}

/// Why browsers cannot sign in to `app`, or at some of its host names.
fn sign_in_obstacles(Services { sso, gateway, .. }: &Services, app: &FullyQualifiedName) -> Vec<String> {
    let namespace = &app.path.namespace;
    if let Err(obstacle) = sso.callback_for(namespace) {
        return vec![obstacle];
    }
    let hosts = gateway.hosts(namespace).into_iter().filter(|(_, bound)| **bound == *app);
    hosts.filter_map(|(host, _)| sso.app_origin(namespace, &gateway.host_names().full_name(&host)).err()).collect()
}

/// `PUT`: as `GET`, and 400 if it is invalid.
pub async fn put(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.check_home(&name).await?;
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let change: IngressChange = serde_json::from_str(body.text()?).map_err(ApiError::malformed)?;
    // The trail otherwise holds no values, but it must show who opened an app.
    let actor = audit::actor(call, &["ingress", &short_name(&name)]);
    let actor = Actor { request: format!("{} {}", actor.request, json!(change)), ..actor };
    show(call, &name, acting(Some(actor), call.state.entities.set_ingress(name.clone(), change)).await?)
}
