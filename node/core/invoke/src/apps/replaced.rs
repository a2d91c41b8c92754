//! Stops the servers that no new request will reach. A paused one would keep its connections and database locks.

use std::{fmt, sync::Arc, time::Duration};

use protocol::{EntityName, FullyQualifiedName, command::MetaKey, document::Table};
use whisp_base::background::{Controller, PassError, loops::REPLACED_SERVERS};

use super::Apps;
use crate::{context::Context, launch::replaced::is_replaced};

/// Lets requests that were routed before a change reach their containers, and batches changes.
const DELAY: Duration = Duration::from_millis(250);

/// Whose servers a change may have replaced.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Affected {
    Namespace(EntityName),
    /// A deleted user no longer names their namespaces.
    AllNamespaces,
}

impl Affected {
    fn by(key: &MetaKey) -> Option<Self> {
        match key {
            MetaKey::Entity(name) => Some(Self::Namespace(name.path.namespace.clone())),
            MetaKey::Document(Table::ACTION_HISTORIES | Table::APP_ROLLOUTS | Table::SECRETS, name) => {
                Some(Self::Namespace(FullyQualifiedName::parse(name).ok()?.path.namespace))
            }
            MetaKey::Subject(_) => Some(Self::AllNamespaces),
            _ => None,
        }
    }
}

impl fmt::Display for Affected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Namespace(namespace) => write!(f, "namespace {namespace}"),
            Self::AllNamespaces => f.write_str("all namespaces"),
        }
    }
}

struct ReplacedServers(Arc<Context>);

impl Controller for ReplacedServers {
    type Key = Affected;

    const MAX_IN_FLIGHT: usize = 4;

    async fn full_pass(&self) -> Result<Vec<Affected>, PassError> {
        Ok(vec![Affected::AllNamespaces])
    }

    async fn reconcile(&self, affected: &[Affected]) -> Result<(), PassError> {
        tokio::time::sleep(DELAY).await;
        let includes = |wanted: Affected| affected.binary_search(&wanted).is_ok();
        for (key, _) in self.0.pools.app_containers() {
            let namespace = Affected::Namespace(key.action.path.namespace.clone());
            if (includes(namespace) || includes(Affected::AllNamespaces))
                && !key.workload.is_command()
                && let Some(is_replaced) = REPLACED_SERVERS.isolate(&key.action, is_replaced(&self.0, &key)).await
            {
                self.0.pools.set_obsolete(&key, is_replaced);
            }
        }
        Ok(())
    }
}

impl Apps {
    /// Checks this node's servers after each change of their entities, secrets and users.
    pub(super) fn stop_replaced_servers(&self) {
        let context = &self.0.context;
        let state = (Arc::clone(context), context.groups.changed_keys(Affected::by));
        REPLACED_SERVERS.spawn(&context.background, state, |(context, changed)| async move {
            let controller = ReplacedServers(Arc::clone(&context));
            context.stopping.run_until_cancelled(REPLACED_SERVERS.control(&controller, &changed)).await;
        });
    }
}
