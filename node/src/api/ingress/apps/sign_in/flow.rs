//! The steps of signing in to an app, and signing out.
//!
//! 1. [`Visit::begin`], on the app's host, gives the browser a secret and sends it to the provider.
//! 2. [`callback`], on the host that the provider knows, seals the provider's answer for the app's host.
//! 3. [`Visit::finish`], on the app's host, checks the secret, redeems the answer, stores a key and sets the cookie.
//!
//! The browser carries all state, so any node serves any step, and nothing is stored for an unknown person.

use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, http::Method};
use protocol::{EntityName, ErrorCode, TransactionId};
use url::form_urlencoded;
use whisp_cluster::audit::{Actor, acting};
use whisp_entities::auth::{KeyError, Person, RoleKeys};
use whisp_public_api::bodies::sign_in::AuthorizationCode;

use super::{FINISH_PATH, SESSION_COOKIE, SIGN_OUT_PATH, pages, requests::return_target, session};
use crate::{
    api::{
        ApiState,
        ingress::{
            apps::{Incoming, cookies},
            error_page, gateway,
        },
        request::error::ApiError,
        transport::proxies::client_address,
    },
    config::sso::CallbackUrl,
    sso::{
        Grant, Sso, SsoError,
        apps::{ATTEMPT_LIFETIME_MS, Attempt, HostCode, Sealed, sign_cookie},
        random_text,
    },
};

/// Begins the name of a cookie with a browser's secret. The rest is random, so that tabs which begin at the same time do
/// not overwrite each other's.
const BROWSER_COOKIE_PREFIX: &str = "__Host-whisp-browser-";

/// A request to a team app at which browsers can sign in.
pub(super) struct Visit<'a> {
    incoming: &'a Incoming<'a>,
    sso: &'a Sso,
    callback_url: &'a CallbackUrl,
    namespace: &'a EntityName,
    host: String,
    origin: String,
    now_ms: u64,
}

impl<'a> Visit<'a> {
    pub fn new(incoming: &'a Incoming<'a>, now_ms: u64) -> Result<Self, ApiError> {
        let (sso, namespace) = (&incoming.state.services.sso, &incoming.action.path.namespace);
        let host = gateway::domain(incoming.request).ok_or_else(ApiError::no_route)?.into_owned();
        let not_set_up = |text: String| ApiError::new(ErrorCode::Unauthenticated, text);
        let callback_url = sso.callback_for(namespace).map_err(not_set_up)?;
        let origin = sso.app_origin(namespace, &host).map_err(not_set_up)?;
        Ok(Self { incoming, sso, callback_url, namespace, host, origin, now_ms })
    }

    /// Also takes the browser from HTTP to HTTPS, where it accepts the cookies.
    pub fn redirect_to_sign_in(&self) -> HttpResponse {
        let path = pages::sign_in_path(&return_target(self.incoming.target), &[]);
        pages::redirect(&self.url(&path)).finish()
    }

    pub async fn begin(&self) -> Result<HttpResponse, ApiError> {
        let request = self.incoming.request;
        let [wanted, fragment, provider_name] = ["return", "fragment", "provider"].map(|name| parameter(request, name));
        let target = return_target(&(wanted.unwrap_or_default() + fragment.as_deref().unwrap_or_default()));
        let switches_account = parameter(request, "prompt").is_some_and(|prompt| prompt == "login");
        if self.is_signed_in() {
            return Ok(pages::redirect(&self.url(&target)).finish());
        }
        let prompt = switches_account.then_some(("prompt", "login"));
        let is_browser = request.headers().contains_key("sec-fetch-dest");
        if is_browser && fragment.is_none() && !target.contains('#') {
            let provider = provider_name.as_deref().map(|name| ("provider", name));
            return Ok(pages::fragment_reader(&target, &[provider.as_slice(), prompt.as_slice()].concat()));
        }
        let providers: Vec<_> = self.sso.browser_providers(self.namespace).collect();
        let chosen = match provider_name {
            Some(name) => providers.iter().find(|provider| provider.name() == name),
            None => providers.first().filter(|_| providers.len() == 1),
        };
        let Some(provider) = chosen else { return Ok(pages::choice(&providers, &target, prompt.as_slice())) };
        self.sso.admit(client_address(request), self.now_ms)?;

        // Abandoned attempts share one cookie, so they cannot fill the browser's headers.
        let (cookie_name, browser) = match self.browser_cookies().next() {
            Some((name, secret)) => (name.to_owned(), secret.to_owned()),
            None => (format!("{BROWSER_COOKIE_PREFIX}{:08x}", rand::random::<u32>()), random_text()),
        };
        let cookie = pages::set_cookie(&cookie_name, &browser, Duration::from_millis(ATTEMPT_LIFETIME_MS));
        let attempt = Attempt {
            id: rand::random(),
            provider: provider.name().to_owned(),
            verifier: random_text(),
            browser,
            host: self.host.clone(),
            namespace: self.namespace.clone(),
            target,
            began_ms: self.now_ms,
        };
        let state = attempt.seal(self.incoming.state.keys.data_key());
        let mut url = provider.authorization_url(self.callback_url.as_str(), &state, &attempt.verifier).await?;
        url.query_pairs_mut().extend_pairs(prompt);
        Ok(pages::redirect(url.as_str()).insert_header(cookie).finish())
    }

    pub async fn finish(&self) -> Result<HttpResponse, ApiError> {
        let code: HostCode = sealed_parameter(self.incoming.request, "code", self.incoming.state)?;
        let target = if code.attempt.host == self.host { code.attempt.target.as_str() } else { "/" };
        let mut onward = pages::redirect(&self.url(target));
        // Another tab was faster, or the person has gone back in the history.
        if self.is_signed_in() {
            return Ok(onward.finish());
        }
        let signed_in = async {
            let grant = self.redeem(&code).await?;
            let uuid = self.issue_key(&grant, code.attempt.id).await?;
            let value = sign_cookie(self.incoming.state.keys.data_key(), &self.host, &uuid);
            Ok::<_, ApiError>(pages::set_cookie(SESSION_COOKIE, &value, grant.lifetime))
        };
        Ok(match signed_in.await {
            Ok(cookie) => onward.insert_header(cookie).finish(),
            Err(error) => pages::failure(error, target, self.incoming.transaction),
        })
    }

    async fn redeem(&self, code: &HostCode) -> Result<Grant, ApiError> {
        self.sso.admit(client_address(self.incoming.request), self.now_ms)?;
        let secrets = self.browser_cookies().map(|(_, secret)| secret);
        let authorization = AuthorizationCode {
            code: code.provider_code(&self.host, self.namespace, secrets, self.now_ms)?,
            verifier: code.attempt.verifier.clone(),
            redirect_uri: self.callback_url.as_str().to_owned(),
            iss: code.iss.clone(),
        };
        match self.sso.provider(&code.attempt.provider)?.redeem_code(&authorization).await {
            // The cause lists the person's claims, and the app's scripts could read them from the page.
            Err(SsoError::Forbidden(cause)) => {
                tracing::info!(cause, host = self.host, "sign-in refused");
                let text = format!("Your account has no role in '{}'. Ask the app's team for access.", self.namespace);
                Err(ApiError::new(ErrorCode::Forbidden, text))
            }
            outcome => Ok(outcome?),
        }
    }

    /// Returns the key's uuid.
    async fn issue_key(&self, grant: &Grant, attempt_id: u64) -> Result<String, ApiError> {
        let (person, namespace, host) = (&grant.person, self.namespace, self.host.as_str());
        let role = grant.role_in(namespace)?;
        let actor = self.actor(person, format!("sign in to {host} as {role}"));
        let (keys, name) = (self.role_keys(), format!("{host:.32}-{attempt_id:016x}"));
        let _guard = self.sso.write_lock.lock().await;
        let issued = keys.sign_in_to_app(&name, person.clone(), namespace, role, grant.lifetime);
        let key = acting(Some(actor), issued).await.map_err(|error| match error {
            KeyError::Exists(_) => ApiError::bad_request("This sign-in has been used already."),
            error => error.into(),
        })?;
        tracing::info!(%namespace, %role, ?person, host, key = key.name, "signed in");
        if let Some(cause) = &grant.warning {
            tracing::warn!(?person, cause, "signed in with incomplete claims");
        }
        Ok(key.uuid)
    }

    /// A link alone signs nobody out, because browsers prefetch links and other sites can embed them.
    pub fn offer_sign_out(&self) -> HttpResponse {
        let session = session(self.incoming, self.now_ms);
        let person = session.as_ref().and_then(|(_, holder)| holder.person());
        person.map_or_else(pages::signed_out, |person| pages::sign_out_form(&person.name))
    }

    pub async fn sign_out(&self) -> Result<HttpResponse, ApiError> {
        if let Some((uuid, holder)) = session(self.incoming, self.now_ms) {
            let actor = holder.person().map(|person| self.actor(person, format!("sign out of {}", self.host)));
            acting(actor, self.role_keys().sign_out(uuid)).await?;
        }
        let removal = pages::set_cookie(SESSION_COOKIE, "", Duration::ZERO);
        Ok(pages::redirect(SIGN_OUT_PATH).insert_header(removal).finish())
    }

    fn is_signed_in(&self) -> bool {
        session(self.incoming, self.now_ms).is_some()
    }

    fn browser_cookies(&self) -> impl Iterator<Item = (&str, &str)> {
        cookies::all(self.incoming.request.headers()).filter(|(name, _)| name.starts_with(BROWSER_COOKIE_PREFIX))
    }

    fn url(&self, target: &str) -> String {
        format!("{}{target}", self.origin)
    }

    fn role_keys(&self) -> RoleKeys {
        RoleKeys::new(self.incoming.state.groups.clone(), self.incoming.state.keys.clone())
    }

    fn actor(&self, person: &Person, request: String) -> Actor {
        let from = client_address(self.incoming.request).to_string();
        Actor { namespace: Some(self.namespace.clone()), who: person.audit_name(), key: None, from, request }
    }
}

/// Serves the host of `sso.callback_url`: 303 to the app · 400 unknown `state` · 404 any other path.
pub(in crate::api) fn callback(
    request: &HttpRequest,
    url: &CallbackUrl,
    state: &ApiState,
    transaction: &TransactionId,
    now_ms: u64,
) -> HttpResponse {
    match finish_url(request, url, state, now_ms) {
        Ok(location) => pages::redirect(&location).finish(),
        Err(error) => error_page::negotiate(request.headers(), error.respond(transaction), transaction),
    }
}

fn finish_url(request: &HttpRequest, url: &CallbackUrl, state: &ApiState, now_ms: u64) -> Result<String, ApiError> {
    if request.method() != Method::GET || request.uri().path() != url.path() {
        return Err(ApiError::new(ErrorCode::NotFound, "This host serves only the callback in `sso.callback_url`."));
    }
    let attempt: Attempt = sealed_parameter(request, "state", state)?;
    let origin = url.app_origin(&attempt.host).ok_or_else(ApiError::no_route)?;
    let answer = parameter(request, "code").ok_or_else(|| {
        let cause = parameter(request, "error_description").or_else(|| parameter(request, "error"));
        format!("{:.400}", cause.as_deref().unwrap_or("it sent no code"))
    });
    let code = HostCode { attempt, answer, iss: parameter(request, "iss"), issued_ms: now_ms };
    Ok(format!("{origin}{FINISH_PATH}?code={}", code.seal(state.keys.data_key())))
}

fn sealed_parameter<T: Sealed>(request: &HttpRequest, name: &str, state: &ApiState) -> Result<T, ApiError> {
    let value = parameter(request, name).and_then(|text| T::unseal(&text, state.keys.data_key()));
    value.ok_or_else(|| ApiError::bad_request("This address is not part of a sign-in. Open the app to sign in."))
}

fn parameter(request: &HttpRequest, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(request.query_string().as_bytes());
    pairs.find(|(other, _)| other == name).map(|(_, value)| value.into_owned())
}
