//! `[sso]`: single sign-on.

mod callback;
mod public_issuers;

use std::{fmt, path::PathBuf, time::Duration};

use protocol::EntityName;
use serde::Deserialize;
use serde_json::Value;
use whisp_entities::auth::Role;
use whisp_oidc::{Claims, check_url};

pub(crate) use self::callback::CallbackUrl;
use super::{ConfigError, HumanDuration, file::read_text};

const MAX_PROVIDERS: usize = 16;
const MAX_RULES: usize = 1000;
const MAX_NAME: usize = 32;
const MAX_LIFETIME: Duration = Duration::from_hours(7 * 24);

#[derive(Debug, Clone, Default)]
pub(crate) struct SsoConfig {
    pub providers: Vec<Provider>,
    /// Enables signing in to apps.
    pub callback_url: Option<CallbackUrl>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    providers: Vec<Provider>,
    callback_url: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Provider {
    pub name: String,
    pub issuer: String,
    /// Enables the code flow, for the dashboard and for apps.
    pub dashboard: Option<Client>,
    /// Enables the device flow.
    pub cli: Option<Client>,
    /// Enables signing in with a token that is meant for this audience.
    pub audience: Option<String>,
    scopes: Option<Vec<String>>,
    pub name_claim: Option<String>,
    pub lifetime: Option<HumanDuration>,
    ca_file: Option<PathBuf>,
    /// The contents of `ca_file`.
    #[serde(skip)]
    pub roots: Vec<reqwest::Certificate>,
    pub rules: Vec<Rule>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Client {
    pub client_id: String,
    pub client_secret: Option<String>,
    client_secret_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rule {
    pub claims: Claims,
    pub namespace: EntityName,
    pub role: Role,
}

impl Raw {
    /// `public_url` is `http.public_url`.
    pub fn checked(self, public_url: Option<&str>) -> Result<SsoConfig, ConfigError> {
        let invalid = |reason: &str| ConfigError::invalid("sso.callback_url", reason);
        let callback_url = self.callback_url.as_deref().map(|text| CallbackUrl::parse(text, public_url));
        let callback_url = callback_url.transpose().map_err(invalid)?;
        if callback_url.is_some() && self.providers.iter().all(|provider| provider.dashboard.is_none()) {
            return Err(invalid("requires a provider with a `dashboard` client"));
        }
        Ok(SsoConfig { providers: self.checked_providers()?, callback_url })
    }

    fn checked_providers(self) -> Result<Vec<Provider>, ConfigError> {
        let invalid = |reason: String| ConfigError::invalid("sso.providers", reason);
        if self.providers.len() > MAX_PROVIDERS {
            return Err(invalid(format!("must have at most {MAX_PROVIDERS} entries")));
        }
        let mut checked: Vec<Provider> = Vec::new();
        for provider in self.providers {
            let name = provider.name.clone();
            if checked.iter().any(|other| other.name == name) {
                return Err(invalid(format!("two providers are named {name:?}")));
            }
            checked.push(provider.checked().map_err(|reason| invalid(format!("{name:?}: {reason}")))?);
        }
        Ok(checked)
    }
}

impl Provider {
    /// The parameter `scope`.
    pub fn scope(&self) -> String {
        self.scopes.as_ref().map_or_else(|| "openid email profile".to_owned(), |scopes| scopes.join(" "))
    }

    fn checked(mut self) -> Result<Self, String> {
        let is_plain = self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if !is_plain || !(1..=MAX_NAME).contains(&self.name.len()) {
            return Err(format!("name must be 1 to {MAX_NAME} letters, digits, '-' or '_'"));
        }
        check_url(&self.issuer).map_err(|cause| format!("issuer {cause}"))?;
        let is_interactive = self.dashboard.is_some() || self.cli.is_some();
        if !is_interactive && self.audience.is_none() {
            return Err("set dashboard, cli or audience; each enables one way to sign in".to_owned());
        } else if !is_interactive && self.scopes.is_some() {
            return Err("scopes apply only to dashboard and cli".to_owned());
        } else if self.audience.as_deref() == Some("") {
            return Err("audience is empty".to_owned());
        } else if !self.scope().split(' ').any(|scope| scope == "openid") {
            return Err("scopes must include \"openid\"".to_owned());
        } else if self.lifetime.is_some_and(|lifetime| lifetime.0.is_zero() || lifetime.0 > MAX_LIFETIME) {
            return Err("lifetime must be positive and at most 7d".to_owned());
        } else if !(1..=MAX_RULES).contains(&self.rules.len()) {
            return Err(format!("rules must have 1 to {MAX_RULES} entries"));
        }
        // An issuer such as GitHub's or Google's signs tokens for anybody.
        let is_open = |rule: &&Rule| rule.claims.is_empty() || rule.claims.values().any(is_empty);
        if let Some(Rule { namespace, .. }) = self.rules.iter().find(is_open) {
            return Err(format!(
                "a rule for {namespace} has empty claims; to admit everybody, write {{ sub = \"*\" }}"
            ));
        }
        self.rules.iter().try_for_each(|rule| public_issuers::check(&self.issuer, rule))?;
        self.dashboard.iter_mut().chain(&mut self.cli).try_for_each(Client::load_secret)?;
        if let Some(path) = &self.ca_file {
            self.roots = reqwest::Certificate::from_pem_bundle(read_text(path)?.as_bytes()).unwrap_or_default();
            if self.roots.is_empty() {
                return Err(format!("{} holds no PEM certificate", path.display()));
            }
        }
        Ok(self)
    }
}

impl Client {
    fn load_secret(&mut self) -> Result<(), String> {
        if let Some(path) = &self.client_secret_file {
            if self.client_secret.is_some() {
                return Err("set either client_secret or client_secret_file".to_owned());
            }
            self.client_secret = Some(read_text(path)?.trim().to_owned());
        }
        if self.client_id.is_empty() || self.client_secret.as_deref() == Some("") {
            return Err("a client's id or secret is empty".to_owned());
        }
        Ok(())
    }
}

/// Leaves the secret out.
impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("client_id", &self.client_id).finish_non_exhaustive()
    }
}

fn is_empty(pattern: &Value) -> bool {
    match pattern {
        Value::Object(members) => members.is_empty() || members.values().any(is_empty),
        Value::Array(alternatives) => alternatives.is_empty() || alternatives.iter().any(is_empty),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::parse;

    const VALID: &str = "[[sso.providers]]\nname = 'company'\nissuer = 'https://id.test'\naudience = 'whisp'\n\
        rules = [{ claims = { groups = 'dev' }, namespace = 'shop', role = 'Viewer' }]\n";

    #[test]
    fn mistakes_are_refused_with_their_cause() {
        parse(VALID).unwrap();
        for (text, cause) in [
            (format!("sso.callback_url = 'http://in.localhost'\n{VALID}"), "`dashboard` client"),
            (VALID.repeat(2), "two providers"),
            (VALID.replace("company", "a:b"), "name must be"),
            (VALID.replace("https", "http"), "issuer must be an https URL"),
            (VALID.replace("audience = 'whisp'", ""), "set dashboard, cli or audience"),
            (VALID.replace("groups = 'dev'", ""), "empty claims"),
            (VALID.replace("'dev'", "{}"), "empty claims"),
            (VALID.replace("Viewer", "admin"), "unknown variant"),
            (VALID.replace("shop", "a/b"), "name"),
            (format!("{VALID}lifetime = '8d'"), "at most 7d"),
            (format!("{VALID}scopes = ['openid']"), "apply only"),
            (format!("{VALID}cli.client_id = 'c'\nscopes = ['email']"), "must include"),
            (format!("{VALID}ca_file = '/dev/null'"), "no PEM certificate"),
            (format!("{VALID}cli = {{ client_id = 'c', client_secret_file = '/dev/null' }}"), "is empty"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn the_host_of_the_callback_gets_a_certificate() {
        let settings = "sso.callback_url = 'https://in.test/'\nhttp.public_url = 'https://fn.test'\n\
                        tls = { addr = ':443', acme = { accept_terms = true, domains = ['fn.test'] } }";
        let config = parse(&format!("{settings}\n{VALID}dashboard.client_id = 'c'")).unwrap();
        let certificates = config.tls.unwrap().certificates;
        assert_eq!(certificates.names, ["in.test"]);
        assert_eq!(certificates.acme.unwrap().domains, ["fn.test", "in.test"]);
    }

    #[test]
    fn a_secret_file_is_read_as_editors_save_it_and_is_not_printed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}hunter2\r\n").unwrap();
        let config = parse(&format!("{VALID}cli = {{ client_id = 'c', client_secret_file = {:?} }}", file.path()));
        let providers = config.unwrap().sso.providers;
        assert_eq!(providers[0].cli.as_ref().unwrap().client_secret.as_deref(), Some("hunter2"));
        assert!(!format!("{providers:?}").contains("hunter2"));
    }
}
