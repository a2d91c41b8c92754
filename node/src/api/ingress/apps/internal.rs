//! `$__OW_APPS_URL/[{package}/]{name}/{path}`: a container calls an app of its namespace, without DNS or a certificate.

use std::sync::Arc;

use actix_web::{
    HttpRequest, HttpResponse,
    http::header::{AUTHORIZATION, HeaderValue, LOCATION},
};
use protocol::{EntityName, EntityPath, ErrorCode, FullyQualifiedName, TransactionId};
use url::Url;
use whisp_apps::serving::{AppCaller, ForwardedHeaders};
use whisp_entities::Entities;
use whisp_invoke::grants::{APPS_PATH, Grants};

use super::{
    Entrance, Incoming,
    gate::{self, KEY_HEADER},
    report, serve,
};
use crate::api::{
    ApiState, probe_origins,
    request::{
        body::Body,
        container_tokens::{bearer, is_sent_directly_to},
        error::ApiError,
        extract::percent_decoded,
        respond,
    },
    transport::proxies,
};

const NO_TOKEN: &str = "Send __OW_APPS_TOKEN as a Bearer token, or in the header x-whisp-key. It works only at \
                        __OW_APPS_URL, without Forwarded and X-Forwarded-For, and while its container exists.";

/// What follows `__OW_APPS_URL` in the request's path, if it begins so.
pub(in crate::api) fn path(request: &HttpRequest) -> Option<&str> {
    request.uri().path().strip_prefix(APPS_PATH).filter(|rest| rest.starts_with('/'))
}

/// As [`serve`] · 401. A stopping node still answers, because the work that it is finishing may depend on that.
pub(in crate::api) async fn answer(
    request: &HttpRequest,
    path: &str,
    body: &mut Body,
    state: &ApiState,
    transaction: &TransactionId,
) -> HttpResponse {
    let outcome = call(request, path, body, state, transaction).await;
    let mut response = outcome.unwrap_or_else(|error| gate::refusal(&error, transaction));
    respond::name_request(&mut response, transaction);
    response
}

async fn call(
    request: &HttpRequest,
    path: &str,
    body: &mut Body,
    state: &ApiState,
    transaction: &TransactionId,
) -> Result<HttpResponse, ApiError> {
    let services = &state.services;
    let code = authenticate(request, &services.grants);
    let code = code.ok_or_else(|| ApiError::new(ErrorCode::Unauthenticated, NO_TOKEN))?;
    let freshness = state.groups.fresh(state.isolated_serving).await?;
    let Some((app, rest)) = find_app(&state.entities, &code.path.namespace, path).await else {
        return Ok(report::no_app(transaction));
    };
    let mut target = if rest.is_empty() { "/" } else { rest }.to_owned();
    target.extend(request.uri().query().into_iter().flat_map(|query| ["?", query]));
    let origin = probe_origins(&services.gateway, &app).into_iter().next();
    let forwarded = origin.as_ref().map(|origin| forwarded_headers(request, origin, transaction)).unwrap_or_default();
    let headers: Vec<_> = forwarded.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();

    let caller = &AppCaller::Code(code);
    let incoming = Incoming {
        request,
        state,
        transaction,
        action: &app,
        target: &target,
        headers: &headers,
        withheld: &[],
        caller,
    };
    let mut response = serve(&incoming, Entrance::Internal, body).await;
    if response.status().is_redirection()
        && let Some(location) = response.headers_mut().get_mut(LOCATION)
    {
        let base = [APPS_PATH, &path[..path.len() - rest.len()]].concat();
        keep_below(&base, origin.as_ref(), location);
    }
    respond::mark_if_stale(&mut response, freshness);
    Ok(response)
}

/// The action whose container has sent the request.
fn authenticate(request: &HttpRequest, grants: &Grants) -> Option<Arc<FullyQualifiedName>> {
    let token = match request.headers().get(KEY_HEADER) {
        Some(value) => value.to_str().ok()?,
        None => bearer(request.headers().get(AUTHORIZATION)?)?,
    };
    grants.verify_for_apps(token).filter(|_| is_sent_directly_to(grants.address.ip(), request))
}

/// The name at the start of `path`, and the rest. No package has the name of an action, so only one reading fits.
async fn find_app<'a>(
    entities: &Entities,
    namespace: &EntityName,
    path: &'a str,
) -> Option<(FullyQualifiedName, &'a str)> {
    let named = |package, name| FullyQualifiedName::new(EntityPath { namespace: namespace.clone(), package }, name);
    let (first, after_first) = split_name(path)?;
    let alone = named(None, first.clone());
    let Some((second, after_second)) = split_name(after_first) else { return Some((alone, after_first)) };
    let packaged = named(Some(first), second);
    let is_packaged = entities.is_cached(&packaged)
        || entities.resolve(namespace, &alone).await.is_err_and(|error| error.code() == ErrorCode::Conflict);
    Some(if is_packaged { (packaged, after_second) } else { (alone, after_first) })
}

fn split_name(path: &str) -> Option<(EntityName, &str)> {
    let path = path.strip_prefix('/')?;
    let (segment, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
    Some((EntityName::new(&percent_decoded(segment, false)?).ok()?, rest))
}

/// The app sees its own `origin`, because frameworks refuse other hosts and redirect other schemes.
fn forwarded_headers(request: &HttpRequest, origin: &Url, transaction: &TransactionId) -> Vec<(String, String)> {
    let forwarded = ForwardedHeaders {
        authority: origin.authority(),
        original_authority: origin.authority(),
        scheme: origin.scheme(),
        client: proxies::peer_address(request),
        request_id: &transaction.0,
    };
    let mut headers = Vec::new();
    forwarded.for_each(|name, parts| headers.push((name.to_owned(), parts.concat())));
    headers
}

/// Moves a `location` within the app below `base`, so that the caller can follow it with its token.
fn keep_below(base: &str, origin: Option<&Url>, location: &mut HeaderValue) {
    let Ok(text) = location.to_str() else { return };
    let after_scheme = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let path =
        after_scheme.zip(origin).and_then(|(rest, origin)| rest.strip_prefix(origin.authority())).unwrap_or(text);
    // The redirects of a static site have the base already.
    let is_own = path.starts_with('/') && !path.starts_with("//") && !path.starts_with(base);
    if is_own {
        *location = HeaderValue::try_from([base, path].concat()).expect("both parts come from an HTTP head");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_redirects_within_the_app_get_the_base() {
        let origin = Url::parse("https://shop.test").unwrap();
        let moved = |location| {
            let mut location = HeaderValue::from_static(location);
            keep_below("/.whisp/apps/shop", Some(&origin), &mut location);
            location
        };
        for own in ["/a?b", "https://shop.test/a?b", "http://shop.test/a?b", "/.whisp/apps/shop/a?b"] {
            assert_eq!(moved(own), "/.whisp/apps/shop/a?b");
        }
        for other in ["./a/", "//other.test/a", "https://shop.test.example/a", "https://shop.test:81/a"] {
            assert_eq!(moved(other), other);
        }
    }
}
