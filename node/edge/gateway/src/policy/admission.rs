//! Decides on one request: credentials first, then rate limits.
//!
//! Source of the texts for keys, a missing token and rate limits: apache/openwhisk-apigateway `scripts/lua/policies/`.

use std::borrow::Cow;

use whisp_api_spec::policy::{Field, KEY_ID_HEADER, KeyFields, Requirement};

use super::{ApiId, Credentials, KeyId, OperationPolicy, Policies, jwt, keys::Check, rate::Refusal};

/// A request that may proceed.
#[derive(Debug, Default)]
pub struct Admitted {
    pub key: Option<KeyId>,
    /// The caller's verified identity, for the action. Names are lower case, and values are printable ASCII.
    pub headers: Vec<(&'static str, String)>,
}

/// The response to a request that may not proceed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    pub status: u16,
    pub message: String,
    pub retry_after_seconds: Option<u64>,
    /// The value of `WWW-Authenticate`.
    pub challenge: Option<&'static str>,
    /// Set if the request presented a genuine key.
    pub key: Option<KeyId>,
}

impl Rejection {
    pub(super) fn new(status: u16, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), retry_after_seconds: None, challenge: None, key: None }
    }

    /// The JSON body, in the format of OpenWhisk's gateway.
    pub fn body(&self) -> String {
        let message = serde_json::Value::from(format!("Error: {}", self.message));
        format!(r#"{{"status":{},"message":{message}}}"#, self.status)
    }
}

impl Policies {
    /// Whether `request` has a key or a token that `policy` would check.
    pub fn has_credentials(policy: &OperationPolicy, request: &impl Credentials) -> bool {
        policy.requirements.iter().any(|requirement| is_attempted(requirement, request))
    }

    /// Authenticates a request and counts it against the rate limits. Rejected requests are not counted. Cancel safe.
    ///
    /// # Errors
    /// 401 for missing or invalid credentials, 403 for a missing scope, 429 above a rate limit, and 503 if a policy
    /// cannot be checked at the moment.
    pub async fn admit(
        &self,
        api: &ApiId,
        policy: &OperationPolicy,
        request: &impl Credentials,
    ) -> Result<Admitted, Rejection> {
        let admitted = self.authenticate(api, &policy.requirements, request).await?;
        let (status, message, wait) = match self.0.limiter.acquire(api, &policy.limits, admitted.key).await {
            Ok(()) => return Ok(admitted),
            Err(Refusal::Exceeded(wait)) => (429, "Rate limit exceeded", wait),
            Err(Refusal::Full(wait)) => (503, "The API's namespace has too many active rate limit counters.", wait),
        };
        let retry_after_seconds = Some((wait.as_secs() + u64::from(wait.subsec_nanos() > 0)).max(1));
        Err(Rejection { retry_after_seconds, key: admitted.key, ..Rejection::new(status, message) })
    }

    /// If no requirement is met, reports on the first one for which the request has credentials.
    async fn authenticate(
        &self,
        api: &ApiId,
        requirements: &[Requirement],
        request: &impl Credentials,
    ) -> Result<Admitted, Rejection> {
        let mut failure: Option<(bool, Rejection)> = None;
        for requirement in requirements {
            let rejection = match self.satisfy(api, requirement, request).await {
                Ok(admitted) => return Ok(admitted),
                Err(rejection) => rejection,
            };
            let attempted = is_attempted(requirement, request);
            if failure.as_ref().is_none_or(|(earlier, _)| attempted && !earlier) {
                failure = Some((attempted, rejection));
            }
        }
        failure.map_or_else(|| Ok(Admitted::default()), |(_, rejection)| Err(rejection))
    }

    async fn satisfy(
        &self,
        api: &ApiId,
        requirement: &Requirement,
        request: &impl Credentials,
    ) -> Result<Admitted, Rejection> {
        let mut admitted = Admitted::default();
        if let Some(fields) = &requirement.key {
            let key = self.check_key(api, fields, request)?;
            admitted.key = Some(key);
            admitted.headers.push((KEY_ID_HEADER, key.to_string()));
        }
        if let Some((policy, scopes)) = &requirement.token {
            // Boxed, to keep the future of a request without a token small.
            let checked = Box::pin(jwt::check(&self.0.issuers, policy, scopes, request.header("authorization"))).await;
            admitted.headers.extend(checked.map_err(|rejection| Rejection { key: admitted.key, ..rejection })?);
        }
        Ok(admitted)
    }

    fn check_key(&self, api: &ApiId, fields: &KeyFields, request: &impl Credentials) -> Result<KeyId, Rejection> {
        let (check, invalid) = match &fields.client_id {
            None => {
                let secret = read(&fields.secret, request);
                (secret.map_or(Check::Unknown, |secret| self.0.keys.check(api, None, &secret)), "Unauthorized")
            }
            Some(client_id) => {
                let (client_id, secret) = (require(client_id, request)?, require(&fields.secret, request)?);
                (self.0.keys.check(api, Some(&client_id), &secret), "Secret mismatch or not subscribed to this api.")
            }
        };
        match check {
            Check::Valid(key) => Ok(key),
            Check::Disabled(key) => {
                let message = "The API is no longer shared with the namespace that issued this key.";
                Err(Rejection { key: Some(key), ..Rejection::new(401, message) })
            }
            Check::Unknown => Err(Rejection::new(401, invalid)),
        }
    }
}

fn is_attempted(requirement: &Requirement, request: &impl Credentials) -> bool {
    let mut key_fields = requirement.key.iter().flat_map(|fields| fields.client_id.iter().chain([&fields.secret]));
    key_fields.any(|field| read(field, request).is_some())
        || (requirement.token.is_some() && request.header("authorization").is_some())
}

fn read<'a>(field: &Field, request: &'a impl Credentials) -> Option<Cow<'a, str>> {
    match field {
        Field::Header { lower_case, .. } => request.header(lower_case).map(Cow::Borrowed),
        Field::Query(name) => request.query_parameter(name),
    }
}

fn require<'a>(field: &Field, request: &'a impl Credentials) -> Result<Cow<'a, str>, Rejection> {
    let (Field::Header { name, .. } | Field::Query(name)) = field;
    read(field, request).ok_or_else(|| Rejection::new(401, format!("{name} required")))
}
