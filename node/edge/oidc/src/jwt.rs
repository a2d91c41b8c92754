//! Validates JWTs that an issuer signed with an asymmetric key.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, AlgorithmFamily, Validation, errors::ErrorKind};
use serde_json::{Map, Value};
use whisp_api_spec::policy::TokenPolicy;

use crate::issuers::Issuers;

/// Allowance for the difference between the issuer's clock and this node's.
const LEEWAY_SECONDS: u64 = 60;
/// Signature checks for one token. More than one key fits only if the token or the keys have no id.
const MAX_CANDIDATES: usize = 4;

pub type Claims = Map<String, Value>;

#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("Invalid token: {0}.")]
    Invalid(String),
    /// An API's callers are not told the cause.
    #[error("The keys of the token's issuer are unavailable.")]
    KeysUnavailable(String),
}

/// The checks that depend on what a JWT is used for.
#[derive(Clone, Copy)]
pub struct TokenKind {
    pub max_bytes: usize,
    /// Otherwise `exp` is checked only if it is present.
    pub must_expire: bool,
}

/// `None` if the issuer does not say.
pub fn is_email_verified(claims: &Claims) -> Option<bool> {
    // Entra ID sends the second claim in place of the standard one.
    let verdicts = ["email_verified", "xms_edov"].into_iter().filter_map(|name| claims.get(name));
    verdicts.map(|verified| verified == true || verified == "true" || verified == "1").min()
}

pub async fn verified_claims(
    issuers: &Issuers,
    policy: &TokenPolicy,
    TokenKind { max_bytes, must_expire }: TokenKind,
    token: &str,
) -> Result<Claims, TokenError> {
    if token.len() > max_bytes {
        return Err(invalid(&format!("it exceeds {max_bytes} bytes")));
    }
    let (header, unverified) = split(token).ok_or_else(|| invalid("it is not a signed JWT"))?;
    let algorithm = header.get("alg").and_then(Value::as_str).and_then(|name| name.parse::<Algorithm>().ok());
    let algorithm = algorithm.filter(|algorithm| algorithm.family() != AlgorithmFamily::Hmac).ok_or_else(|| {
        invalid("its algorithm must be RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA")
    })?;
    if header.contains_key("crit") {
        return Err(invalid("it requires an extension ('crit')"));
    }
    // Checked first, so that another issuer's token causes no download. The signature covers these claims.
    if unverified.get("iss").and_then(Value::as_str) != Some(&policy.issuer.url) {
        return Err(invalid(&format!("its issuer is not '{}'", policy.issuer.url)));
    }
    let key_id = header.get("kid").and_then(Value::as_str);
    let keys = issuers.keys(&policy.issuer, key_id).await.map_err(TokenError::KeysUnavailable)?;

    let mut validation = Validation::new(algorithm);
    // Amazon Cognito's access tokens name their client and no audience.
    match unverified.get("client_id").and_then(Value::as_str).filter(|_| !unverified.contains_key("aud")) {
        Some(client) if policy.audiences.iter().any(|audience| audience == client) => {
            validation.set_required_spec_claims(&["exp"]);
        }
        Some(_) => return Err(invalid("it has no 'aud' claim, and its 'client_id' is not an accepted audience")),
        None => validation.set_required_spec_claims(&["exp", "aud"]),
    }
    if !must_expire {
        validation.required_spec_claims.remove("exp");
    }
    validation.set_audience(&policy.audiences);
    validation.validate_nbf = true;
    validation.leeway = LEEWAY_SECONDS;
    let mut cause = "the issuer publishes no key with its key id and algorithm";
    for key in keys.iter().filter(|key| key.fits(key_id, algorithm)).take(MAX_CANDIDATES) {
        match jsonwebtoken::decode(token, &key.decoding, &validation).map_err(|error| error.into_kind()) {
            Ok(data) => return Ok(data.claims),
            Err(ErrorKind::InvalidSignature | ErrorKind::Base64(_)) => cause = "its signature is wrong",
            Err(error) => return Err(invalid(&describe(&error))),
        }
    }
    Err(invalid(cause))
}

/// The header and the claims, neither verified.
fn split(token: &str) -> Option<(Claims, Claims)> {
    let decode = |part: &str| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
    match token.splitn(4, '.').collect::<Vec<_>>()[..] {
        [header, claims, _] => Some((decode(header)?, decode(claims)?)),
        _ => None,
    }
}

fn describe(error: &ErrorKind) -> String {
    match error {
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
        ErrorKind::InvalidAudience => "it is meant for another audience".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("its '{claim}' claim is missing or malformed")
        }
        ErrorKind::Json(_) => "its header or claims are malformed".to_owned(),
        _ => "it cannot be checked with the issuer's key".to_owned(),
    }
}

fn invalid(cause: &str) -> TokenError {
    TokenError::Invalid(cause.to_owned())
}
