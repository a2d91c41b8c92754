//! Says which functions cannot keep their `min-warm` containers up, for the namespace's incidents.

use std::{collections::HashMap, time::Duration};

use protocol::{
    FullyQualifiedName,
    incident::Finding,
    peer::{Call, PeerCall},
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

/// What one node has seen of a function's `min-warm` containers. The later variant prevails among its pools.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum MinimumState {
    /// The node has no such container, or has not watched one for long enough, as after a restart or an update.
    #[default]
    Unknown,
    Stable,
    Failing,
}

/// The states of the functions that have a minimum on this node.
#[derive(Default)]
pub(in crate::invoker) struct MinimumStates(HashMap<FullyQualifiedName, MinimumState>);

/// Asks a node for the state of the function's containers.
#[derive(Serialize, Deserialize)]
struct GetMinimumState(FullyQualifiedName);

impl PeerCall for GetMinimumState {
    const CALL: Call = Call::GET_MINIMUM_STATE;
    type Answer = MinimumState;
}

#[derive(Clone)]
pub struct MinWarmHealth(pub Invoker);

impl MinWarmHealth {
    /// The functions whose containers keep failing on this node.
    pub fn failing_here(&self) -> Vec<FullyQualifiedName> {
        let states = self.0.0.minimum_states.lock();
        let failing = states.0.iter().filter(|(_, state)| **state == MinimumState::Failing);
        failing.map(|(name, _)| name.clone()).collect()
    }

    fn state_here(&self, name: &FullyQualifiedName) -> MinimumState {
        self.0.0.minimum_states.lock().0.get(name).copied().unwrap_or_default()
    }

    /// `None` if the containers keep failing on no node, but none has stayed up either.
    ///
    /// # Errors
    /// If the function or the list of nodes cannot be read.
    pub async fn assess(&self, name: &FullyQualifiedName) -> Result<Option<Finding>, EntityError> {
        let context = &self.0.0.context;
        let action = context.entities.action(name, None).await?;
        if action.is_none_or(|action| whisp_containers::min_warm::of(&action.action).unwrap_or(0) == 0) {
            return Ok(Some(Finding::Dismissed));
        }
        let here = |call: GetMinimumState| std::future::ready(self.state_here(&call.0));
        let answers = context.ask_members(PEER_TIMEOUT, |_| GetMinimumState(name.clone()), here).await;
        let answers = answers.map_err(EntityError::Unavailable)?;
        let nodes_in = |state: MinimumState| answers.iter().filter(|member| member.answer == Ok(state)).count() as u64;
        Ok(match nodes_in(MinimumState::Failing) {
            0 => (nodes_in(MinimumState::Stable) > 0).then_some(Finding::Healthy),
            count => Some(Finding::Down { message: MESSAGE.to_owned(), count }),
        })
    }

    pub(crate) fn serve(self) {
        let context = std::sync::Arc::clone(&self.0.0.context);
        context
            .groups
            .peers()
            .serve(&context.background, move |_, call: GetMinimumState| std::future::ready(self.state_here(&call.0)));
    }

    /// Looks at the `pools` that have a minimum. An app's servers have an incident of their own.
    pub(super) fn observe<'a>(&self, pools: impl Iterator<Item = &'a PoolId>) {
        let mut states = MinimumStates::default();
        for pool in pools.filter(|pool| pool.workload == Workload::Function) {
            let state: &mut MinimumState = states.0.entry(pool.action.clone()).or_default();
            *state = self.state_of(pool).max(*state);
        }
        *self.0.0.minimum_states.lock() = states;
    }

    fn state_of(&self, pool: &PoolId) -> MinimumState {
        let pools = &self.0.0.context.pools;
        if pools.minimum_failures(pool) >= MIN_FAILURES {
            MinimumState::Failing
        } else if pools.is_minimum_stable(pool) {
            MinimumState::Stable
        } else {
            MinimumState::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::GetMinimumState>();
    }
}
