//! A call's entry in API usage and the response log.

use std::{sync::Arc, time::Instant};

use actix_web::HttpResponse;
use protocol::{
    ActivationId,
    api_usage::{LoggedResponse, Series},
};
use whisp_gateway::{
    Api,
    policy::{KeyId, Rejection},
};

use super::call::GatewayCall;
use crate::api::request::respond::ACTIVATION_ID;

/// The status of a call whose client disconnected before the response, as in nginx.
const CLIENT_GONE: u16 = 499;
/// Logged texts are cut to these lengths in bytes.
const MAX_REQUEST: usize = 512;
const MAX_REQUEST_ID: usize = 64;
const MAX_ERROR: usize = 256;
const REDACTED: &str = "REDACTED";

/// Records the call when it is dropped, so that disconnecting does not hide a call whose action runs on.
pub(super) struct Record<'a> {
    call: &'a GatewayCall<'a>,
    api: &'a Api,
    path: &'a str,
    began: Instant,
    pub operation: Option<Arc<str>>,
    pub key: Option<KeyId>,
    /// An app chooses its statuses without an activation.
    pub is_app: bool,
    status: u16,
    activation: Option<ActivationId>,
    error: Option<String>,
}

impl<'a> Record<'a> {
    pub fn begin(call: &'a GatewayCall<'a>, api: &'a Api, path: &'a str, began: Instant) -> Self {
        Self {
            call,
            api,
            path,
            began,
            operation: None,
            key: None,
            is_app: false,
            status: CLIENT_GONE,
            activation: None,
            error: None,
        }
    }

    pub fn rejected(&mut self, rejection: &Rejection) {
        self.key = self.key.or(rejection.key);
        self.error = Some(cut(&rejection.message, MAX_ERROR).to_owned());
    }

    pub fn finish(mut self, response: &HttpResponse) {
        self.status = response.status().as_u16();
        self.activation = response.headers().get(ACTIVATION_ID).and_then(|id| id.to_str().ok()?.parse().ok());
        if self.error.is_none() && !self.is_app && self.activation.is_none() && self.status >= 400 {
            let reason = match self.status {
                401 => "The action's require-whisk-auth refused the call.",
                404 => "The action does not exist or is not a web action.",
                429 => "The action's namespace is throttled.",
                _ => "The request was refused before the action ran.",
            };
            self.error = Some(reason.to_owned());
        }
    }
}

impl Drop for Record<'_> {
    fn drop(&mut self) {
        let (request, api) = (self.call.request, self.api);
        let response = LoggedResponse {
            time_ms: self.call.received_ms,
            series: Series {
                api: Arc::clone(&api.definition.base_path),
                operation: self.operation.take().unwrap_or_else(|| "(unmatched)".into()),
                key: self.key.map(|key| key.0),
            },
            request: request_line(request.method().as_str(), self.path, request.query_string()),
            request_id: cut(&self.call.transaction.0, MAX_REQUEST_ID).to_owned(),
            status: self.status,
            latency_us: self.began.elapsed().as_micros() as u64,
            activation: self.activation,
            error: self.error.take(),
        };
        self.call.gateway.recorder().record(&api.namespace, response);
    }
}

/// Any value in a query may be a secret, and so may a field without a name.
fn request_line(method: &str, path: &str, query: &str) -> String {
    let mut line = [cut(method, MAX_REQUEST), " ", cut(path, MAX_REQUEST)].concat();
    for (index, field) in query.split('&').filter(|field| !field.is_empty()).enumerate() {
        if line.len() >= MAX_REQUEST {
            break;
        }
        line.push(if index == 0 { '?' } else { '&' });
        if let Some((name, _)) = field.split_once('=').filter(|(_, value)| !value.trim_matches('=').is_empty()) {
            line.extend([cut(name, MAX_REQUEST), "="]);
        }
        line.push_str(REDACTED);
    }
    line.truncate(line.floor_char_boundary(MAX_REQUEST));
    line
}

fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_line_has_no_query_values_and_is_bounded() {
        assert_eq!(request_line("GET", "/a", ""), "GET /a");
        assert_eq!(request_line("GET", "/a", "k=s=t&&token&YmFzZTY0=="), "GET /a?k=REDACTED&REDACTED&REDACTED");
        assert_eq!(request_line("GET", &"ä".repeat(600), "a=b").len(), MAX_REQUEST);
    }
}
