//! `components.securitySchemes` become `securityDefinitions`. Members that are not converted here stay, so that the
//! policies refuse those they cannot enforce.

use serde_json::{Value, json};

use super::{Converter, Object, members};

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
/// The names of a flow in OpenAPI 3 and in Swagger 2.0, which describes only one.
const FLOWS: [(&str, &str); 4] = [
    ("authorizationCode", "accessCode"),
    ("clientCredentials", "application"),
    ("implicit", "implicit"),
    ("password", "password"),
];
const ALTERNATIVES: &str = "Use apiKey in a header or the query, or JWTs with openIdConnect, oauth2 or http bearer.";

impl Converter<'_> {
    pub(super) fn security_definitions(&mut self) -> Result<Object, String> {
        let mut definitions = Object::new();
        for (name, scheme) in members(&self.document["components"]["securitySchemes"], "components.securitySchemes")? {
            let converted = self.resolve(scheme).and_then(definition);
            let converted =
                converted.map_err(|cause| format!("Cannot enforce the security scheme '{name}'. {cause}"))?;
            definitions.insert(name.clone(), converted);
        }
        Ok(definitions)
    }
}

fn definition(mut scheme: Value) -> Result<Value, String> {
    let is_bearer = scheme["scheme"].as_str().is_some_and(|name| name.eq_ignore_ascii_case("bearer"));
    let converted: &[&str] = match scheme["type"].as_str().unwrap_or_default() {
        "apiKey" if scheme["in"] == "cookie" => return Err(format!("The gateway reads no cookies. {ALTERNATIVES}")),
        "apiKey" => return Ok(scheme),
        "http" if is_bearer => &["scheme", "bearerFormat"],
        "http" => return Err(format!("The gateway checks no HTTP authentication except bearer. {ALTERNATIVES}")),
        "mutualTLS" => return Err(format!("The gateway checks no client certificates. {ALTERNATIVES}")),
        "oauth2" => {
            add_flow(&mut scheme);
            &["flows"]
        }
        "openIdConnect" => {
            let issuer = scheme["openIdConnectUrl"].as_str().and_then(|url| url.strip_suffix(DISCOVERY_PATH));
            if scheme["x-issuer"].is_null() {
                scheme["x-issuer"] = json!(issuer);
            }
            &["openIdConnectUrl"]
        }
        _ => return Err(format!("Its 'type' is missing or unknown. {ALTERNATIVES}")),
    };
    let needed = [("x-issuer", "the URL of their OpenID Connect issuer"), ("x-audience", "their 'aud' claim")];
    if let Some((name, meaning)) = needed.into_iter().find(|(name, _)| scheme[name].is_null()) {
        return Err(format!("The gateway accepts only JWTs that it can validate. Add '{name}' with {meaning}."));
    }
    scheme["type"] = json!("oauth2");
    if let Some(members) = scheme.as_object_mut() {
        members.retain(|name, _| !converted.contains(&name.as_str()));
    }
    Ok(scheme)
}

/// Describes the first flow, with the scopes of all.
fn add_flow(scheme: &mut Value) {
    let flows = scheme["flows"].take();
    let Some((name, flow)) = FLOWS.into_iter().find(|(name, _)| flows[name].is_object()) else { return };
    scheme["flow"] = json!(flow);
    for url in ["authorizationUrl", "tokenUrl"].into_iter().filter(|url| flows[name][url].is_string()) {
        scheme[url] = flows[name][url].clone();
    }
    let scopes = FLOWS.iter().filter_map(|(name, _)| flows[name]["scopes"].as_object().cloned());
    scheme["scopes"] = scopes.flatten().collect();
}
