//! HTTPS to the CA. instant-acme's own client would drop the `Retry-After` of a refusal.

use std::{path::Path, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use instant_acme::{Account, AccountBuilder, BodyWrapper, BytesResponse, HttpClient};
use parking_lot::Mutex;
use reqwest::{Body, Certificate, Client, StatusCode, redirect::Policy};
use whisp_base::clock;

use crate::{AcmeConfig, TlsError};

/// The connections of one order. Clones share their state.
#[derive(Clone)]
pub(super) struct Transport {
    client: Client,
    retry_after: RetryAfter,
}

/// The delay that the CA asked for, if its last response was a rate limit or an outage.
pub(super) type RetryAfter = Arc<Mutex<Option<Duration>>>;

impl Transport {
    pub fn new(acme: &AcmeConfig, retry_after: RetryAfter) -> Result<Self, TlsError> {
        let builder = whisp_egress::http_client().https_only(true).redirect(Policy::none());
        let client = match &acme.ca_file {
            None => builder.build().map_err(failed)?,
            Some(path) => builder.tls_certs_only(roots(path)?).build().map_err(|error| unusable(path, &error))?,
        };
        Ok(Self { client, retry_after })
    }

    pub fn account(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.clone()))
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let Self { client, retry_after } = self.clone();
        Box::pin(async move {
            let request = request.map(Body::wrap).try_into().map_err(failed)?;
            let response = client.execute(request).await.map_err(failed)?;
            // With other statuses, the header says when to poll an order.
            let is_refusal =
                matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
            *retry_after.lock() = whisp_egress::retry_after(response.headers(), clock::now()).filter(|_| is_refusal);
            Ok(http::Response::<Body>::from(response).into())
        })
    }
}

fn roots(path: &Path) -> Result<Vec<Certificate>, TlsError> {
    let pem = std::fs::read(path).map_err(|source| TlsError::Unreadable { path: path.to_owned(), source })?;
    let roots = Certificate::from_pem_bundle(&pem).map_err(|error| unusable(path, &error))?;
    if roots.is_empty() {
        return Err(TlsError::File { path: path.to_owned(), reason: "it holds no PEM certificate".to_owned() });
    }
    Ok(roots)
}

fn unusable(path: &Path, error: &reqwest::Error) -> TlsError {
    TlsError::File { path: path.to_owned(), reason: whisp_egress::describe(error) }
}

fn failed(error: reqwest::Error) -> instant_acme::Error {
    instant_acme::Error::Other(Box::new(error))
}
