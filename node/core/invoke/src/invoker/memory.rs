//! Tells operators and tenants about [shortages](crate::shortage) of memory.

use protocol::{ActivationId, EntityName};
use whisp_admin_api::{Audience, MemoryUsage};

use super::Invoker;
use crate::shortage::{Shortage, WaitReasons};

impl Invoker {
    /// Visits every action.
    pub fn memory_usage(&self) -> MemoryUsage {
        self.0.scheduler.shortages.memory_usage()
    }

    /// This node's latest refusal or long wait for memory, if it is recent.
    pub fn memory_shortage(&self) -> Option<Shortage> {
        self.0.scheduler.shortages.recent_shortage()
    }

    /// Sentences for the caller of `id`, if its wait has just timed out for lack of memory.
    pub fn explain_timeout(&self, namespace: &EntityName, id: ActivationId) -> Option<String> {
        Some(self.0.scheduler.shortages.take_timeout(id)?.explain("The action", Audience::Tenant(namespace)))
    }

    pub async fn wait_reasons(&self, namespace: &EntityName) -> WaitReasons {
        WaitReasons::collect(&self.0.context, &self.0.scheduler.shortages, namespace).await
    }
}
