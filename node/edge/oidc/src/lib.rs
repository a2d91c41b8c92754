//! OpenID Connect discovery and token validation, which the gateway and single sign-on share.
//!
//! `issuers` downloads and caches signing keys, and `jwt` checks a token with them. [`Verifier`] does both for one issuer.

mod issuers;
mod jwt;

use std::sync::Arc;

use tokio::runtime::Handle;
pub use whisp_api_spec::policy::check_url;
use whisp_api_spec::policy::{Issuer, TokenPolicy};
use whisp_base::task::boxed;

pub use self::{
    issuers::{Download, Issuers, MAX_DOCUMENT_BYTES, MIN_REFRESH_INTERVAL, discover},
    jwt::{Claims, TokenError, TokenKind, is_email_verified, verified_claims},
};

/// Larger than an API's tokens, because it may list hundreds of groups.
const ID_TOKEN: TokenKind = TokenKind { max_bytes: MAX_DOCUMENT_BYTES, must_expire: true };
const USER_INFO: TokenKind = TokenKind { must_expire: false, ..ID_TOKEN };

/// Verifies the tokens of one issuer, and caches its keys.
pub struct Verifier {
    issuer: Issuer,
    keys: Issuers,
}

impl Verifier {
    pub fn new(issuer: String, source: Arc<dyn Download>, runtime: Handle) -> Self {
        Self { issuer: Issuer { url: issuer, jwks_uri: None }, keys: Issuers::new(source, runtime) }
    }

    #[boxed]
    pub async fn verify(&self, token: &str, audience: &str) -> Result<Claims, TokenError> {
        self.claims(ID_TOKEN, token, audience).await
    }

    /// Verifies a signed UserInfo response (OpenID Connect Core 1.0 section 5.3.2).
    #[boxed]
    pub async fn verify_user_info(&self, response: &str, audience: &str) -> Result<Claims, TokenError> {
        self.claims(USER_INFO, response, audience).await
    }

    async fn claims(&self, kind: TokenKind, token: &str, audience: &str) -> Result<Claims, TokenError> {
        let policy =
            TokenPolicy { issuer: self.issuer.clone(), audiences: vec![audience.to_owned()], scope_claim: None };
        verified_claims(&self.keys, &policy, kind, token).await
    }
}
