//! Says which functions cannot keep their `min-warm` containers up, for the namespace's incidents.

use std::time::Duration;

use protocol::{
    FullyQualifiedName,
    incident::Finding,
    peer::{Lane, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_containers::{PoolId, Workload};
use whisp_entities::EntityError;

use crate::Invoker;

/// Fewer failures in a row can be bad luck.
const MIN_FAILURES: u32 = 3;
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// The error itself may quote secrets, and viewers read this text.
const MESSAGE: &str =
    "Its containers fail to start, or exit soon afterwards without a call. Invoke it to see the error.";

/// Asks whether the function's containers keep failing on a node. It needs feature level 7.
#[derive(Serialize, Deserialize)]
struct IsMinimumFailing(FullyQualifiedName);

impl PeerCall for IsMinimumFailing {
    const ID: u16 = 302;
    const LANE: Lane = Lane::Invocations;
    type Answer = bool;
}

#[derive(Clone)]
pub struct MinWarmHealth(pub Invoker);

impl MinWarmHealth {
    /// The functions whose containers keep failing on this node.
    pub fn failing_here(&self) -> Vec<FullyQualifiedName> {
        self.0.0.failing_minimums.lock().clone()
    }

    /// # Errors
    /// If the function or the list of nodes cannot be read.
    pub async fn assess(&self, name: &FullyQualifiedName) -> Result<Finding, EntityError> {
        let context = &self.0.0.context;
        let action = context.entities.action(name, None).await?;
        if action.is_none_or(|action| whisp_containers::min_warm::of(&action.action).unwrap_or(0) == 0) {
            return Ok(Finding::Dismissed);
        }
        let here = |call: IsMinimumFailing| std::future::ready(self.failing_here().contains(&call.0));
        let answers = context.ask_members(PEER_TIMEOUT, |_| IsMinimumFailing(name.clone()), here).await;
        let answers = answers.map_err(EntityError::Unavailable)?;
        let count = answers.iter().filter(|member| member.answer == Ok(true)).count() as u64;
        Ok(if count == 0 { Finding::Healthy } else { Finding::Down { message: MESSAGE.to_owned(), count } })
    }

    pub(crate) fn serve(self) {
        let context = std::sync::Arc::clone(&self.0.0.context);
        context.groups.peers().serve(&context.background, move |_, call: IsMinimumFailing| {
            std::future::ready(self.failing_here().contains(&call.0))
        });
    }

    /// Looks at the `pools` that have a minimum. An app's servers have an incident of their own.
    pub(super) fn observe<'a>(&self, pools: impl Iterator<Item = &'a PoolId>) {
        let failures = |pool: &PoolId| self.0.0.context.pools.minimum_failures(pool);
        let failing = pools.filter(|pool| pool.workload == Workload::Function && failures(pool) >= MIN_FAILURES);
        let failing = failing.map(|pool| pool.action.clone()).collect();
        *self.0.0.failing_minimums.lock() = failing;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::IsMinimumFailing>();
    }
}
