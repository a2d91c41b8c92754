//! Authenticated requests to CouchDB, bounded in time and size.

use std::time::Duration;

use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{
    Certificate, Method, RequestBuilder, StatusCode,
    header::{ACCEPT, CONTENT_TYPE},
    redirect::Policy,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::Instant;
use url::Url;

use super::account::{Account, Credentials};

/// Includes `+`, which CouchDB reads as a space even in a path.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IAM_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_IAM_RESPONSE: usize = 64 << 10;
/// Characters of a server's error text that are passed on.
const MAX_REASON: usize = 500;

pub type Query = Vec<(String, String)>;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server's answer, with the members of its error object.
    #[error("{status} {error}: {reason}")]
    Status { status: u16, error: String, reason: String },
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    #[error("{0}")]
    Other(String),
}

impl From<reqwest::Error> for ClientError {
    fn from(error: reqwest::Error) -> Self {
        Self::Other(whisp_egress::describe(&error.without_url()))
    }
}

/// A request's path and query.
#[derive(Debug, Clone, Default)]
pub struct Target {
    path: String,
    query: Query,
}

impl Target {
    /// The server's root with one more segment.
    ///
    /// # Errors
    /// As for [`Target::join`].
    pub fn new(name: &str) -> Result<Self, ClientError> {
        Self::default().join(name)
    }

    /// Appends `name` as exactly one path segment.
    ///
    /// # Errors
    /// If it is empty, `.` or `..`, which URL parsers remove even when encoded.
    pub fn join(mut self, name: &str) -> Result<Self, ClientError> {
        if matches!(name, "" | "." | "..") {
            return Err(ClientError::Other(format!("the name {name:?} cannot be used in a URL")));
        }
        self.path.push('/');
        self.path.extend(utf8_percent_encode(name, ENCODED));
        Ok(self)
    }

    pub fn query(mut self, query: Query) -> Self {
        self.query.extend(query);
        self
    }

    pub fn with(self, name: &str, value: impl ToString) -> Self {
        self.query(vec![(name.into(), value.to_string())])
    }
}

pub enum Body {
    Empty,
    Json(Value),
    Bytes { content_type: String, data: Vec<u8> },
}

/// A successful response.
pub struct Reply {
    pub content_type: Option<String>,
    pub data: Vec<u8>,
}

impl Reply {
    /// # Errors
    /// If the body is not a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        // The parser's own text can quote the body, which may be a token.
        serde_json::from_slice(&self.data)
            .map_err(|_| ClientError::Other("the response is not the expected JSON".into()))
    }
}

pub struct Client {
    http: reqwest::Client,
    account: Account,
    timeout: Duration,
    max_response: usize,
    /// An IAM access token and when to replace it.
    token: Mutex<Option<(String, Instant)>>,
}

impl Client {
    /// `timeout` runs from connecting to the last byte, and `max_response` is in bytes.
    ///
    /// # Errors
    /// If the account's CA certificate is invalid or TLS cannot be set up.
    pub async fn new(account: Account, timeout: Duration, max_response: usize) -> Result<Self, ClientError> {
        // CouchDB needs no redirects, and one could pass an IAM key to another server.
        let builder = whisp_egress::http_client().redirect(Policy::none());
        let pem = whisp_base::text::scan(account.ca_certificate.as_deref().unwrap_or_default().as_bytes());
        let certificates = Certificate::from_pem_bundle(pem.as_bytes())
            .map_err(|_| ClientError::Other("cannot parse caCertificate".into()))?;
        let needs_system_roots = matches!(&account.credentials, Credentials::Iam { url, .. } if url.scheme() == "https")
            || (account.url.starts_with("https:") && account.ca_certificate.is_none());
        let builder = if needs_system_roots {
            builder.tls_certs_merge(certificates)
        } else {
            builder.tls_certs_only(certificates)
        };
        // Building reads the system's certificates.
        let built = tokio::task::spawn_blocking(|| builder.build()).await;
        let http = built.map_err(|error| ClientError::Other(error.to_string()))??;
        Ok(Self { http, account, timeout, max_response, token: Mutex::new(None) })
    }

    pub fn account(&self) -> &Account {
        &self.account
    }

    /// # Errors
    /// [`ClientError`], also for a status other than 2xx.
    pub async fn send(&self, method: Method, target: &Target, body: &Body) -> Result<Reply, ClientError> {
        let had_token = self.token.lock().is_some();
        match self.send_once(method.clone(), target, body).await {
            // The token was revoked or expired early.
            Err(ClientError::Status { status: 401, .. }) if had_token => {
                *self.token.lock() = None;
                self.send_once(method, target, body).await
            }
            outcome => outcome,
        }
    }

    async fn send_once(&self, method: Method, target: &Target, body: &Body) -> Result<Reply, ClientError> {
        let request = self.http.request(method, format!("{}{}", self.account.url, target.path));
        let request = request.query(&target.query).header(ACCEPT, "application/json").timeout(self.timeout);
        let request = match &self.account.credentials {
            Credentials::None => request,
            Credentials::Basic { username, password } => request.basic_auth(username, Some(password)),
            Credentials::Iam { api_key, url } => request.bearer_auth(self.access_token(api_key, url).await?),
        };
        let request = match body {
            Body::Empty => request,
            Body::Json(value) => request.json(value),
            Body::Bytes { content_type, data } => request.header(CONTENT_TYPE, content_type).body(data.clone()),
        };
        receive(request, self.max_response).await
    }

    /// Exchanges the API key at IBM Cloud's token service, again after four fifths of the token's lifetime.
    async fn access_token(&self, api_key: &str, url: &Url) -> Result<String, ClientError> {
        #[derive(Deserialize)]
        struct Grant {
            access_token: String,
            expires_in: u32,
        }
        let cached = self.token.lock().clone();
        if let Some((token, _)) = cached.filter(|(_, renew_at)| Instant::now() < *renew_at) {
            return Ok(token);
        }
        let form = [
            ("grant_type", "urn:ibm:params:oauth:grant-type:apikey"),
            ("response_type", "cloud_iam"),
            ("apikey", api_key),
        ];
        let request = self.http.post(url.clone()).header(ACCEPT, "application/json").form(&form).timeout(IAM_TIMEOUT);
        let grant = receive(request, MAX_IAM_RESPONSE).await.and_then(|reply| reply.json::<Grant>());
        let grant = grant.map_err(|error| ClientError::Other(format!("cannot get an IAM token: {error}")))?;
        let renew_at = Instant::now() + Duration::from_secs(grant.expires_in.into()) * 4 / 5;
        *self.token.lock() = Some((grant.access_token.clone(), renew_at));
        Ok(grant.access_token)
    }
}

async fn receive(request: RequestBuilder, max_bytes: usize) -> Result<Reply, ClientError> {
    let mut response = request.send().await?;
    let mut data = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if data.len() + chunk.len() > max_bytes {
            return Err(ClientError::TooLarge(max_bytes));
        }
        data.extend_from_slice(&chunk);
    }
    if !response.status().is_success() {
        return Err(status_error(response.status(), &data));
    }
    let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).map(str::to_owned);
    Ok(Reply { content_type, data })
}

/// CouchDB's errors have `error` and `reason`; IAM's have `errorCode` and `errorMessage`.
fn status_error(status: StatusCode, body: &[u8]) -> ClientError {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let member = |names: [&str; 2], default: &str| {
        names.iter().find_map(|name| body[name].as_str()).unwrap_or(default).chars().take(MAX_REASON).collect()
    };
    ClientError::Status {
        status: status.as_u16(),
        error: member(["error", "errorCode"], status.canonical_reason().unwrap_or("error")),
        reason: member(["reason", "errorMessage"], "the server gave no reason"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_exactly_one_path_segment() {
        let target = Target::new("a/b+c").unwrap().join("../d?e#f %2e é").unwrap();
        assert_eq!(target.path, "/a%2Fb%2Bc/..%2Fd%3Fe%23f%20%252e%20%C3%A9");
        for name in ["", ".", ".."] {
            assert!(target.clone().join(name).is_err(), "{name:?}");
        }
    }
}
