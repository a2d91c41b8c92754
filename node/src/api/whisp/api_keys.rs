//! The keys of a gateway API, and its sharing.
//!
//! The query names the API: `api` is its base path or its name, and `owner` its namespace, by default the caller's.

use std::collections::BTreeSet;

use actix_web::{
    HttpResponse,
    http::header::{CACHE_CONTROL, HeaderValue},
};
use protocol::{ByteSize, EntityName, ErrorCode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;
use whisp_cluster::raft::PROPOSE_TIMEOUT;
use whisp_gateway::{
    Gateway,
    policy::{KeyError, KeyId, KeyInfo, Sharing, Target},
};
use whisp_public_api::bodies::apis::{ApiKey, NewApiKey};

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize(64 << 10);
/// Attempts at a write that other nodes' writes to the same API keep invalidating.
const ATTEMPTS: usize = 16;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SharingBody {
    sharing: Mode,
    #[serde(default)]
    namespaces: BTreeSet<EntityName>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Mode {
    Private,
    Namespaces,
    Public,
}

/// A request to `…/apikeys`, `…/apisharing` or `…/sharedapis`.
///
/// 200 · 400 · 403 not the caller's namespace · 404 missing, or not shared with the caller · 409 no key policy, too
/// many keys or a concurrent change.
pub struct KeyCall<'a> {
    call: &'a Call,
    gateway: &'a Gateway,
}

impl<'a> KeyCall<'a> {
    pub fn new(call: &'a Call, namespace: &EntityName) -> Result<Self, ApiError> {
        let gateway = &call.state.services.gateway;
        call.must_own(namespace, namespace)?;
        Ok(Self { call, gateway })
    }

    pub fn list(&self) -> Result<HttpResponse, ApiError> {
        let keys = self.gateway.policies().list_keys(&self.target()?.id, &self.call.caller.namespace)?;
        self.page("apikeys", &keys, shown_key)
    }

    pub async fn issue(&self, body: &mut Body) -> Result<HttpResponse, ApiError> {
        let NewApiKey { name } = self.read(body).await?;
        let (policies, caller) = (self.gateway.policies(), &self.call.caller.namespace);
        let issued = self.write(async |target| policies.issue_key(&target, caller, &name).await).await?;
        let key = ApiKey { key: Some(issued.secret), ..shown_key(&issued.info) };
        let mut response = respond::ok(&key);
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }

    pub async fn revoke(&self, id: &str) -> Result<HttpResponse, ApiError> {
        let id: KeyId = id.parse().map_err(|_| ApiError::bad_request("A key's id is 16 hexadecimal digits."))?;
        let (policies, caller) = (self.gateway.policies(), &self.call.caller.namespace);
        let revoked = self.write(async |target| policies.revoke_key(&target.id, caller, id).await).await?;
        Ok(respond::ok(&shown_key(&revoked)))
    }

    pub fn sharing(&self) -> Result<HttpResponse, ApiError> {
        self.must_own_api()?;
        Ok(respond::ok(&SharingBody::from(self.gateway.policies().sharing(&self.target()?.id))))
    }

    pub async fn share(&self, body: &mut Body) -> Result<HttpResponse, ApiError> {
        self.must_own_api()?;
        let SharingBody { sharing, namespaces } = self.read(body).await?;
        let sharing = match (sharing, namespaces.is_empty()) {
            (Mode::Private, true) => Sharing::Private,
            (Mode::Public, true) => Sharing::Public,
            (Mode::Namespaces, _) => Sharing::Namespaces(namespaces),
            (_, false) => return Err(ApiError::bad_request("A list of 'namespaces' needs the sharing 'namespaces'.")),
        };
        self.write(async |target| self.gateway.policies().share(&target, sharing.clone()).await).await?;
        Ok(respond::ok(&SharingBody::from(sharing)))
    }

    pub fn shared(&self) -> Result<HttpResponse, ApiError> {
        let shared = self.gateway.policies().shared_with(&self.call.caller.namespace);
        self.page("sharedapis", &shared, |api| {
            let url = self.gateway.policy_target(&api.owner, &api.base_path).map(|target| target.url);
            json!({ "owner": api.owner, "api": api.base_path, "url": url })
        })
    }

    fn owner(&self) -> Result<EntityName, ApiError> {
        self.call.namespace(self.call.query.get("owner").unwrap_or("_"))
    }

    fn must_own_api(&self) -> Result<(), ApiError> {
        let owner = self.owner()?;
        self.call.must_own(&owner, &owner)
    }

    fn target(&self) -> Result<Target, ApiError> {
        let missing = || ApiError::bad_request("The query parameter 'api' is required: the API's base path or name.");
        let api = self.call.query.get("api").ok_or_else(missing)?;
        Ok(self.gateway.policy_target(&self.owner()?, api).ok_or(KeyError::NotShared)?)
    }

    /// Runs `write` on current state, again after each conflict.
    async fn write<T>(&self, write: impl AsyncFn(Target) -> Result<T, KeyError>) -> Result<T, ApiError> {
        for _ in 0..ATTEMPTS {
            self.call.state.groups.up_to_date(PROPOSE_TIMEOUT).await?;
            match write(self.target()?).await {
                Err(KeyError::Conflict) => {}
                outcome => return Ok(outcome?),
            }
        }
        Err(KeyError::Conflict.into())
    }

    /// An empty body counts as an empty object.
    async fn read<T: DeserializeOwned>(&self, body: &mut Body) -> Result<T, ApiError> {
        let body = body.json(&self.call.caller.namespace, MAX_BODY).await?;
        let text = body.text()?.trim();
        serde_json::from_str(if text.is_empty() { "{}" } else { text }).map_err(ApiError::malformed)
    }

    fn page<T, B: Serialize>(
        &self,
        collection: &str,
        items: &[T],
        json: impl Fn(&T) -> B,
    ) -> Result<HttpResponse, ApiError> {
        let paging = self.call.query.paging(&self.call.state, collection)?;
        if paging.count {
            return Ok(respond::count(collection, paging.counted(items.len() as u64)));
        }
        Ok(respond::ok(&items.iter().skip(paging.skip).take(paging.limit).map(json).collect::<Vec<_>>()))
    }
}

fn shown_key(key: &KeyInfo) -> ApiKey {
    ApiKey {
        id: key.id.to_string(),
        name: key.name.clone(),
        namespace: key.namespace.to_string(),
        created: key.created_ms,
        enabled: key.enabled,
        key: None,
    }
}

impl From<Sharing> for SharingBody {
    fn from(sharing: Sharing) -> Self {
        match sharing {
            Sharing::Private => Self { sharing: Mode::Private, namespaces: BTreeSet::new() },
            Sharing::Namespaces(namespaces) => Self { sharing: Mode::Namespaces, namespaces },
            Sharing::Public => Self { sharing: Mode::Public, namespaces: BTreeSet::new() },
        }
    }
}

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        let code = match error {
            KeyError::Propose(error) => return error.into(),
            KeyError::NotShared | KeyError::UnknownKey => ErrorCode::NotFound,
            KeyError::InvalidName | KeyError::TooManyNamespaces => ErrorCode::BadRequest,
            KeyError::NoKeyPolicy | KeyError::TooManyKeys { .. } | KeyError::Conflict => ErrorCode::Conflict,
        };
        Self::new(code, error.to_string())
    }
}
