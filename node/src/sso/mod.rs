//! Single sign-on: exchanges the word of an OpenID Connect provider for an expiring key with a role.
//!
//! A node keeps nothing between the steps of a flow, so each step can go to any node. No request after the sign-in
//! depends on the provider.
//!
//! - `provider`: the code flow, the device flow and CI's tokens.
//! - `apps`: the state, the code and the cookie of a browser's sign-in to an app.
//! - `http`: requests to a provider.
//! - `rules`: from claims to namespaces and roles.

pub(crate) mod apps;
mod http;
mod provider;
mod rules;

use std::net::IpAddr;

use protocol::EntityName;
use tokio::{runtime::Handle, sync::Mutex};
use whisp_entities::auth::AddressCounts;

pub(crate) use self::{
    provider::{Progress, Provider, random_text},
    rules::Grant,
};
use crate::config::sso::{CallbackUrl, SsoConfig};

/// Per address. Anybody can make the node send requests to a provider.
const REQUESTS_PER_MINUTE: u64 = 600;

pub(crate) struct Sso {
    pub providers: Vec<Provider>,
    pub callback_url: Option<CallbackUrl>,
    /// Held while a key is issued, so that each node has one write in flight against the limits on sign-ins.
    pub write_lock: Mutex<()>,
    requests: AddressCounts,
}

/// The texts are for the person who signs in.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SsoError {
    #[error("{0}")]
    BadRequest(String),
    /// The token or code is invalid.
    #[error("{0}")]
    Rejected(String),
    /// The person is known, but no rule applies.
    #[error("{0}")]
    Forbidden(String),
    #[error("There are too many requests to sign in. Try again in a minute.")]
    TooManyRequests,
    #[error("The identity provider '{provider}' is unavailable: {cause}.")]
    Unavailable { provider: String, cause: String },
}

impl Sso {
    pub fn new(config: &SsoConfig, runtime: &Handle) -> std::io::Result<Self> {
        let providers = config.providers.iter().map(|config| Provider::new(config.clone(), runtime.clone()));
        let providers = providers.collect::<Result<_, _>>().map_err(std::io::Error::other)?;
        let callback_url = config.callback_url.clone();
        Ok(Self { providers, callback_url, write_lock: Mutex::default(), requests: AddressCounts::default() })
    }

    pub fn provider(&self, name: &str) -> Result<&Provider, SsoError> {
        let found = self.providers.iter().find(|provider| provider.name() == name);
        found.ok_or_else(|| SsoError::BadRequest(format!("This node has no identity provider named '{name:.32}'.")))
    }

    /// The providers through which a browser can get a role in `namespace`.
    pub fn browser_providers(&self, namespace: &EntityName) -> impl Iterator<Item = &Provider> {
        self.providers.iter().filter(move |provider| provider.admits_browsers_to(namespace))
    }

    /// The callback for the apps of `namespace`, or why no browser can sign in to them.
    pub fn callback_for(&self, namespace: &EntityName) -> Result<&CallbackUrl, String> {
        let remedy = match &self.callback_url {
            Some(url) if self.browser_providers(namespace).next().is_some() => return Ok(url),
            Some(_) => "adds a rule for its namespace to an entry of `sso.providers` that has a `dashboard` client",
            None => "sets up single sign-on with `sso.callback_url`",
        };
        Err(format!("Browsers cannot sign in to this app until an operator {remedy}."))
    }

    /// The origin at which browsers sign in to the app of `namespace` at `host`, or why they cannot.
    pub fn app_origin(&self, namespace: &EntityName, host: &str) -> Result<String, String> {
        self.callback_for(namespace)?.app_origin(host).ok_or_else(|| {
            format!("Browsers cannot sign in at {host} until an operator sets `sso.callback_url` to an https URL.")
        })
    }

    /// Counts a request. Addresses that the table has no room for are bounded only by each provider's permits.
    pub fn admit(&self, source: IpAddr, now_ms: u64) -> Result<(), SsoError> {
        match self.requests.increment(source, now_ms) {
            Some(count) if count > REQUESTS_PER_MINUTE => Err(SsoError::TooManyRequests),
            _ => Ok(()),
        }
    }
}
