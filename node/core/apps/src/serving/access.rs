//! Which callers an app admits. A request is checked when it arrives, and a stream for as long as it is open.

use std::{sync::Arc, time::Duration};

use protocol::{EntityName, FullyQualifiedName, app::ingress::AppAccess};
use whisp_base::clock;
use whisp_entities::auth::{KeyHolder, Role};

use super::{Apps, Target};

/// Who sends a request to an app. Cheap to clone.
#[derive(Clone)]
pub enum AppCaller {
    Anonymous,
    Key(Arc<KeyHolder>),
    /// A person whose browser has signed in to the app.
    Browser(Arc<KeyHolder>),
    /// A container of this action or app.
    Code(Arc<FullyQualifiedName>),
}

/// What a stream keeps of its request, to check its access again.
#[derive(Clone)]
pub struct Admission {
    pub caller: AppCaller,
    /// How long a node that is cut off from its cluster relies on the keys that it knows.
    pub isolated_serving: Duration,
}

impl AppCaller {
    /// Whether an app of `namespace` with this `access` admits the caller.
    pub fn may_reach(&self, namespace: &EntityName, access: AppAccess) -> bool {
        match self {
            _ if access == AppAccess::Public => true,
            Self::Anonymous => false,
            Self::Key(holder) => holder.namespace() == namespace && holder.role() >= Role::Invoker,
            Self::Browser(holder) => holder.namespace() == namespace && access == AppAccess::Team,
            Self::Code(action) => action.path.namespace == *namespace,
        }
    }
}

impl Apps {
    /// Whether the caller's key or sign-in has ended, or the app no longer admits the caller.
    pub(super) async fn has_lost_access(&self, target: &Target, admission: &Admission) -> bool {
        let context = &self.0.context;
        if let AppCaller::Key(holder) | AppCaller::Browser(holder) = &admission.caller {
            let is_cut_off = context.groups.fresh(admission.isolated_serving).await.is_err();
            if is_cut_off || !context.keys.is_current(holder, clock::unix_ms()) {
                return true;
            }
        }
        let name = target.action.action.fqn();
        let newest = self.resolve(&name, None).await;
        newest.is_ok_and(|newest| !admission.caller.may_reach(&name.path.namespace, newest.ingress.access))
    }
}
