//! Admits a request by its bearer token.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::Value;
use whisp_api_spec::policy::TokenPolicy;
use whisp_oidc::{Claims, Issuers, MIN_REFRESH_INTERVAL, TokenError, TokenKind, is_email_verified, verified_claims};

use super::Rejection;

const BEARER: TokenKind = TokenKind { max_bytes: 16 << 10, must_expire: true };
/// Bytes that are percent-encoded in identity headers, besides all non-ASCII ones.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// Checks the value of an `Authorization` header, and returns the identity headers for the action.
pub(super) async fn check(
    issuers: &Issuers,
    policy: &TokenPolicy,
    required_scopes: &[String],
    authorization: Option<&str>,
) -> Result<Vec<(&'static str, String)>, Rejection> {
    let Some(authorization) = authorization else {
        return Err(Rejection { challenge: Some("Bearer"), ..Rejection::new(401, "No Authorization header provided") });
    };
    // OpenWhisk's gateway also accepts a token without the scheme.
    let token = match authorization.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim_start(),
        _ => authorization,
    };
    let claims = verified_claims(issuers, policy, BEARER, token).await.map_err(rejection)?;
    let scopes = scopes(&claims, policy.scope_claim.as_deref());
    if let Some(missing) = required_scopes.iter().find(|scope| !scopes.contains(&scope.as_str())) {
        let rejection = Rejection::new(403, format!("The token lacks the scope '{missing}'."));
        return Err(Rejection { challenge: Some(r#"Bearer error="insufficient_scope""#), ..rejection });
    }
    let scopes = scopes.join(" ");
    let claim = |name| claims.get(name).and_then(Value::as_str);
    let identity = [
        ("x-oidc-iss", claim("iss")),
        ("x-oidc-sub", claim("sub")),
        ("x-oidc-email", claim("email").filter(|_| is_email_verified(&claims) != Some(false))),
        ("x-oidc-scope", Some(scopes.as_str()).filter(|scopes| !scopes.is_empty())),
    ];
    let header = |(name, value): (_, Option<&str>)| Some((name, utf8_percent_encode(value?, ESCAPED).to_string()));
    Ok(identity.into_iter().filter_map(header).collect())
}

/// Issuers use `scope` or `scp`, with a space-separated string or an array.
fn scopes<'a>(claims: &'a Claims, claim: Option<&str>) -> Vec<&'a str> {
    match claim.map_or_else(|| claims.get("scope").or_else(|| claims.get("scp")), |claim| claims.get(claim)) {
        Some(Value::String(scopes)) => scopes.split_ascii_whitespace().collect(),
        Some(Value::Array(scopes)) => scopes.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}

fn rejection(error: TokenError) -> Rejection {
    let text = error.to_string();
    match error {
        TokenError::Invalid(_) => {
            Rejection { challenge: Some(r#"Bearer error="invalid_token""#), ..Rejection::new(401, text) }
        }
        TokenError::KeysUnavailable(_) => {
            Rejection { retry_after_seconds: Some(MIN_REFRESH_INTERVAL.as_secs()), ..Rejection::new(503, text) }
        }
    }
}
