//! Begins the span of a request.

use actix_web::HttpRequest;
use protocol::TransactionId;
use protocol::trace::TraceContext;
use whisp_invoke::telemetry::tracer::{RequestSpan, Tracer};

pub(crate) const TRACEPARENT: &str = "traceparent";

// What span names consist of. Clients can send any method and path, so the number of names must be bounded.
const METHODS: [&str; 7] = ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "OPTIONS"];
const COLLECTIONS: [&str; 7] = ["actions", "packages", "triggers", "rules", "activations", "limits", "usage"];

/// `None` for health checks and scrapes, which would outnumber the useful traces.
pub(crate) fn begin<'a>(tracer: &'a Tracer, request: &HttpRequest, id: &TransactionId) -> Option<Box<RequestSpan<'a>>> {
    let path = request.uri().path();
    if matches!(path, "/ping" | "/ready" | "/metrics" | "/invokers" | "/invokers/ready" | "/invokers/healthy/count") {
        return None;
    }
    let mut headers = request.headers().get_all(TRACEPARENT);
    let only = headers.next().filter(|_| headers.next().is_none());
    let caller = only.and_then(|value| TraceContext::from_header(value.to_str().ok()?));
    let method = METHODS.into_iter().find(|method| *method == request.method().as_str()).unwrap_or("_OTHER");
    Some(Box::new(tracer.request(caller, method, route(path), &id.0)))
}

/// The template of `path`, without anything that a client chose.
fn route(path: &str) -> Option<String> {
    let segments: Vec<&str> = path.split('/').skip(1).take(5).collect();
    match segments[..] {
        ["api", "v1", "namespaces", _, collection] if COLLECTIONS.contains(&collection) => {
            Some(format!("/api/v1/namespaces/{{namespace}}/{collection}"))
        }
        ["api", "v1", area @ ("web" | "hooks"), ..] => Some(format!("/api/v1/{area}")),
        ["api", "v1", ..] => Some("/api/v1".to_owned()),
        ["api", _, ..] => Some("/api/{tenant}".to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_contain_nothing_that_a_client_chose() {
        for (path, template) in [
            ("/api/v1/namespaces/secret/actions/secret", Some("/api/v1/namespaces/{namespace}/actions")),
            ("/api/v1/namespaces/_/secret", Some("/api/v1")),
            ("/api/v1/hooks/guest/trigger/secret", Some("/api/v1/hooks")),
            ("/api/v1/web/secret", Some("/api/v1/web")),
            ("/api/secret/secret", Some("/api/{tenant}")),
            ("/secret", None),
            ("*", None),
        ] {
            assert_eq!(route(path).as_deref(), template, "{path}");
        }
    }
}
