//! Requests to an identity provider. The operator chose its address, so they need no sandboxed worker.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{Certificate, RequestBuilder, StatusCode, header::ACCEPT, redirect::Policy};
use serde_json::Value;
use tokio::sync::Semaphore;
use whisp_base::task::boxed;
use whisp_egress::{describe, http_client};
use whisp_oidc::{Download, MAX_DOCUMENT_BYTES};

/// Includes the wait for a permit.
const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_IN_FLIGHT: usize = 16;

pub(super) struct Http {
    pub client: reqwest::Client,
    permits: Semaphore,
}

impl Http {
    /// Without `roots`, it trusts the system's.
    pub fn new(roots: &[Certificate]) -> reqwest::Result<Self> {
        // A redirect could take a code or the client's secret elsewhere. A pooled connection would depend on the
        // runtime of the HTTP worker that opened it.
        let builder = http_client().redirect(Policy::none()).pool_max_idle_per_host(0);
        let builder = if roots.is_empty() { builder } else { builder.tls_certs_only(roots.to_vec()) };
        Ok(Self { client: builder.build()?, permits: Semaphore::new(MAX_IN_FLIGHT) })
    }

    /// The JSON object of a success, or of a refusal with OAuth's member `error`.
    pub async fn json(&self, request: RequestBuilder) -> Result<Value, String> {
        let (status, body) = self.send(request).await?;
        let value: Value = serde_json::from_slice(&body).unwrap_or_default();
        match status.as_u16() {
            200..300 if value.is_object() => Ok(value),
            200..300 => Err("the response is not a JSON object".to_owned()),
            // Some providers send `slow_down` with 429.
            400..500 if value["error"] == "slow_down" => Ok(value),
            _ if is_refusal(status) && value["error"].is_string() => Ok(value),
            _ => Err(format!("the server answered {status}")),
        }
    }

    pub async fn send(&self, request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), String> {
        let failed = |error: reqwest::Error| describe(&error.without_url());
        let exchange = async {
            let _permit = self.permits.acquire().await;
            let mut response = request.header(ACCEPT, "application/json, */*").send().await.map_err(failed)?;
            let mut body = Vec::new();
            while let Some(chunk) = response.chunk().await.map_err(failed)? {
                body.extend_from_slice(&chunk);
                if body.len() > MAX_DOCUMENT_BYTES {
                    return Err(format!("the response exceeds {MAX_DOCUMENT_BYTES} bytes"));
                }
            }
            Ok((response.status(), body))
        };
        tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| Err("the request timed out".to_owned()))
    }
}

/// Whether repeating the request would not help.
pub(super) fn is_refusal(status: StatusCode) -> bool {
    status.is_client_error() && ![StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
}

#[boxed]
impl Download for Http {
    async fn download(&self, url: &str) -> Result<Bytes, String> {
        let (status, body) = self.send(self.client.get(url)).await?;
        if status.is_success() { Ok(body.into()) } else { Err(format!("the server answered {status}")) }
    }
}
