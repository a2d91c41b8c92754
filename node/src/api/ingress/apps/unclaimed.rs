//! A name under `localhost` that no app has claimed. Clients may address the API by it, but a visitor of its home page
//! has mistyped the name of an app.

use actix_web::{
    HttpRequest, HttpResponse,
    http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE},
};
use protocol::TransactionId;

use super::report;
use crate::api::{ApiState, ingress::gateway, request::respond};

/// 404 for such a visitor. The caller has found no app at the host.
pub(in crate::api) fn answer(
    request: &HttpRequest,
    state: &ApiState,
    transaction: &TransactionId,
) -> Option<HttpResponse> {
    if request.uri().path() != "/" || is_api_client(request) {
        return None;
    }
    state.services.gateway.is_claimable(&gateway::domain(request)?).then(|| {
        let mut response = report::no_app(transaction);
        respond::name_request(&mut response, transaction);
        response
    })
}

/// Deployment tools read the runtimes and limits at `/`.
fn is_api_client(request: &HttpRequest) -> bool {
    let headers = request.headers();
    let mut types = [ACCEPT, CONTENT_TYPE].into_iter().filter_map(|name| headers.get(name)?.to_str().ok());
    headers.contains_key(AUTHORIZATION) || types.any(|types| types.contains("application/json"))
}
