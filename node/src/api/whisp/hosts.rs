//! `…/hosts`: the host names of a namespace's apps. Not in OpenWhisk.

pub(crate) mod url;

use actix_web::HttpResponse;
use protocol::{ByteSize, EntityName, ErrorCode, FullyQualifiedName};
use whisp_gateway::{Gateway, GatewayError, hosts::HostError};
use whisp_public_api::bodies::apps::{HostBinding, HostClaim, HostUrl};

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize::kib(4);

/// `GET`: 200. Every route answers 403 for another namespace and 503 without a leader.
pub fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let gateway = &call.state.services.gateway;
    let hosts = gateway.hosts(&namespace);
    Ok(respond::ok(&hosts.iter().map(|(host, action)| listed(call, gateway, host, action)).collect::<Vec<_>>()))
}

fn gateway_for<'a>(call: &'a Call, namespace: &EntityName, host: &str) -> Result<&'a Gateway, ApiError> {
    call.must_own(namespace, format_args!("{namespace}/{host}"))?;
    Ok(&call.state.services.gateway)
}

/// `GET /{host}`: 200 the namespace has it or could claim it · 400 and 409 as for `PUT`.
pub async fn check(call: &Call, namespace: EntityName, host: &str) -> Result<HttpResponse, ApiError> {
    let gateway = gateway_for(call, &namespace, host)?;
    let host = gateway.check_host(call.caller.namespace.clone(), host).await?;
    Ok(respond::ok(&HostUrl { url: url::of(call.request(), gateway, &host), host }))
}

/// `PUT /{host} {"action"}`: 200 · 400 invalid, not granted or too many · 403 another namespace's action ·
/// 409 taken.
pub async fn put(call: &Call, namespace: EntityName, host: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let gateway = gateway_for(call, &namespace, host)?;
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let HostBinding { action } = serde_json::from_str(body.text()?)
        .map_err(|error| ApiError::malformed(format!(r#"{error}; send {{"action": "NAME"}}"#)))?;
    let action = own_action(call, &action)?;
    let api_domains = gateway.api_domains(&call.caller.namespace);
    let turn = gateway.turn(&call.caller).await.map_err(HostError::from)?;
    let host = gateway.bind_host(turn, host, action.clone()).await?;
    let (name, shown) = (gateway.host_names().full_name(&host), shown(call, gateway, &host, &action));
    let mut warnings = Vec::from_iter(shown.closed_by.as_ref().map(|api| {
        format!("The policy of the API {api} closes the host name {name}. To open it, set x-whisp-own-url to 'open'.")
    }));
    if api_domains.contains(&name) && gateway.has_apis(call.caller.namespace.as_str()) {
        warnings.push(format!(
            "{name} now serves only the app {}. The namespace's APIs, which it served before, remain under /api/{}/ on \
             the cluster's URL.",
            short_name(&action),
            call.caller.namespace
        ));
    }
    Ok(respond::ok(&HostClaim { warnings, ..shown }))
}

/// `DELETE /{host}`: 200 what it was · 400 invalid · 404 not the caller's.
pub async fn delete(call: &Call, namespace: EntityName, host: &str) -> Result<HttpResponse, ApiError> {
    let gateway = gateway_for(call, &namespace, host)?;
    let turn = gateway.turn(&call.caller).await.map_err(HostError::from)?;
    let (host, action) = gateway.unbind_host(turn, host).await?;
    Ok(respond::ok(&shown(call, gateway, &host, &action)))
}

/// The action that `[/namespace/][package/]name` means.
fn own_action(call: &Call, text: &str) -> Result<FullyQualifiedName, ApiError> {
    let (namespace, name) = match text.strip_prefix('/').and_then(|text| text.split_once('/')) {
        Some((namespace, name)) => (call.namespace(namespace)?, name),
        None => (call.caller.namespace.clone(), text),
    };
    let (package, name) = name.split_once('/').map_or((None, name), |(package, name)| (Some(package), name));
    let action = call.entity(namespace, package, name)?;
    call.must_own(&action.path.namespace, &action)?;
    Ok(action)
}

/// `[package/]name`
pub(crate) fn short_name(action: &FullyQualifiedName) -> String {
    action.path.package.as_ref().map_or_else(|| action.name.to_string(), |package| format!("{package}/{}", action.name))
}

/// [`shown`], with the state of the host's certificate.
fn listed(call: &Call, gateway: &Gateway, host: &str, action: &FullyQualifiedName) -> HostClaim {
    let certificates = call.state.services.certificates.as_ref();
    let certificate = certificates.and_then(|it| it.of_host(&gateway.host_names().full_name(host)));
    HostClaim { certificate, ..shown(call, gateway, host, action) }
}

fn shown(call: &Call, gateway: &Gateway, host: &str, action: &FullyQualifiedName) -> HostClaim {
    HostClaim {
        host: host.to_owned(),
        action: short_name(action),
        url: url::of(call.request(), gateway, host),
        is_local: url::is_local(gateway.host_names(), host),
        closed_by: gateway.closing_api(action, action).map(|api| api.to_string()),
        ..HostClaim::default()
    }
}

impl From<HostError> for ApiError {
    fn from(error: HostError) -> Self {
        match error {
            HostError::Taken(text) => Self::new(ErrorCode::Conflict, text),
            HostError::Missing(text) => Self::new(ErrorCode::NotFound, text),
            HostError::Other(GatewayError::Refused(text)) => Self::bad_request(text),
            HostError::Other(GatewayError::Propose(error)) => error.into(),
            HostError::Other(GatewayError::Contended) => {
                Self::unavailable("Too many changes of this namespace are in progress. Try again.")
            }
            HostError::Other(GatewayError::Document(_) | GatewayError::Unreadable(_)) => {
                tracing::error!(%error, "failed to read a host name");
                Self::default_of(ErrorCode::Internal)
            }
        }
    }
}
