//! HTTPS to the CA. instant-acme's own client would drop the status and the `Retry-After` of a refusal.

use std::{path::Path, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use instant_acme::{Account, AccountBuilder, BodyWrapper, BytesResponse, HttpClient, Problem};
use parking_lot::Mutex;
use reqwest::{Body, Certificate, Client, Request, StatusCode, redirect::Policy};
use whisp_base::clock;

use crate::{AcmeConfig, TlsError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The connections of one order. Clones share their state.
#[derive(Clone)]
pub(super) struct Transport {
    client: Client,
    last_fault: LastFault,
}

/// How the latest request failed. The default if it succeeded.
pub(super) type LastFault = Arc<Mutex<Fault>>;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Fault {
    /// The same request may succeed later.
    pub is_transient: bool,
    /// The delay that the CA asked for in a rate limit or an outage.
    pub retry_after: Option<Duration>,
}

impl Fault {
    const NO_RESPONSE: Self = Self { is_transient: true, retry_after: None };

    pub fn of(status: StatusCode, retry_after: Option<Duration>) -> Self {
        match status.as_u16() {
            429 => Self { is_transient: retry_after.is_some(), retry_after },
            503 => Self { is_transient: true, retry_after },
            // Let's Encrypt answers 404 for a new object while its replicas lag.
            404 | 408 | 500.. => Self { is_transient: true, retry_after: None },
            _ => Self::default(),
        }
    }
}

impl Transport {
    pub fn new(acme: &AcmeConfig, last_fault: LastFault) -> Result<Self, TlsError> {
        let builder = whisp_egress::http_client().https_only(true).redirect(Policy::none());
        let client = match &acme.ca_file {
            None => builder.build().map_err(failed)?,
            Some(path) => builder.tls_certs_only(roots(path)?).build().map_err(|error| unusable(path, &error))?,
        };
        Ok(Self { client, last_fault })
    }

    pub fn account(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.clone()))
    }

    /// Reads a resource that needs no account.
    pub async fn get(&self, url: &str) -> Result<http::Response<Bytes>, instant_acme::Error> {
        self.send(self.client.get(url).build().map_err(failed)?).await
    }

    /// Any status but a success is an error.
    async fn send(&self, mut request: Request) -> Result<http::Response<Bytes>, instant_acme::Error> {
        *self.last_fault.lock() = Fault::NO_RESPONSE;
        *request.timeout_mut() = Some(REQUEST_TIMEOUT);
        let mut response = self.client.execute(request).await.map_err(failed)?;
        let (status, url) = (response.status(), response.url().clone());
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_RESPONSE_BYTES {
                return Err(instant_acme::Error::Other(format!("{url} answered with more than 1 MiB").into()));
            }
        }
        *self.last_fault.lock() = Fault::of(status, whisp_egress::retry_after(response.headers(), clock::now()));
        if status.is_success() {
            return Ok(http::Response::<Body>::from(response).map(|_| body.into()));
        }
        Err(match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) if problem.r#type.is_some() => problem.into(),
            _ => instant_acme::Error::Other(format!("{url} answered {status}").into()),
        })
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let transport = self.clone();
        Box::pin(async move {
            let request = request.map(Body::wrap).try_into().map_err(failed)?;
            let (parts, body) = transport.send(request).await?.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

/// The type of the CA's problem, such as `badNonce`.
pub(super) fn problem_type(error: &TlsError) -> Option<&str> {
    let TlsError::Acme(instant_acme::Error::Api(problem)) = error else { return None };
    problem.r#type.as_deref()?.strip_prefix("urn:ietf:params:acme:error:")
}

fn roots(path: &Path) -> Result<Vec<Certificate>, TlsError> {
    let pem = std::fs::read(path).map_err(|source| TlsError::Unreadable { path: path.to_owned(), source })?;
    let roots = Certificate::from_pem_bundle(whisp_base::text::scan(&pem).as_bytes())
        .map_err(|error| unusable(path, &error))?;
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
