//! The flows with one identity provider.
//!
//! Sources: OpenID Connect Core 1.0 section 3.1, RFC 7636 (PKCE), RFC 8628 (device flow), RFC 9207 (`iss`).

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use protocol::EntityName;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use url::{Url, form_urlencoded};
use whisp_oidc::{Claims, TokenError, Verifier};
use whisp_public_api::bodies::sign_in::{AuthorizationCode, DeviceFlow, ProviderSummary};

use super::{
    Grant, SsoError,
    http::{Http, is_refusal},
    rules::{decisive_missing_claims, name_claim, without_unverified_email},
};
use crate::config::sso::{Client, Provider as Config};

/// Default lifetimes of a key.
const PERSON_LIFETIME: Duration = Duration::from_hours(12);
const JOB_LIFETIME: Duration = Duration::from_hours(1);

const TOKEN_ENDPOINT: &str = "token_endpoint";
const DEVICE_ENDPOINT: &str = "device_authorization_endpoint";
/// Begins a device code that has the form `PREFIX VERIFIER.CODE`. Clients pass it back unchanged, to any node.
const PKCE_PREFIX: &str = "whisp-pkce.";

pub(crate) struct Provider {
    config: Config,
    http: Arc<Http>,
    verifier: Verifier,
}

pub(crate) enum Progress {
    Granted(Grant),
    /// The person has not confirmed the device's code yet.
    Pending,
    /// The same, and the device must poll less often.
    SlowDown,
}

impl Provider {
    pub(super) fn new(config: Config, runtime: Handle) -> reqwest::Result<Self> {
        let http = Arc::new(Http::new(&config.roots)?);
        Ok(Self { verifier: Verifier::new(config.issuer.clone(), http.clone(), runtime), config, http })
    }

    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// What anybody may know.
    pub fn summary(&self) -> ProviderSummary {
        let Config { name, dashboard, cli, audience, .. } = &self.config;
        ProviderSummary {
            name: name.clone(),
            dashboard: dashboard.is_some(),
            cli: cli.is_some(),
            token: audience.is_some(),
        }
    }

    pub(super) fn admits_browsers_to(&self, namespace: &EntityName) -> bool {
        self.config.dashboard.is_some() && self.config.rules.iter().any(|rule| rule.namespace == *namespace)
    }

    /// The URL for the browser, and what the browser must keep until it is back. The provider checks `redirect_uri`.
    pub async fn begin_code_flow(&self, redirect_uri: &str) -> Result<Value, SsoError> {
        let (state, verifier) = (random_text(), random_text());
        let url = self.authorization_url(redirect_uri, &state, &verifier).await?;
        Ok(json!({ "url": url.as_str(), "state": state, "verifier": verifier }))
    }

    pub async fn authorization_url(&self, redirect_uri: &str, state: &str, verifier: &str) -> Result<Url, SsoError> {
        let client = self.enabled(&self.config.dashboard, "dashboard")?;
        let mut url = self.url(&self.discover().await?, "authorization_endpoint")?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &client.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &self.config.scope()),
            ("state", state),
            ("nonce", &nonce(verifier)),
            ("code_challenge", &digest(verifier)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    pub async fn redeem_code(&self, code: &AuthorizationCode) -> Result<Grant, SsoError> {
        let (client, metadata) = (self.enabled(&self.config.dashboard, "dashboard")?, self.discover().await?);
        let sends_issuer = metadata["authorization_response_iss_parameter_supported"] == true;
        if code.iss.as_ref().map_or(sends_issuer, |issuer| *issuer != self.config.issuer) {
            return Err(SsoError::Rejected(format!("The code is not from the identity provider '{}'.", self.name())));
        }
        let form = [
            ("grant_type", "authorization_code"),
            ("code", &code.code),
            ("code_verifier", &code.verifier),
            ("redirect_uri", &code.redirect_uri),
        ];
        let tokens = self.post(&metadata, TOKEN_ENDPOINT, client, &form).await?;
        let claims = self.id_token(&tokens, client).await?;
        if claims.get("nonce").and_then(Value::as_str) != Some(&nonce(&code.verifier)) {
            return Err(SsoError::Rejected("Invalid token: its nonce is not that of this sign-in.".to_owned()));
        }
        self.grant_to_person(claims, &metadata, &tokens, client).await
    }

    pub async fn begin_device_flow(&self) -> Result<DeviceFlow, SsoError> {
        let (client, metadata) = (self.enabled(&self.config.cli, "cli")?, self.discover().await?);
        let scope = self.config.scope();
        let mut device = self.post(&metadata, DEVICE_ENDPOINT, client, &[("scope", &scope)]).await?;
        let mut prefix = String::new();
        // PKCE is no standard part of this flow, so only a provider that demands a challenge (RFC 7636 section 4.4.1)
        // gets one.
        if device["error"] == "invalid_request" {
            let verifier = random_text();
            let challenge = digest(&verifier);
            let form = [("scope", scope.as_str()), ("code_challenge", &challenge), ("code_challenge_method", "S256")];
            device = self.post(&metadata, DEVICE_ENDPOINT, client, &form).await?;
            prefix = format!("{PKCE_PREFIX}{verifier}.");
        }
        self.check_accepted(&device)?;
        // The second spelling is Google's.
        let url = ["verification_uri_complete", "verification_url"].into_iter().find(|name| device[name].is_string());
        Ok(DeviceFlow {
            device_code: prefix + self.text(&device, "device_code")?,
            user_code: self.text(&device, "user_code")?.to_owned(),
            url: self.url(&device, url.unwrap_or("verification_uri"))?.into(),
            interval_seconds: device["interval"].as_u64().unwrap_or(5),
            expires_in_seconds: device["expires_in"].as_u64().unwrap_or(600),
        })
    }

    pub async fn poll_device(&self, device_code: &str) -> Result<Progress, SsoError> {
        let (client, metadata) = (self.enabled(&self.config.cli, "cli")?, self.discover().await?);
        let mut form = vec![("grant_type", "urn:ietf:params:oauth:grant-type:device_code")];
        match device_code.strip_prefix(PKCE_PREFIX).and_then(|rest| rest.split_once('.')) {
            Some((verifier, code)) => form.extend([("device_code", code), ("code_verifier", verifier)]),
            None => form.push(("device_code", device_code)),
        }
        let tokens = self.post(&metadata, TOKEN_ENDPOINT, client, &form).await?;
        match tokens["error"].as_str() {
            Some("authorization_pending") => Ok(Progress::Pending),
            Some("slow_down") => Ok(Progress::SlowDown),
            _ => {
                let claims = self.id_token(&tokens, client).await?;
                self.grant_to_person(claims, &metadata, &tokens, client).await.map(Progress::Granted)
            }
        }
    }

    pub async fn exchange_token(&self, token: &str) -> Result<Grant, SsoError> {
        let audience = self.enabled(&self.config.audience, "audience")?;
        let claims = self.verify(token, audience).await?;
        Grant::new(&self.config, &claims, JOB_LIFETIME, None)
    }

    /// Many providers leave groups and addresses out of the ID token, and serve them as UserInfo.
    async fn grant_to_person(
        &self,
        mut claims: Claims,
        metadata: &Value,
        tokens: &Value,
        client: &Client,
    ) -> Result<Grant, SsoError> {
        let affects_roles = !decisive_missing_claims(&self.config.rules, &claims).is_empty();
        let lacks_name = !claims.contains_key(name_claim(&self.config));
        let mut refusal = None;
        if (affects_roles || lacks_name) && metadata["userinfo_endpoint"].is_string() {
            match self.user_info(&claims, metadata, tokens, client).await {
                Ok(info) => claims = info.into_iter().chain(claims).collect(),
                Err(error) if !affects_roles => {
                    tracing::warn!(%error, "failed to load a person's name; using their id")
                }
                // Unlike an outage, this would lock the person out for good. Fewer claims never raise a role.
                Err(SsoError::Rejected(cause)) => refusal = Some(cause),
                Err(error) => return Err(error),
            }
        }
        Grant::new(&self.config, &claims, PERSON_LIFETIME, refusal)
    }

    async fn user_info(
        &self,
        claims: &Claims,
        metadata: &Value,
        tokens: &Value,
        client: &Client,
    ) -> Result<Claims, SsoError> {
        let failed = |cause: String| self.unavailable(format!("its userinfo_endpoint failed: {cause}"));
        let request = self.http.client.get(self.url(metadata, "userinfo_endpoint")?);
        let request = request.bearer_auth(self.text(tokens, "access_token")?);
        let (status, body) = self.http.send(request).await.map_err(failed)?;
        if is_refusal(status) {
            return Err(SsoError::Rejected(format!("The provider's UserInfo endpoint answered {status}.")));
        }
        if !status.is_success() {
            return Err(failed(format!("the server answered {status}")));
        }
        let info = self.parse_user_info(String::from_utf8_lossy(&body).trim(), client).await?;
        if info.get("sub") != claims.get("sub") {
            return Err(self.unavailable("its UserInfo is about another person".to_owned()));
        }
        Ok(without_unverified_email(info))
    }

    async fn parse_user_info(&self, body: &str, client: &Client) -> Result<Claims, SsoError> {
        if let Ok(info) = serde_json::from_str(body) {
            return Ok(info);
        }
        self.verifier.verify_user_info(body, &client.client_id).await.map_err(|error| match error {
            TokenError::KeysUnavailable(cause) => self.unavailable(cause),
            TokenError::Invalid(cause) => {
                SsoError::Rejected(format!("The provider's UserInfo is not a JSON object, and {cause}."))
            }
        })
    }

    async fn id_token(&self, tokens: &Value, client: &Client) -> Result<Claims, SsoError> {
        self.check_accepted(tokens)?;
        self.verify(self.text(tokens, "id_token")?, &client.client_id).await
    }

    async fn verify(&self, token: &str, audience: &str) -> Result<Claims, SsoError> {
        match self.verifier.verify(token, audience).await {
            Ok(claims) => Ok(without_unverified_email(claims)),
            Err(TokenError::KeysUnavailable(cause)) => Err(self.unavailable(cause)),
            Err(error @ TokenError::Invalid(_)) => Err(SsoError::Rejected(error.to_string())),
        }
    }

    /// Not cached, so that a person learns of an outage here and not from a page that fails to load.
    async fn discover(&self) -> Result<Value, SsoError> {
        whisp_oidc::discover(&*self.http, &self.config.issuer).await.map_err(|cause| self.unavailable(cause))
    }

    /// Posts `form` as `client` (RFC 6749 section 2.3.1).
    async fn post(
        &self,
        metadata: &Value,
        endpoint: &str,
        client: &Client,
        form: &[(&str, &str)],
    ) -> Result<Value, SsoError> {
        let (mut request, mut form) = (self.http.client.post(self.url(metadata, endpoint)?), form.to_vec());
        let methods = metadata["token_endpoint_auth_methods_supported"].as_array();
        let supports_basic = methods.is_none_or(|methods| methods.iter().any(|name| name == "client_secret_basic"));
        let id = ("client_id", client.client_id.as_str());
        match &client.client_secret {
            Some(secret) if supports_basic => {
                let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                request = request.basic_auth(encoded(&client.client_id), Some(encoded(secret)));
                // Some providers do not authenticate clients at this endpoint.
                form.extend((endpoint == DEVICE_ENDPOINT).then_some(id));
            }
            Some(secret) => form.extend([id, ("client_secret", secret)]),
            None => form.push(id),
        }
        let response = self.http.json(request.form(&form)).await;
        response.map_err(|cause| self.unavailable(format!("its {endpoint} failed: {cause}")))
    }

    fn check_accepted(&self, response: &Value) -> Result<(), SsoError> {
        let Some(error) = response["error"].as_str() else { return Ok(()) };
        let detail = response["error_description"].as_str().map_or_else(String::new, |text| format!(" ({text:.400})"));
        if matches!(error, "server_error" | "temporarily_unavailable") {
            return Err(self.unavailable(format!("{error}{detail}")));
        }
        Err(SsoError::Rejected(format!("The identity provider '{}' refused: {error:.100}{detail}.", self.name())))
    }

    fn enabled<'a, T>(&self, setting: &'a Option<T>, key: &str) -> Result<&'a T, SsoError> {
        setting.as_ref().ok_or_else(|| {
            SsoError::BadRequest(format!("To sign in this way, an operator must set `{key}` for '{}'.", self.name()))
        })
    }

    fn text<'a>(&self, document: &'a Value, name: &str) -> Result<&'a str, SsoError> {
        document[name].as_str().ok_or_else(|| self.unavailable(format!("it sent no {name}")))
    }

    fn url(&self, document: &Value, name: &str) -> Result<Url, SsoError> {
        whisp_oidc::check_url(self.text(document, name)?)
            .map_err(|cause| self.unavailable(format!("its {name} {cause}")))
    }

    fn unavailable(&self, cause: String) -> SsoError {
        SsoError::Unavailable { provider: self.config.name.clone(), cause }
    }
}

/// Binds the ID token to the browser that holds `verifier`, even if the provider ignores PKCE.
fn nonce(verifier: &str) -> String {
    digest(&format!("nonce {verifier}"))
}

pub(crate) fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}
