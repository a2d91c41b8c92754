//! Begins the span of a request.

use actix_web::{HttpMessage, HttpRequest};
use protocol::trace::TraceContext;
use protocol::{FullyQualifiedName, TransactionId, call::TraceOrigin};
use whisp_invoke::traces::{RequestSpan, Tracer};

pub(crate) const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";

// What span names consist of. Clients can send any method and path, so the number of names must be bounded.
const METHODS: [&str; 7] = ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "OPTIONS"];
const COLLECTIONS: [&str; 7] = ["actions", "packages", "triggers", "rules", "activations", "limits", "usage"];

/// `None` for health checks and scrapes, which would outnumber the useful traces.
pub(crate) fn begin<'a>(
    tracer: &'a Tracer,
    request: &HttpRequest,
    id: &TransactionId,
) -> Option<Box<TracedRequest<'a>>> {
    let path = request.uri().path();
    if matches!(path, "/ping" | "/ready" | "/metrics" | "/invokers" | "/invokers/ready" | "/invokers/healthy/count") {
        return None;
    }
    let mut headers = request.headers().get_all(TRACEPARENT);
    let only = headers.next().filter(|_| headers.next().is_none());
    let caller = only.and_then(|value| TraceContext::from_header(value.to_str().ok()?));
    let method = METHODS.into_iter().find(|method| *method == request.method().as_str()).unwrap_or("_OTHER");
    // A state means nothing without the parent that it came with.
    let states = request.headers().get_all(TRACESTATE).filter(|_| caller.is_some());
    let state: Vec<&str> = states.filter_map(|value| value.to_str().ok()).collect();
    let span = tracer.request(caller, TraceOrigin::of_request(&state.join(",")), method, route(path), &id.0);
    Some(Box::new(TracedRequest { span, request: request.clone() }))
}

/// The span of a request that is being answered.
pub(crate) struct TracedRequest<'a> {
    span: RequestSpan<'a>,
    request: HttpRequest,
}

/// An extension of a request: the app that it is for.
struct TracedApp(String);

/// Makes the span of `request`, if it has one, name `app`.
pub(crate) fn name_app(tracer: Option<&Tracer>, request: &HttpRequest, app: &FullyQualifiedName) {
    if tracer.is_some() {
        request.extensions_mut().insert(TracedApp(app.to_string()));
    }
}

impl TracedRequest<'_> {
    /// What the work of this request inherits from its span.
    pub fn context(&self) -> (TraceContext, TraceOrigin) {
        (self.span.context, self.span.origin.clone())
    }

    pub fn set_status(&mut self, status: u16) {
        self.span.set_status(status);
    }
}

/// A client that disconnects drops the request, and its span names the app too.
impl Drop for TracedRequest<'_> {
    fn drop(&mut self) {
        if let Some(TracedApp(name)) = self.request.extensions().get() {
            self.span.name_app(name);
        }
    }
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
