//! Logs each request of a visitor at the level `debug`. `whisp dev` prints these lines.

use std::time::Duration;

use actix_web::{HttpRequest, http::StatusCode};

use super::{apps, gateway, hooks};
use crate::api::{ApiState, BASE, WEB};

/// `whisp dev` selects and reads these lines by their target.
const TARGET: &str = "node::requests";

/// A request to an app, a web action, an API of the gateway or a webhook.
pub(crate) struct Visit {
    method: String,
    /// An app's begins with its host name. It has no query, which may hold secrets.
    path: String,
}

impl Visit {
    /// `None` for any other request, or if the line would not be logged.
    pub fn of(request: &HttpRequest, state: &ApiState) -> Option<Box<Self>> {
        if !tracing::enabled!(target: TARGET, tracing::Level::DEBUG) {
            return None;
        }
        let path = request.uri().path();
        let is_web = path.strip_prefix(BASE).is_some_and(|rest| rest.starts_with(WEB));
        let path = if apps::claims(request, state).is_some() {
            format!("{}{path}", gateway::domain(request).unwrap_or_default())
        } else if path.starts_with(hooks::PATH) {
            // The rest is a token.
            format!("{}...", hooks::PATH)
        } else if gateway::claims_management(request, state).is_none()
            && (is_web || gateway::claims(request, state).is_some())
        {
            path.to_owned()
        } else {
            return None;
        };
        Some(Box::new(Self { method: request.method().to_string(), path }))
    }

    /// `latency` lasts until the head of the response.
    pub fn log(&self, status: StatusCode, latency: Duration) {
        let (status, ms) = (status.as_u16(), latency.as_millis() as u64);
        tracing::debug!(target: TARGET, method = self.method, path = self.path, status, ms, "request");
    }
}
