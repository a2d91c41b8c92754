//! Maps verified claims to a person, namespaces and roles.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protocol::{EntityName, wildcard};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use whisp_entities::auth::{DataKey, Person, Role};
use whisp_oidc::{Claims, is_email_verified};

use super::SsoError;
use crate::config::sso::{Provider, Rule};

const MAX_ID_BYTES: usize = 1024;
const MAX_NAME_CHARS: usize = 200;
/// The time for choosing a namespace.
const TICKET_LIFETIME_MS: u64 = 5 * 60_000;
/// Keeps other sealed values from passing as tickets.
const TICKET_CONTEXT: &str = "whisp sign-in ticket";

/// What the rules give to one person.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub person: Person,
    /// Not empty.
    pub roles: BTreeMap<EntityName, Role>,
    pub lifetime: Duration,
    /// Why the roles may be lower than the rules intend.
    pub warning: Option<String>,
}

impl Grant {
    /// `user_info_refusal` is a sentence that says why `claims` lack those of the UserInfo endpoint.
    pub(super) fn new(
        provider: &Provider,
        claims: &Claims,
        default_lifetime: Duration,
        user_info_refusal: Option<String>,
    ) -> Result<Self, SsoError> {
        let text = |name: &str| claims.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let id = text("sub").filter(|id| id.len() <= MAX_ID_BYTES).ok_or_else(|| {
            SsoError::Rejected(format!("Invalid token: its 'sub' claim must have 1 to {MAX_ID_BYTES} bytes."))
        })?;
        let name = text(name_claim(provider)).unwrap_or(id).chars().filter(|c| !c.is_control());
        let name: String = name.take(MAX_NAME_CHARS).collect();
        let roles = roles(&provider.rules, claims);
        let warning = withheld_claims(&provider.rules, claims, user_info_refusal);
        if roles.is_empty() {
            let (provider, compared) = (&provider.name, compared_claims(&provider.rules, claims));
            let advice = warning.unwrap_or_else(|| format!("An operator can add one for these claims: {compared}."));
            return Err(SsoError::Forbidden(format!("No rule of '{provider}' gives {name} a namespace. {advice}")));
        }
        let person = Person { provider: provider.name.clone(), id: id.to_owned(), name };
        Ok(Self { person, roles, lifetime: provider.lifetime.map_or(default_lifetime, Duration::from), warning })
    }

    /// `None` if the person has to choose.
    pub fn select(&self, namespace: Option<&EntityName>) -> Result<Option<(&EntityName, &Role)>, SsoError> {
        let Some(namespace) = namespace else {
            return Ok(self.roles.first_key_value().filter(|_| self.roles.len() == 1));
        };
        self.roles.get_key_value(namespace).map(Some).ok_or_else(|| {
            let others = self.roles.keys().map(EntityName::as_str).collect::<Vec<_>>().join(", ");
            SsoError::Forbidden(format!("{} has no role in '{namespace}', only in: {others}.", self.person.name))
        })
    }

    /// For a page on an app's host. The app's scripts can read it, so the error names no other namespace.
    pub fn role_in(&self, namespace: &EntityName) -> Result<Role, SsoError> {
        self.roles.get(namespace).copied().ok_or_else(|| {
            let advice = self.warning.as_deref().unwrap_or("Ask the app's team for access.");
            SsoError::Forbidden(format!("{} has no role in '{namespace}'. {advice}", self.person.name))
        })
    }

    /// A provider's code works only once, so the client holds the grant, sealed, while the person chooses.
    pub fn to_ticket(&self, key: &DataKey, now_ms: u64) -> String {
        hex::encode(key.seal(TICKET_CONTEXT, &serde_json::json!([now_ms + TICKET_LIFETIME_MS, self]).to_string()))
    }

    pub fn from_ticket(ticket: &str, key: &DataKey, now_ms: u64) -> Result<Self, SsoError> {
        let text = hex::decode(ticket).ok().and_then(|sealed| key.unseal(TICKET_CONTEXT, &sealed));
        match text.and_then(|text| serde_json::from_str::<(u64, Self)>(&text).ok()) {
            Some((expires_ms, grant)) if now_ms < expires_ms => Ok(grant),
            Some(_) => Err(SsoError::Rejected("No namespace was chosen within 5 minutes. Sign in again.".to_owned())),
            None => Err(SsoError::Rejected("This cluster did not issue the ticket.".to_owned())),
        }
    }
}

/// Of several rules for one namespace, the highest role counts.
fn roles(rules: &[Rule], claims: &Claims) -> BTreeMap<EntityName, Role> {
    let mut roles = BTreeMap::new();
    for rule in rules.iter().filter(|rule| matches_all(&rule.claims, claims)) {
        let role = roles.entry(rule.namespace.clone()).or_insert(rule.role);
        *role = rule.role.max(*role);
    }
    roles
}

/// The claims that are missing, and could add a namespace or raise a role.
pub(super) fn decisive_missing_claims<'a>(rules: &'a [Rule], claims: &Claims) -> BTreeSet<&'a str> {
    let roles = roles(rules, claims);
    let would_raise = |rule: &&Rule| roles.get(&rule.namespace).is_none_or(|role| *role < rule.role);
    let may_match = |rule: &&Rule| {
        rule.claims.iter().all(|(name, pattern)| claims.get(name).is_none_or(|claim| matches(name, pattern, claim)))
    };
    let compared = rules.iter().filter(would_raise).filter(may_match).flat_map(|rule| rule.claims.keys());
    compared.map(String::as_str).filter(|name| !claims.contains_key(*name)).collect()
}

/// Explains decisive claims that the person may have, but that the provider did not send.
fn withheld_claims(rules: &[Rule], claims: &Claims, user_info_refusal: Option<String>) -> Option<String> {
    let missing = decisive_missing_claims(rules, claims);
    // OpenID Connect Core 1.0 section 5.6.2, and Entra ID's shorter form.
    let is_elsewhere = |name: &str| {
        claims.get("_claim_names").is_some_and(|names| names.get(name).is_some())
            || (name == "groups" && claims.contains_key("hasgroups"))
    };
    if let Some(name) = missing.iter().find(|name| is_elsewhere(name)) {
        return Some(format!(
            "The provider left the claim '{name}' out of the token, as Entra ID does for a person with too many groups \
             (group overage). An operator can have it send only the application's groups, or match on app roles."
        ));
    }
    let missing = Vec::from_iter(missing).join(", ");
    user_info_refusal
        .map(|cause| format!("{cause} An operator can have it add these claims to the ID token: {missing}."))
}

pub(super) fn name_claim(provider: &Provider) -> &str {
    provider.name_claim.as_deref().unwrap_or("email")
}

/// Many providers let people enter any address.
pub(super) fn without_unverified_email(mut claims: Claims) -> Claims {
    if is_email_verified(&claims) != Some(true) {
        claims.remove("email");
    }
    claims
}

/// The person's values of the claims that `rules` name. The rules' own values stay private.
fn compared_claims(rules: &[Rule], claims: &Claims) -> String {
    let mut names: Vec<_> = rules.iter().flat_map(|rule| rule.claims.keys()).collect();
    names.sort_unstable();
    names.dedup();
    let describe = |name: &String| match claims.get(name) {
        Some(value) => format!("{name} is {:.300}", value.to_string()),
        None if name == "email" => "email is missing or not verified".to_owned(),
        None => format!("{name} is missing"),
    };
    names.into_iter().map(describe).collect::<Vec<_>>().join("; ")
}

fn matches_all(patterns: &Claims, claims: &Claims) -> bool {
    patterns.iter().all(|(name, pattern)| claims.get(name).is_some_and(|claim| matches(name, pattern, claim)))
}

fn matches(name: &str, pattern: &Value, claim: &Value) -> bool {
    // Providers differ in whether they quote numbers and booleans.
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match (pattern, claim) {
        (Value::Array(alternatives), _) => alternatives.iter().any(|pattern| matches(name, pattern, claim)),
        (_, Value::Array(values)) => values.iter().any(|claim| matches(name, pattern, claim)),
        (Value::Object(patterns), Value::Object(claims)) => matches_all(patterns, claims),
        (Value::Object(_), _) | (_, Value::Object(_) | Value::Null) => false,
        (Value::String(pattern), Value::String(address)) if name == "email" => matches_email(pattern, address),
        _ => wildcard::matches(&text(pattern), &text(claim)),
    }
}

/// A domain has no case, but the part before it may.
fn matches_email(pattern: &str, address: &str) -> bool {
    let normalized = |text: &str| match text.rsplit_once('@') {
        Some((local, domain)) => format!("{local}@{}", domain.to_ascii_lowercase()),
        None => text.to_owned(),
    };
    wildcard::matches(pattern, address) || wildcard::matches(&normalized(pattern), &normalized(address))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn grant(patterns: &str, mut claims: Value) -> Result<Grant, SsoError> {
        let config = crate::config::tests::parse(&format!(
            "[[sso.providers]]\nname = 'p'\nissuer = 'https://id.test'\naudience = 'a'\n\
             rules = [{{ claims = {{ {patterns} }}, namespace = 'shop', role = 'viewer' }}]"
        ));
        claims["sub"] = "id".into();
        let claims = without_unverified_email(claims.as_object().unwrap().clone());
        Grant::new(&config.unwrap().sso.providers[0], &claims, Duration::ZERO, None)
    }

    #[test]
    fn a_rule_needs_all_its_claims_and_any_of_their_values() {
        for (patterns, claims, expected) in [
            ("groups = 'dev'", json!({ "groups": ["ops", "dev"] }), true),
            ("groups = 'dev'", json!({ "groups": ["developers", "Dev", "*"] }), false),
            ("groups = ['a', 'b']", json!({ "groups": "b" }), true),
            ("groups = '*'", json!({ "groups": [null, {}] }), false),
            ("a = 'x', b = 'y'", json!({ "a": "x" }), false),
            ("realm_access.roles = 'dev'", json!({ "realm_access": { "roles": ["dev"] } }), true),
            ("'https://x.test/roles' = 'dev'", json!({ "https://x.test/roles": ["dev"] }), true),
            ("id = 7, protected = true", json!({ "id": "7", "protected": "true" }), true),
            ("ref = 'refs/*/v*.0'", json!({ "ref": "refs/tags/v1.0" }), true),
            ("ref = 'refs/*/v*.0'", json!({ "ref": "refs/tags/1.0" }), false),
            ("ref = 'ab*ba'", json!({ "ref": "aba" }), false),
            ("email = '*@x.test'", json!({ "email": "a@x.test", "email_verified": true }), true),
            ("email = '*@x.test'", json!({ "email": "a@x.test", "xms_edov": true }), true),
            ("email = '*@x.test'", json!({ "email": "a@x.test.other", "email_verified": true }), false),
            ("email = '*@x.test'", json!({ "email": "a@x.test", "email_verified": false }), false),
            ("email = '*@x.test'", json!({ "email": "a@x.test" }), false),
            ("email = ['*@x.TEST']", json!({ "email": "A@X.test", "email_verified": true }), true),
            ("email = 'a@x.test'", json!({ "email": "A@x.test", "email_verified": true }), false),
            ("email = '*@k.test'", json!({ "email": "a@\u{212a}.test", "email_verified": true }), false),
        ] {
            assert_eq!(grant(patterns, claims.clone()).is_ok(), expected, "{patterns} for {claims}");
        }
    }

    #[test]
    fn a_ticket_works_only_in_its_cluster_and_for_five_minutes() {
        let (key, other) = (DataKey::of(&[1; 32]), DataKey::of(&[2; 32]));
        let ticket = grant("sub = '*'", json!({})).unwrap().to_ticket(&key, 0);
        assert_eq!(Grant::from_ticket(&ticket, &key, TICKET_LIFETIME_MS - 1).unwrap().person.name, "id");
        assert!(Grant::from_ticket(&ticket, &key, TICKET_LIFETIME_MS).is_err());
        assert!(Grant::from_ticket(&ticket, &other, 0).is_err());
    }
}
