//! Signed requests to a bucket, bounded in time and size.
//!
//! `object_store` signs them. Its `ObjectStore` methods are not used, because its paths are not S3's keys: it drops a
//! leading or trailing slash, and fails a whole listing that has a key such as `a//b`.

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use md5::{Digest, Md5};
use object_store::{
    ClientOptions, StaticCredentialProvider,
    aws::{AmazonS3Builder, AwsAuthorizer},
    client::{HttpClient, HttpConnector, HttpRequest},
    path::Path,
    signer::Signer,
};
use percent_encoding::utf8_percent_encode;
use reqwest::{
    Certificate, Method, StatusCode,
    header::{CONTENT_LENGTH, CONTENT_TYPE, DATE, HeaderMap, HeaderValue},
    redirect::Policy,
};
use serde::Deserialize;
use url::Url;
use whisp_egress::parameters::Invalid;

use super::{
    bucket::{Bucket, ENCODED},
    listing::Page,
    retry::RetrySchedule,
};

/// S3's maximum number of keys in a page.
pub const MAX_KEYS: i64 = 1000;
/// From connecting to the last byte.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a page in bytes: twice that of [`MAX_KEYS`] encoded keys of the greatest length.
pub(super) const MAX_PAGE: usize = 8 << 20;
/// Maximum size in bytes of an error, and of any other response that has neither a page nor an object.
const MAX_STATUS_BODY: usize = 64 << 10;
/// Characters of a server's error text that are passed on.
const MAX_MESSAGE: usize = 500;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server's answer, with the members of its error document.
    #[error("{status} {code}: {message}")]
    Status { status: u16, code: String, message: String },
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    #[error("{0}")]
    Connection(String),
    #[error("{0}")]
    Other(String),
}

impl From<reqwest::Error> for ClientError {
    fn from(error: reqwest::Error) -> Self {
        Self::Connection(whisp_egress::describe(&error.without_url()))
    }
}

impl From<object_store::Error> for ClientError {
    fn from(error: object_store::Error) -> Self {
        Self::Other(format!("cannot sign the request: {error}"))
    }
}

impl From<Invalid> for ClientError {
    fn from(Invalid(text): Invalid) -> Self {
        Self::Other(text)
    }
}

pub struct ListRequest<'a> {
    pub prefix: &'a str,
    pub delimiter: Option<&'a str>,
    pub cursor: Option<&'a str>,
    pub limit: i64,
}

/// A request that can be sent more than once.
pub(super) struct BucketRequest {
    pub method: Method,
    pub url: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// Maximum size of a successful response.
    pub max_bytes: usize,
    /// Of each attempt.
    pub timeout: Duration,
}

impl BucketRequest {
    pub fn new(method: Method, url: String) -> Self {
        Self {
            method,
            url,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            max_bytes: MAX_STATUS_BODY,
            timeout: TIMEOUT,
        }
    }

    /// Uploads an object or a part, with the checksum that a bucket with Object Lock requires. More servers accept
    /// `Content-MD5` than the newer `x-amz-checksum-*` headers.
    pub async fn upload(url: String, body: Bytes) -> Result<Self, ClientError> {
        let hashed = body.clone();
        let digest = whisp_base::task::blocking(move || STANDARD.encode(Md5::digest(&hashed))).await;
        let digest = digest.map_err(|error| ClientError::Other(error.to_string()))?;
        let mut request = Self { body, ..Self::new(Method::PUT, url) };
        request.headers.insert("content-md5", HeaderValue::from_str(&digest).expect("base64 is valid in a header"));
        Ok(request)
    }
}

/// A successful response.
pub struct Reply {
    headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Reply {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    pub bucket: Bucket,
    pub retries: RetrySchedule,
}

impl Client {
    pub async fn new(bucket: Bucket, retries: RetrySchedule) -> Result<Self, ClientError> {
        // A signature is valid for one host, and a redirect could pass a session token to another.
        let mut builder = whisp_egress::http_client().redirect(Policy::none()).http1_only();
        if bucket.ca_certificate.is_some() || bucket.url.starts_with("http:") {
            let pem = whisp_base::text::scan(bucket.ca_certificate.as_deref().unwrap_or_default().as_bytes());
            let certificates = Certificate::from_pem_bundle(pem.as_bytes())
                .map_err(|_| ClientError::Other("cannot parse caCertificate".into()))?;
            builder = builder.tls_certs_only(certificates);
        }
        // Building reads the system's certificates.
        let built = tokio::task::spawn_blocking(|| builder.build()).await;
        Ok(Self { http: built.map_err(|error| ClientError::Other(error.to_string()))??, bucket, retries })
    }

    pub async fn list(&self, request: &ListRequest<'_>) -> Result<Page, ClientError> {
        // XML cannot hold every key, so the server is asked to encode them.
        let mut url = format!("{}?list-type=2&encoding-type=url&max-keys={}", self.bucket.url, request.limit);
        let ListRequest { prefix, delimiter, cursor, .. } = *request;
        for (name, value) in [("prefix", Some(prefix)), ("delimiter", delimiter), ("continuation-token", cursor)] {
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                url = format!("{url}&{name}={}", utf8_percent_encode(value, ENCODED));
            }
        }
        let reply = self.send(&BucketRequest { max_bytes: MAX_PAGE, ..BucketRequest::new(Method::GET, url) }).await?;
        let page = Page::parse(&reply.body, reply.header(DATE.as_str()), cursor);
        page.map_err(|cause| self.with_endpoint_mistake(ClientError::Other(cause)))
    }

    pub async fn get(&self, key: &str, max_bytes: usize) -> Result<Reply, ClientError> {
        self.send(&BucketRequest { max_bytes, ..BucketRequest::new(Method::GET, self.bucket.object_url(key)?) }).await
    }

    pub async fn put(&self, key: &str, content_type: HeaderValue, body: Vec<u8>) -> Result<Reply, ClientError> {
        let mut request = BucketRequest::upload(self.bucket.object_url(key)?, body.into()).await?;
        request.headers.insert(CONTENT_TYPE, content_type);
        self.send(&request).await
    }

    pub async fn delete(&self, key: &str) -> Result<Reply, ClientError> {
        self.send(&BucketRequest::new(Method::DELETE, self.bucket.object_url(key)?)).await
    }

    /// Sends no request.
    pub async fn presign(&self, method: Method, key: &str, lifetime: Duration) -> Result<Url, ClientError> {
        let failure = |text: &str| ClientError::Other(text.to_owned());
        let credential =
            self.bucket.credential().ok_or_else(|| failure("Signing needs accessKeyId and secretAccessKey."))?;
        // Only the key's last segment becomes a `Path`, so that its slashes stay as they are.
        let url = self.bucket.object_url(key)?;
        let parent = url.rsplit_once('/').map_or("", |(parent, _)| parent);
        let name = Path::parse(key.rsplit('/').next().unwrap_or_default())
            .map_err(|_| failure("A key with control characters cannot be signed."))?;
        // Without explicit credentials, the builder would ask the machine's metadata service.
        let signer = AmazonS3Builder::new()
            .with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
            .with_http_connector(Existing(self.http.clone()))
            .with_bucket_name(&self.bucket.name)
            .with_region(&self.bucket.region)
            .with_endpoint(parent)
            .with_virtual_hosted_style_request(true)
            .build()?;
        Ok(signer.signed_url(method, &name, lifetime).await?)
    }

    /// Repeats `request` after a transient failure.
    pub(super) async fn send(&self, request: &BucketRequest) -> Result<Reply, ClientError> {
        let outcome = self.retries.run(|| self.send_once(request)).await;
        outcome.map_err(|error| self.with_endpoint_mistake(error))
    }

    /// Adds the likely cause to `error`, because the server's own text for it is misleading.
    fn with_endpoint_mistake(&self, mut error: ClientError) -> ClientError {
        if let Some(mistake) = self.bucket.endpoint_mistake()
            && let ClientError::Status { message, .. } | ClientError::Connection(message) | ClientError::Other(message) =
                &mut error
        {
            *message = format!("{}. {mistake}", message.trim_end_matches('.'));
        }
        error
    }

    pub(super) async fn send_once(&self, request: &BucketRequest) -> Result<Reply, ClientError> {
        let BucketRequest { ref method, ref url, ref headers, ref body, max_bytes, timeout } = *request;
        let invalid = || ClientError::Other("the request's URL is invalid or too long".to_owned());
        let url = Url::parse(url).map_err(|_| invalid())?;
        let mut signed = HttpRequest::new(body.clone().into());
        *signed.uri_mut() = url.as_str().parse().map_err(|_| invalid())?;
        (*signed.method_mut(), *signed.headers_mut()) = (method.clone(), headers.clone());
        if matches!(*method, Method::POST | Method::PUT) {
            // S3 needs a length even for an empty body.
            signed.headers_mut().insert(CONTENT_LENGTH, body.len().into());
        }
        if let Some(credential) = self.bucket.credential() {
            AwsAuthorizer::new(&credential, "s3", &self.bucket.region).try_authorize(&mut signed, None)?;
        }
        let request = self.http.request(method.clone(), url).headers(signed.into_parts().0.headers).body(body.clone());
        let mut response = request.timeout(timeout).send().await?;
        let (status, headers) = (response.status(), std::mem::take(response.headers_mut()));
        let (mut body, max_bytes) = (Vec::new(), if status.is_success() { max_bytes } else { MAX_STATUS_BODY });
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() <= max_bytes {
                body.extend_from_slice(&chunk);
            } else if status.is_success() {
                return Err(ClientError::TooLarge(max_bytes));
            } else {
                break;
            }
        }
        let reply = Reply { headers, body };
        if status.is_success() { Ok(reply) } else { Err(status_error(status, &reply)) }
    }
}

/// Keeps `object_store` from building an HTTP client of its own.
#[derive(Debug)]
struct Existing(reqwest::Client);

impl HttpConnector for Existing {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

/// Other members of the error document are dropped, because they can repeat the request's headers.
pub(super) fn status_error(status: StatusCode, reply: &Reply) -> ClientError {
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Document {
        code: Option<String>,
        message: Option<String>,
    }
    let document: Document =
        quick_xml::de::from_str(String::from_utf8_lossy(&reply.body).trim_start()).unwrap_or_default();
    let cut = |text: &str| text.chars().take(MAX_MESSAGE).collect::<String>();
    let mut message = cut(document.message.as_deref().unwrap_or("the server gave no reason"));
    if let Some(region) = reply.header("x-amz-bucket-region").filter(|_| status.is_redirection()) {
        message = format!("{message} The bucket's region is {}.", cut(region));
    }
    let code = cut(document.code.as_deref().or(status.canonical_reason()).unwrap_or("Error"));
    ClientError::Status { status: status.as_u16(), code, message }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_presigned_url_has_the_exact_key() {
        let parameters =
            json!({"endpoint": "http://127.0.0.1:1", "bucket": "b", "accessKeyId": "a", "secretAccessKey": "s"});
        let client =
            Client::new(Bucket::parse(parameters.as_object().unwrap()).unwrap(), RetrySchedule::ACTION).await.unwrap();
        let sign = async |key: &str| client.presign(Method::GET, key, Duration::from_secs(1)).await;
        for key in ["a", "/a", "a//b", "a/", "a//", "/", "a b/+%41é?"] {
            let url = sign(key).await.unwrap();
            assert_eq!(url.as_str().split_once('?').unwrap().0, client.bucket.object_url(key).unwrap());
        }
        assert!(sign("a\n").await.is_err() && sign("a/../b").await.is_err());
    }

    #[test]
    fn an_error_has_only_the_servers_code_and_message() {
        let error = |status, body: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("x-amz-bucket-region", HeaderValue::from_static("eu-west-1"));
            status_error(status, &Reply { headers, body: body.into() }).to_string()
        };
        let document = "<Error><Code>C</Code><Message>M.</Message><CanonicalRequest>token</CanonicalRequest></Error>";
        assert_eq!(error(StatusCode::FORBIDDEN, document), "403 C: M.");
        assert_eq!(error(StatusCode::MOVED_PERMANENTLY, document), "301 C: M. The bucket's region is eu-west-1.");
        assert_eq!(error(StatusCode::BAD_GATEWAY, "<html>"), "502 Bad Gateway: the server gave no reason");
    }
}
