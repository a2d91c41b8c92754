//! Counts and ends a namespace's containers on all nodes.

use std::time::Duration;

use futures_util::future::BoxFuture;
use protocol::{
    EntityName,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_cluster::raft::ProposeError;
use whisp_invoke::{MemberAnswer, NodePurges};

use super::require_no_user;
use crate::admin::AdminState;

/// A container that outlasts this has a call, and the next survey finds it.
const END_TIMEOUT: Duration = Duration::from_secs(8);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Step {
    Count,
    End,
}

#[derive(Serialize, Deserialize)]
struct PurgeContainers(EntityName, Step);

impl PeerCall for PurgeContainers {
    const CALL: Call = Call::PURGE_CONTAINERS;
    /// The number of containers after the step.
    type Answer = Result<u64, String>;
}

/// The answers of the nodes that serve the call.
pub(super) async fn count(admin: &AdminState, namespace: &EntityName) -> Result<Vec<MemberAnswer<u64>>, ProposeError> {
    let mut answers = everywhere(admin, namespace, Step::Count).await?;
    answers.retain(|member| !member.is_unserved());
    Ok(answers)
}

/// Waits for the containers to end, for a limited time. The next survey finds what is left.
pub(super) async fn end(admin: &AdminState, namespace: &EntityName) -> Result<(), ProposeError> {
    everywhere(admin, namespace, Step::End).await.map(drop)
}

async fn everywhere(
    admin: &AdminState,
    namespace: &EntityName,
    step: Step,
) -> Result<Vec<MemberAnswer<u64>>, ProposeError> {
    let call = |_| PurgeContainers(namespace.clone(), step);
    let asked = admin.nodes.invoker.ask_members(CALL_TIMEOUT, "failed", call, |_, call| here(admin.clone(), call));
    asked.await.map_err(ProposeError::Fatal)
}

pub(super) fn serve_peers(admin: &AdminState, runtime: &Handle) {
    let state = admin.clone();
    admin.nodes.groups.peers().serve(runtime, move |_, call| here(state.clone(), call));
}

fn here(
    admin: AdminState,
    PurgeContainers(namespace, step): PurgeContainers,
) -> BoxFuture<'static, Result<u64, String>> {
    Box::pin(async move {
        let purges = NodePurges(&admin.nodes.invoker);
        if let Step::End = step {
            // The call may have been delayed.
            require_no_user(&admin, &namespace).await.map_err(|error| error.to_string())?;
            let generation = purges.generations().current(&namespace).number;
            let _ = tokio::time::timeout(END_TIMEOUT, purges.end_containers(&namespace, generation)).await;
        }
        Ok(purges.count_containers(&namespace) as u64)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_call_is_frozen() {
        whisp_testkit::frozen::assert_call::<PurgeContainers>();
    }
}
