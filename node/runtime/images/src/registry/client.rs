//! Single authenticated requests to one repository, as in the OCI distribution specification.

use std::time::Duration;

use http_auth::ChallengeParser;
use reqwest::{
    Certificate, Method, RequestBuilder, Response, StatusCode,
    header::{ACCEPT, RANGE, WWW_AUTHENTICATE},
    redirect::Policy,
};
use serde::Deserialize;
use whisp_base::clock;
use whisp_egress::{describe, http_client, retry_after};

use super::{
    Auth, MAX_DOCUMENT_BYTES,
    retry::{Failure, Kind},
    wire::Target,
};

const READ_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_REDIRECTS: usize = 10;

const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";
const DENIED: &str = "the registry denied access; the image does not exist or needs other credentials";

pub(super) struct Client {
    http: reqwest::Client,
    /// Ends with `/v2/`.
    base_url: String,
    repository: String,
    credentials: Auth,
    /// What requests carry; `None` until a login has succeeded.
    session: Option<Auth>,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

#[derive(Deserialize)]
struct RegistryErrors {
    errors: Vec<RegistryError>,
}

#[derive(Deserialize)]
struct RegistryError {
    code: String,
    message: Option<String>,
}

impl Client {
    pub fn new(Target { registry, repository, access }: Target) -> Result<Self, Failure> {
        let authorities = access.authorities.iter().map(|pem| Certificate::from_pem(pem.as_bytes()));
        let http = http_client().tls_certs_merge(authorities.collect::<Result<Vec<_>, _>>()?);
        let http = http.read_timeout(READ_TIMEOUT).redirect(Policy::limited(MAX_REDIRECTS)).build()?;
        let scheme = if access.plain_http { "http" } else { "https" };
        let host = if registry == "docker.io" { "index.docker.io" } else { &registry };
        Ok(Self {
            http,
            base_url: format!("{scheme}://{host}/v2/"),
            repository,
            credentials: access.auth,
            session: None,
        })
    }

    /// `version` is a tag or a digest.
    pub async fn manifest(&mut self, method: Method, version: &str) -> Result<Response, Failure> {
        let url = format!("{}{}/manifests/{version}", self.base_url, self.repository);
        successful(self.send(|http| http.request(method.clone(), &url).header(ACCEPT, MANIFEST_TYPES)).await?).await
    }

    /// Asks for a blob from `offset` on, which the registry may ignore. `None` if the blob ends there.
    pub async fn blob(&mut self, digest: &str, offset: u64) -> Result<Option<Response>, Failure> {
        let url = format!("{}{}/blobs/{digest}", self.base_url, self.repository);
        let request = |http: &reqwest::Client| match offset {
            0 => http.get(&url),
            _ => http.get(&url).header(RANGE, format!("bytes={offset}-")),
        };
        match self.send(request).await? {
            response if offset > 0 && response.status() == StatusCode::RANGE_NOT_SATISFIABLE => Ok(None),
            response => successful(response).await.map(Some),
        }
    }

    async fn send(&mut self, request: impl Fn(&reqwest::Client) -> RequestBuilder) -> Result<Response, Failure> {
        if let Some(session) = &self.session {
            let response = authorize(request(&self.http), session).send().await?;
            // Tokens expire, at Docker Hub after five minutes.
            if response.status() != StatusCode::UNAUTHORIZED {
                return Ok(response);
            }
        }
        let session = self.log_in().await?;
        Ok(authorize(request(&self.http), self.session.insert(session)).send().await?)
    }

    /// Takes the challenge from the base URL, never from a blob's redirect target, which must not get the credentials.
    async fn log_in(&self) -> Result<Auth, Failure> {
        if matches!(self.credentials, Auth::Bearer(_)) {
            return Ok(self.credentials.clone());
        }
        let response = self.http.get(&self.base_url).send().await?;
        if is_transient(response.status()) {
            return Err(refusal(response).await);
        }
        let Some(challenges) = response.headers().get(WWW_AUTHENTICATE) else { return Ok(Auth::Anonymous) };
        let Some((realm, service)) = challenges.to_str().ok().and_then(token_server) else {
            return Ok(self.credentials.clone());
        };
        let query = [("scope", Some(format!("repository:{}:pull", self.repository))), ("service", service)];
        let response = authorize(self.http.get(realm).query(&query), &self.credentials).send().await?;
        match response.status() {
            StatusCode::OK => {}
            status if is_transient(status) => return Err(refusal(response).await),
            _ => return Err(Failure::permanent(DENIED)),
        }
        let granted = serde_json::from_slice::<TokenResponse>(&read_document(response).await?).ok();
        let token = granted.and_then(|granted| granted.token.or(granted.access_token));
        token.map(Auth::Bearer).ok_or_else(|| Failure::permanent("the registry's token is invalid"))
    }
}

/// The realm and service of the Bearer challenge in a `WWW-Authenticate` header.
fn token_server(challenges: &str) -> Option<(String, Option<String>)> {
    let bearer = ChallengeParser::new(challenges).flatten().find(|it| it.scheme.eq_ignore_ascii_case("bearer"))?;
    let parameter = |name: &str| {
        bearer.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.to_unescaped())
    };
    Some((parameter("realm")?, parameter("service")))
}

/// reqwest removes the header on a redirect to another host.
fn authorize(request: RequestBuilder, auth: &Auth) -> RequestBuilder {
    match auth {
        Auth::Anonymous => request,
        Auth::Basic { user, password } => request.basic_auth(user, Some(password)),
        Auth::Bearer(token) => request.bearer_auth(token),
    }
}

pub(super) async fn read_document(mut response: Response) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_DOCUMENT_BYTES {
            return Err(Failure::permanent(format!("a manifest or token exceeds {MAX_DOCUMENT_BYTES} bytes")));
        }
    }
    Ok(bytes)
}

fn is_transient(status: StatusCode) -> bool {
    status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error()
}

async fn successful(response: Response) -> Result<Response, Failure> {
    match response.status() {
        StatusCode::OK | StatusCode::PARTIAL_CONTENT => Ok(response),
        StatusCode::UNAUTHORIZED => Err(Failure::permanent(DENIED)),
        _ => Err(refusal(response).await),
    }
}

/// Quotes only a registry's error document, so that a pull cannot be used to read other servers' responses.
async fn refusal(response: Response) -> Failure {
    let status = response.status();
    let kind = match is_transient(status) {
        true => Kind::Transient(retry_after(response.headers(), clock::now())),
        false => Kind::Permanent,
    };
    let cause = match serde_json::from_slice::<RegistryErrors>(&read_document(response).await.unwrap_or_default()) {
        Ok(RegistryErrors { errors }) if !errors.is_empty() => {
            let messages: Vec<_> = errors.into_iter().map(|error| error.message.unwrap_or(error.code)).collect();
            format!("the registry answered: {}", messages.join("; "))
        }
        _ => format!("the registry answered with status {}", status.as_u16()),
    };
    Failure { cause, kind }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        let kind = if error.is_connect() {
            Kind::Unreachable
        } else if error.is_builder() || error.is_redirect() {
            Kind::Permanent
        } else {
            Kind::Transient(None)
        };
        Self { cause: format!("the request to the registry failed: {}", describe(&error.without_url())), kind }
    }
}
