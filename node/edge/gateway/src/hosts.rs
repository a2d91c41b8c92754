//! The host names of apps: labels under the apps domain, and granted domains that are bound to an app.
//!
//! - `names`: the apps domain and the cluster's own names.
//! - `stored`: the replicated documents.
//! - `manage`: claiming, binding and releasing.

mod manage;
mod names;
pub(crate) mod stored;

use std::sync::Arc;

use protocol::{EntityName, FullyQualifiedName};

pub(crate) use self::manage::retire_all;
pub use self::{
    manage::{HostError, list, release},
    names::{DEFAULT_APPS_DOMAIN, HostNames, parse_apps_domain},
    stored::{CLAIMS, Claim},
};
use crate::Gateway;

/// What serves a host name that is reserved for apps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AppHost {
    /// This action, which may not exist.
    Bound(Arc<FullyQualifiedName>),
    Unbound,
}

/// A [`Claim`] in the routing table.
pub(crate) struct Route {
    pub namespace: EntityName,
    pub action: Option<Arc<FullyQualifiedName>>,
}

impl From<Claim> for Route {
    fn from(claim: Claim) -> Self {
        Self { namespace: claim.namespace, action: claim.action.map(Arc::new) }
    }
}

impl Gateway {
    /// Whether [`Self::app_at`] can find anything.
    pub fn may_have_apps(&self) -> bool {
        self.0.table.has_hosts() || !self.0.names.is_local()
    }

    /// What serves `host`, which is in lower case and has no port. `None`: the REST API or the gateway does.
    pub fn app_at(&self, host: &str) -> Option<AppHost> {
        let (names, host) = (&self.0.names, host.strip_suffix('.').unwrap_or(host));
        if !host.contains('.') || names.is_own(host) {
            return None;
        }
        self.0.table.app_at(host, names)
    }

    /// Whether any namespace may claim `host` as a label while it is free.
    pub fn is_claimable(&self, host: &str) -> bool {
        let names = &self.0.names;
        names.label_of(host).is_some() && !names.is_own(host) && self.domain_owner(host).is_none()
    }

    pub fn host_names(&self) -> &HostNames {
        &self.0.names
    }

    /// The labels and domains that lead to actions of `namespace`, sorted.
    pub fn hosts(&self, namespace: &EntityName) -> Vec<(String, Arc<FullyQualifiedName>)> {
        self.0.table.hosts(namespace)
    }
}
