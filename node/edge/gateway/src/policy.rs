//! Who may call an API, and how often. This enforces the policies that `whisp-api-spec` reads from a document.
//!
//! | module | job |
//! | --- | --- |
//! | `admission` | decides on one request |
//! | `keys` | issues, lists and revokes keys, and stores who may issue them |
//! | `jwt` | validates bearer tokens |
//! | `rate` | enforces rate limits across the cluster |

mod admission;
mod jwt;
mod keys;
mod rate;

use std::{borrow::Cow, sync::Arc};

use protocol::EntityName;
use tokio::runtime::Handle;
pub use whisp_api_spec::policy::{ApiPolicy, OperationPolicy, PolicyError, is_identity_header};
use whisp_base::task::boxed;
use whisp_cluster::raft::Groups;
use whisp_egress::Egress;
use whisp_oidc::Issuers;
use whisp_transport::liveness::Members;

pub(crate) use self::keys::has_keys_or_shares;
pub use self::{
    admission::{Admitted, Rejection},
    keys::{IssuedKey, KEY_PREFIX, KeyError, KeyId, KeyInfo, SharedApi, Sharing, Target, namespace_removal, removal},
};
use self::{keys::Keys, rate::Limiter};

/// Identifies an API from its creation to its deletion. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiId {
    owner: EntityName,
    id: Arc<str>,
}

impl ApiId {
    /// `id` must be unique in the cluster, never reused, and free of `/`.
    pub fn new(owner: &EntityName, id: &str) -> Self {
        Self { owner: owner.clone(), id: id.into() }
    }
}

/// The parts of a request that can hold credentials.
pub trait Credentials {
    fn header(&self, lower_case_name: &str) -> Option<&str>;
    /// The percent-decoded value.
    fn query_parameter(&self, name: &str) -> Option<Cow<'_, str>>;
}

/// Enforces policies on this node. Cheap to clone.
#[derive(Clone)]
pub struct Policies(Arc<Inner>);

struct Inner {
    keys: Keys,
    issuers: Issuers,
    limiter: Limiter,
}

impl Policies {
    /// Loads the keys and starts answering other nodes on `runtime`, until `groups` shut down.
    pub fn start(groups: &Groups, members: Members, egress: Egress, runtime: &Handle) -> Self {
        Self(Arc::new(Inner {
            keys: Keys::start(groups),
            issuers: Issuers::new(Arc::new(egress), runtime.clone()),
            limiter: Limiter::start(groups, members, runtime),
        }))
    }

    /// Checks what parsing cannot: that every issuer of `policy` publishes usable keys.
    ///
    /// # Errors
    /// [`PolicyError`] with the issuer and the cause.
    #[boxed]
    pub async fn verify(&self, policy: &ApiPolicy) -> Result<(), PolicyError> {
        for token in &policy.tokens {
            if let Err(cause) = self.0.issuers.keys(&token.issuer, None).await {
                return Err(PolicyError(format!("Cannot load the keys of issuer '{}': {cause}.", token.issuer.url)));
            }
        }
        Ok(())
    }
}
