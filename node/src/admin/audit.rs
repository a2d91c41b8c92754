//! Logs one line for each admin request that changes something or reveals a secret, and attributes its writes
//! in the replicated audit trail.

use std::{any::Any, net::IpAddr};

use actix_web::{
    Error, HttpMessage,
    body::BoxBody,
    dev::{Extensions, Payload, ServiceRequest, ServiceResponse},
    http::{Method, StatusCode},
    middleware::Next,
    web::Bytes,
};
use serde_json::Value;
use whisp_admin_api::ADMIN_TOKEN_PREFIX;
use whisp_cluster::audit::{Actor, acting};

/// The logged parameters are cut to this many characters.
const MAX_PARAMETERS: usize = 1024;
/// Values with a longer run of letters and digits may hold a key, which has 64.
const MAX_WORD: usize = 63;
/// The only members whose text enters the trail, so that a new route cannot leak a secret into it.
const NAMES: [&str; 6] = ["subject", "namespace", "name", "node", "domain", "host"];

/// Who sent an admin request.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// `token:NAME`, `uid:NUMBER` or `dev`.
    pub who: String,
    /// The client's address, or `socket`.
    from: String,
}

impl Caller {
    pub(super) fn remote(token_name: &str, client: IpAddr) -> Self {
        Self { who: format!("token:{token_name}"), from: client.to_string() }
    }

    /// Somebody at the dashboard of a node that runs with `--dev`.
    pub fn developer(client: IpAddr) -> Self {
        Self { who: "dev".to_owned(), from: client.to_string() }
    }
}

/// Records the user at the other end of a connection to the socket.
pub(super) fn identify_local(connection: &dyn Any, data: &mut Extensions) {
    let peer = connection.downcast_ref::<tokio::net::UnixStream>().and_then(|stream| stream.peer_cred().ok());
    let who = peer.map_or_else(|| "uid:unknown".to_owned(), |peer| format!("uid:{}", peer.uid()));
    data.insert(Caller { who, from: "socket".to_owned() });
}

pub(super) fn invalid_token(client: IpAddr) {
    tracing::warn!(target: whisp_cluster::audit::TARGET, from = %client, outcome = %"denied", "admin request with an invalid token");
}

/// The middleware of all admin routes. Makes the [`Caller`] available to handlers as request data.
pub(super) async fn audit(mut request: ServiceRequest, next: Next<BoxBody>) -> Result<ServiceResponse, Error> {
    if let Some(caller) = request.conn_data::<Caller>().cloned() {
        request.extensions_mut().insert(caller);
    }
    let caller = request.extensions().get::<Caller>().cloned();
    // The router matches the decoded path, so an encoded one must not escape the log.
    let Some(caller) = caller.filter(|_| is_audited(request.method(), request.match_info().as_str())) else {
        return next.call(request).await;
    };
    let body = request.extract::<Bytes>().await?;
    let action = format!("{} {}", request.method(), request.path());
    let Caller { who, from } = caller.clone();
    let actor = Actor { namespace: None, who, key: None, from, request: format!("{action} {}", summary(&body)) };
    let mut line = Line { caller, action, parameters: parameters(&body), status: None };
    request.set_payload(Payload::from(body));
    let response = acting(Some(actor), async move { next.call(request).await }).await?;
    line.status = Some(response.status());
    Ok(response)
}

fn is_audited(method: &Method, path: &str) -> bool {
    match *method {
        Method::GET => path == "/token",
        _ => !["/limits/get", "/cluster/verify"].contains(&path),
    }
}

/// Logged when dropped, so that a client cannot avoid the line by disconnecting during its change.
struct Line {
    caller: Caller,
    action: String,
    parameters: String,
    status: Option<StatusCode>,
}

impl Drop for Line {
    fn drop(&mut self) {
        let outcome = match self.status {
            Some(status) if status.is_success() => "ok",
            Some(status) if status.is_client_error() => "refused",
            // A write may still commit after a timeout or a disconnect.
            _ => "unknown",
        };
        let Self { caller: Caller { who, from }, action, parameters, status } = self;
        let status = status.map(|status| status.as_u16());
        tracing::info!(target: whisp_cluster::audit::TARGET, %who, %from, action, %parameters, %outcome, status, "admin request");
    }
}

/// The request's JSON on one line, without secrets.
fn parameters(body: &[u8]) -> String {
    let Ok(mut value) = serde_json::from_slice(body) else { return "{}".to_owned() };
    redact(&mut value);
    value.to_string().chars().take(MAX_PARAMETERS).map(|c| if c.is_control() { '?' } else { c }).collect()
}

/// The names, numbers and switches of the request's JSON.
fn summary(body: &[u8]) -> Value {
    fn keep(name: &str, value: &mut Value) -> bool {
        match value {
            Value::Bool(_) | Value::Number(_) => true,
            Value::String(text) => NAMES.contains(&name) && !looks_secret(text),
            Value::Object(members) => {
                members.retain(|name, member| keep(name, member));
                true
            }
            Value::Null | Value::Array(_) => false,
        }
    }
    let mut value = Value::Object(serde_json::from_slice(body).unwrap_or_default());
    keep("", &mut value);
    value
}

/// Judges values as well as names, because a key may be pasted into the wrong argument.
fn redact(value: &mut Value) {
    match value {
        Value::String(text) if looks_secret(text) => "<redacted>".clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            for (name, member) in members.iter_mut() {
                if name == "credentials" || name == "url" || name.to_ascii_lowercase().contains("token") {
                    *member = "<redacted>".into();
                }
            }
            members.values_mut().for_each(redact);
        }
        _ => {}
    }
}

fn looks_secret(text: &str) -> bool {
    text.contains(ADMIN_TOKEN_PREFIX)
        || text.contains("://")
        || text.split(|c: char| !c.is_alphanumeric()).any(|word| word.len() > MAX_WORD)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use whisp_entities::auth::Credentials;

    #[test]
    fn the_trail_gets_only_names_numbers_and_switches() {
        let key = Credentials::random().to_string();
        let body =
            json!({"subject": "ada", "name": key, "password": "short", "all": ["x"], "limits": {"n": 1, "on": true}});
        assert_eq!(summary(body.to_string().as_bytes()), json!({"subject": "ada", "limits": {"n": 1, "on": true}}));
        assert_eq!(summary(b"\"text\""), json!({}));
    }

    #[test]
    fn parameters_are_one_bounded_line_without_secrets() {
        let logged = |value: Value| parameters(value.to_string().as_bytes());
        let key = Credentials::random().to_string();
        assert_eq!(logged(json!({"credentials": "short", "namespace": null})), r#"{"credentials":"<redacted>"}"#);
        assert_eq!(logged(json!({"newToken": "short"})), r#"{"newToken":"<redacted>"}"#);
        assert_eq!(logged(json!([key, "whisp-admin.a.b"])), r#"["<redacted>","<redacted>"]"#);
        assert_eq!(logged(json!({"subject": "a\nb\u{85}"})), r#"{"subject":"a\nb?"}"#);
        assert_eq!(logged(json!("x ".repeat(5000))).len(), MAX_PARAMETERS);
        assert_eq!(parameters(key.as_bytes()), "{}");
    }
}
