//! Reads `securityDefinitions` and the `security` lists that refer to them.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use super::{field, only_fields, text};
use crate::policy::{Field, Issuer, KeyFields, Requirement, TokenPolicy, check_url, is_identity_header};

const MAX_DEFINITIONS: usize = 8;
/// Entries of one `security` list, each of which may cost a request a signature check.
const MAX_REQUIREMENTS: usize = 8;
/// Audiences of a definition, and scopes of a requirement.
const MAX_NAMES: usize = 32;
const MAX_NAME_BYTES: usize = 256;
const NEEDS_ISSUER: &str = "oauth2 needs 'x-issuer' and 'x-audience'. Whisp validates JWTs against the keys of an \
    OpenID Connect issuer, and does not send tokens to providers such as google, facebook, github or app-id";

pub(super) struct Definitions(BTreeMap<String, Definition>);

enum Definition {
    Key(Field, Role),
    Token(Arc<TokenPolicy>),
}

/// The part that a key definition plays when a requirement names two. Alone, each is a plain API key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Unstated,
    ClientId,
    ClientSecret,
}

impl Definitions {
    pub fn parse(definitions: Option<&Value>) -> Result<Self, String> {
        let Some(definitions) = definitions else { return Ok(Self(BTreeMap::new())) };
        let definitions = definitions.as_object().ok_or("'securityDefinitions' must be an object")?;
        if definitions.len() > MAX_DEFINITIONS {
            return Err(format!("'securityDefinitions' has more than {MAX_DEFINITIONS} entries"));
        }
        let parse = |(name, definition): (&String, &Value)| match Definition::parse(name, definition) {
            Ok(definition) => Ok((name.clone(), definition)),
            Err(cause) => Err(format!("Cannot enforce security definition '{name}': {cause}")),
        };
        definitions.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn key_fields(&self) -> Vec<Field> {
        let field = |definition: &Definition| match definition {
            Definition::Key(field, _) => Some(field.clone()),
            Definition::Token(_) => None,
        };
        self.0.values().filter_map(field).collect()
    }

    pub fn tokens(&self) -> Vec<Arc<TokenPolicy>> {
        let token = |definition: &Definition| match definition {
            Definition::Token(token) => Some(Arc::clone(token)),
            Definition::Key(..) => None,
        };
        self.0.values().filter_map(token).collect()
    }

    /// Requires every definition at once.
    pub fn all(&self) -> Result<Arc<[Requirement]>, String> {
        if self.is_empty() {
            return Ok(Arc::default());
        }
        Ok(Arc::new([combine(self.0.values().map(|definition| (definition, Vec::new())))?]))
    }

    /// The alternatives of a `security` list.
    pub fn requirements(&self, security: &Value) -> Result<Arc<[Requirement]>, String> {
        let entries = security.as_array().ok_or("it must be an array")?;
        if entries.len() > MAX_REQUIREMENTS {
            return Err(format!("it has more than {MAX_REQUIREMENTS} entries"));
        }
        let mut requirements = entries.iter().map(|entry| self.requirement(entry)).collect::<Result<Vec<_>, _>>()?;
        // Anonymous access comes last, so that a caller with credentials is identified.
        requirements.sort_by_key(|requirement| requirement.key.is_none() && requirement.token.is_none());
        Ok(requirements.into())
    }

    fn requirement(&self, entry: &Value) -> Result<Requirement, String> {
        let mut parts = Vec::new();
        for (name, scopes) in entry.as_object().ok_or("each entry must be an object")? {
            let definition = self.0.get(name).ok_or_else(|| format!("'{name}' is not in 'securityDefinitions'"))?;
            let scopes = names(scopes).map_err(|expected| format!("the scopes of '{name}' must be {expected}"))?;
            if matches!(definition, Definition::Key(..)) && !scopes.is_empty() {
                return Err(format!("'{name}' is a key, and keys have no scopes"));
            }
            parts.push((definition, scopes));
        }
        combine(parts.into_iter())
    }
}

fn combine<'a>(parts: impl Iterator<Item = (&'a Definition, Vec<String>)>) -> Result<Requirement, String> {
    let (mut keys, mut token) = (Vec::new(), None);
    for (definition, scopes) in parts {
        match definition {
            Definition::Key(field, role) => keys.push((field, *role)),
            Definition::Token(_) if token.is_some() => return Err("a request can present only one token".to_owned()),
            Definition::Token(policy) => token = Some((Arc::clone(policy), scopes)),
        }
    }
    let is_authorization =
        |field: &Field| matches!(field, Field::Header { lower_case, .. } if lower_case == "authorization");
    if token.is_some() && keys.iter().any(|(field, _)| is_authorization(field)) {
        return Err("a key and a token cannot share the Authorization header".to_owned());
    }
    let key = match keys[..] {
        [] => None,
        [(secret, _)] => Some(KeyFields { secret: secret.clone(), client_id: None }),
        [(id, Role::ClientId), (secret, Role::ClientSecret)] | [(secret, Role::ClientSecret), (id, Role::ClientId)] => {
            if is_same(id, secret) {
                return Err("the client id and the client secret need different names".to_owned());
            }
            Some(KeyFields { secret: secret.clone(), client_id: Some(id.clone()) })
        }
        _ => {
            let pair = "one with 'x-key-type' clientId and one with clientSecret";
            return Err(format!("a request can present only one key, or two definitions: {pair}"));
        }
    };
    Ok(Requirement { key, token })
}

fn is_same(one: &Field, other: &Field) -> bool {
    match (one, other) {
        (Field::Header { lower_case: one, .. }, Field::Header { lower_case: other, .. }) => one == other,
        _ => one == other,
    }
}

impl Definition {
    fn parse(name: &str, definition: &Value) -> Result<Self, String> {
        match text(definition, "type")? {
            Some("apiKey") => Self::key(name, definition),
            Some("oauth2") => Self::token(definition),
            _ => Err("'type' must be apiKey or oauth2".to_owned()),
        }
    }

    fn key(name: &str, definition: &Value) -> Result<Self, String> {
        only_fields(definition, &["type", "name", "in", "x-key-type", "description"])?;
        let role = match (text(definition, "x-key-type")?, name) {
            (Some("clientId" | "client_id"), _) | (None, "client_id") => Role::ClientId,
            (Some("clientSecret" | "client_secret"), _) | (None, "client_secret") => Role::ClientSecret,
            (None, _) => Role::Unstated,
            (Some(_), _) => return Err("'x-key-type' must be clientId or clientSecret".to_owned()),
        };
        let name = text(definition, "name")?.unwrap_or(match role {
            Role::Unstated => "x-api-key",
            Role::ClientId => "X-Client-ID",
            Role::ClientSecret => "X-Client-Secret",
        });
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.bytes().all(is_legal) {
            return Err(format!("'name' must consist of 1 to {MAX_NAME_BYTES} letters, digits, '-', '_' and '.'"));
        }
        let lower_case = name.to_ascii_lowercase();
        let field = match text(definition, "in")? {
            None | Some("header") if is_identity_header(&lower_case) => {
                return Err(format!("the gateway sets the header '{name}' itself"));
            }
            None | Some("header") => Field::Header { name: name.to_owned(), lower_case },
            Some("query") => Field::Query(name.to_owned()),
            Some(_) => return Err("'in' must be header or query".to_owned()),
        };
        Ok(Self::Key(field, role))
    }

    fn token(definition: &Value) -> Result<Self, String> {
        let Some(url) = text(definition, "x-issuer")? else {
            return Err(NEEDS_ISSUER.to_owned());
        };
        // The standard fields only tell clients how to obtain a token.
        let standard = ["type", "description", "flow", "authorizationUrl", "tokenUrl", "scopes"];
        only_fields(definition, &[&standard[..], &["x-issuer", "x-audience", "x-jwks-uri", "x-scope-claim"]].concat())?;
        check_url(url).map_err(|cause| format!("'x-issuer' {cause}"))?;
        if url.contains('?') {
            return Err("'x-issuer' must not have a query".to_owned());
        }
        let jwks_uri = text(definition, "x-jwks-uri")?;
        jwks_uri.map(check_url).transpose().map_err(|cause| format!("'x-jwks-uri' {cause}"))?;
        let audiences = match field(definition, "x-audience") {
            Some(one @ Value::String(_)) => names(&Value::Array(vec![one.clone()])),
            Some(many) => names(many),
            None => Ok(Vec::new()),
        };
        let audiences = audiences.map_err(|expected| format!("'x-audience' must be a string or {expected}"))?;
        if audiences.is_empty() {
            return Err("'x-audience' is required, or tokens issued for any other service would be accepted".to_owned());
        }
        let scope_claim = text(definition, "x-scope-claim")?.map(str::to_owned);
        if scope_claim.as_ref().is_some_and(|name| !(1..=MAX_NAME_BYTES).contains(&name.len())) {
            return Err(format!("'x-scope-claim' must have 1 to {MAX_NAME_BYTES} bytes"));
        }
        let issuer = Issuer { url: url.to_owned(), jwks_uri: jwks_uri.map(str::to_owned) };
        Ok(Self::Token(Arc::new(TokenPolicy { issuer, audiences, scope_claim })))
    }
}

/// The error describes what was expected.
fn names(list: &Value) -> Result<Vec<String>, String> {
    let name =
        |name: &Value| name.as_str().filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len())).map(str::to_owned);
    let names = list.as_array().filter(|list| list.len() <= MAX_NAMES).and_then(|list| list.iter().map(name).collect());
    names.ok_or_else(|| format!("an array of at most {MAX_NAMES} strings of 1 to {MAX_NAME_BYTES} bytes"))
}
