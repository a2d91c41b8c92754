//! A call of an API: route, preflight, method, policies, then the web action or app, in OpenWhisk's order.

use std::{borrow::Cow, time::Instant};

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        Method, StatusCode,
        header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE},
    },
};
use protocol::{TransactionId, messages};
use whisp_entities::{EntityError, resolve::reference::Reference};
use whisp_gateway::{
    Api, Backend, Gateway, METHODS, Matched, Operation,
    policy::{Admitted, Credentials, Policies, Rejection},
};

use super::{authority, cors, record::Record, scheme, without_keys::WithoutKeys};
use crate::api::{
    ApiState,
    ingress::{
        identity::is_identity,
        plain_http,
        web::{self, Forwarded},
    },
    request::{body::Body, error::ApiError, extract::percent_decoded, respond},
    transport::proxies::client_address,
};

const NOT_FOUND: &str = "Not found.";
const NO_SUCH_METHOD: &str = "Whoops. Verb not supported.";

/// A request for the gateway, without its body.
pub(super) struct GatewayCall<'a> {
    pub request: &'a HttpRequest,
    pub gateway: &'a Gateway,
    pub state: &'a ApiState,
    pub transaction: &'a TransactionId,
    pub received_ms: u64,
}

impl GatewayCall<'_> {
    /// The action's response · 200 preflight · 400 dot segment · 401, 403, 429 policy · 404 no such path or method ·
    /// 501 operation without an action · 503. `None` if no API has a base path that `path` begins with.
    pub async fn serve(&self, namespace: &str, path: &str, body: &mut Body) -> Option<HttpResponse> {
        let began = Instant::now();
        if self.state.serving.is_draining() {
            return Some(refusal(&rejection(503, messages::NODE_STOPS)));
        }
        let freshness = match self.state.groups.fresh(self.state.isolated_serving).await {
            Ok(freshness) => freshness,
            Err(error) => return Some(refusal(&rejection(503, ApiError::from(error).into_text()))),
        };
        let resolution = self.gateway.resolve(namespace, self.request.method().as_str(), path)?;
        let (api, matched) = (&*resolution.api, resolution.matched(path));
        let mut record = Record::begin(self, api, path, began);
        let is_preflight = self.request.method() == Method::OPTIONS && cors::answers_preflight(&api.definition.cors);
        let outcome = match matched {
            // An action that resolves them could be led to a path that has a stricter policy.
            _ if has_dot_segment(path) => Err(rejection(400, "The path has a '.' or '..' segment.")),
            Matched::BasePath => Err(rejection(404, NOT_FOUND)),
            _ if is_preflight => {
                record.operation = Some("(preflight)".into());
                Ok(HttpResponse::new(StatusCode::OK))
            }
            Matched::Path => Err(rejection(404, NO_SUCH_METHOD)),
            Matched::Operation(operation, rest) => self.call(api, operation, (path, rest), body, &mut record).await,
        };
        let mut response = outcome.unwrap_or_else(|rejection| {
            record.rejected(&rejection);
            refusal(&rejection)
        });
        cors::apply(&api.definition.cors, self.request, &mut response);
        respond::mark_if_stale(&mut response, freshness);
        record.finish(&response);
        Some(response)
    }

    /// `rest` is the end of `path` that the operation's path does not cover.
    async fn call(
        &self,
        api: &Api,
        operation: &Operation,
        (path, rest): (&str, &str),
        body: &mut Body,
        record: &mut Record<'_>,
    ) -> Result<HttpResponse, Rejection> {
        record.operation = Some(operation.name.clone());
        if plain_http::is_exposed(self.request, self.state)
            && Policies::has_credentials(&operation.policy, &Presented(self.request))
        {
            return Err(rejection(403, plain_http::REFUSAL));
        }
        let admitted = self.gateway.policies().admit(&api.id, &operation.policy, &Presented(self.request)).await?;
        record.key = admitted.key;
        let backend = operation.backend.as_ref().ok_or_else(|| rejection(501, "The operation has no action."))?;
        let target = Reference { name: &backend.action, user: &api.namespace, written_at: api.revision };
        target.check(&self.state.entities).await.map_err(|error| match error {
            EntityError::Refused(..) => rejection(404, NOT_FOUND),
            error => rejection(503, ApiError::from(error).into_text()),
        })?;
        if self.is_app(api, backend).await {
            record.is_app = true;
            // Boxed to keep the future of a web action's call small.
            return Box::pin(self.forward_to_app(api, (operation, backend), path, &admitted, body)).await;
        }
        // `ANY` also matches methods that web actions do not take.
        if !METHODS.contains(&self.request.method().as_str()) {
            return Err(rejection(404, NO_SUCH_METHOD));
        }
        let path = if backend.appends_request_path { path } else { rest };
        let path = if backend.path.is_empty() { Cow::Borrowed(path) } else { format!("{}{path}", backend.path).into() };
        Ok(self.forward(api, (operation, backend), &path, &admitted, body).await)
    }

    async fn forward(
        &self,
        api: &Api,
        (operation, backend): (&Operation, &Backend),
        path: &str,
        admitted: &Admitted,
        body: &mut Body,
    ) -> HttpResponse {
        let request = self.request;
        let (client, scheme) = (client_address(request).to_string(), scheme(request));
        let authority = authority(request).unwrap_or_default();
        let port = authority.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.ends_with(']'));
        let without_keys = WithoutKeys::of(request, &api.definition.policy);
        let url = without_keys.target([scheme, "://", authority, request.uri().path()].concat());
        let forwarding = [
            ("x-forwarded-for", client.as_str()),
            ("x-forwarded-host", authority),
            ("x-forwarded-port", port.unwrap_or(if scheme == "https" { "443" } else { "80" })),
            ("x-forwarded-proto", scheme),
            ("x-forwarded-url", url.as_str()),
            ("x-real-ip", client.as_str()),
            ("x-request-id", &*self.transaction.0),
        ];
        let verified = admitted.headers.iter().map(|(name, value)| (*name, value.as_str()));
        let configured = backend.headers.iter().map(|(name, value)| (&**name, &**value));
        // Another namespace chooses its own keys, issuers and headers, so it cannot vouch for a caller.
        let is_foreign = backend.action.path.namespace != api.namespace;
        let vouched = verified.chain(configured).filter(|(name, _)| !(is_foreign && is_identity(name)));
        let headers: Vec<_> = vouched.chain(forwarding).collect();
        let protects_parameters = operation.protects_parameters;
        let (query, withheld) = (without_keys.query.as_deref().unwrap_or_default(), &without_keys.withheld);
        let (namespace, headers) = (&api.namespace, &headers[..]);
        let forwarded =
            Forwarded { backend, namespace, is_foreign, protects_parameters, path, query, headers, withheld };
        web::forward(request, &forwarded, body, self.state, self.transaction, self.received_ms).await
    }
}

struct Presented<'a>(&'a HttpRequest);

impl Credentials for Presented<'_> {
    /// The last of repeated headers, which is the one that the action sees.
    fn header(&self, lower_case_name: &str) -> Option<&str> {
        self.0.headers().get_all(lower_case_name).last()?.to_str().ok()
    }

    fn query_parameter(&self, name: &str) -> Option<Cow<'_, str>> {
        let mut pairs = self.0.query_string().rsplit('&').filter_map(|pair| pair.split_once('='));
        let (_, value) = pairs.find(|(given, _)| percent_decoded(given, true).is_some_and(|given| given == name))?;
        percent_decoded(value, true)
    }
}

fn has_dot_segment(path: &str) -> bool {
    let is_dots = |segment: &str| matches!(percent_decoded(segment, false).as_deref(), Some("." | ".."));
    path.split('/').any(|segment| segment.starts_with(['.', '%']) && is_dots(segment))
}

pub(super) fn not_found() -> HttpResponse {
    refusal(&rejection(404, NOT_FOUND))
}

pub(super) fn rejection(status: u16, message: impl Into<String>) -> Rejection {
    Rejection { status, message: message.into(), retry_after_seconds: None, challenge: None, key: None }
}

fn refusal(rejection: &Rejection) -> HttpResponse {
    let status = StatusCode::from_u16(rejection.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = HttpResponse::with_body(status, rejection.body()).map_into_boxed_body();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json; charset=utf-8"));
    if let Some(seconds) = rejection.retry_after_seconds {
        headers.insert(RETRY_AFTER, seconds.into());
    }
    if let Some(challenge) = rejection.challenge {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    response
}
