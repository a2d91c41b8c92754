//! Replaces the containers of a function on all nodes. Nothing is stored, because a node that is down has no containers.

use std::time::Duration;

use protocol::{
    FullyQualifiedName,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::task::boxed;

use super::Invoker;
use crate::MemberAnswer;

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct RestartAction(FullyQualifiedName);

impl PeerCall for RestartAction {
    const CALL: Call = Call::RESTART_ACTION;
    /// The number of containers.
    type Answer = u64;
}

#[derive(Debug, Default)]
pub struct Restarted {
    pub containers: u64,
    /// The nodes that may still run old containers, each as "Node 'name' is down".
    pub missed: Vec<String>,
}

pub struct ActionRestarts<'a>(pub &'a Invoker);

impl ActionRestarts<'_> {
    /// Registers the handler for other nodes.
    pub fn serve(&self) {
        let context = &self.0.0.context;
        let pools = context.pools.clone();
        let restart = move |_, RestartAction(action)| std::future::ready(pools.restart(&action) as u64);
        context.groups.peers().serve(&context.background, restart);
    }

    /// Afterwards, no new call of `action` runs in a container that it had before, except on the missed nodes.
    ///
    /// # Errors
    /// If the list of nodes cannot be read.
    #[boxed]
    pub async fn restart(&self, action: &FullyQualifiedName) -> Result<Restarted, String> {
        let context = &self.0.0.context;
        let here = |RestartAction(action)| std::future::ready(context.pools.restart(&action) as u64);
        let mut restarted = Restarted::default();
        for MemberAnswer { name, answer, .. } in
            context.ask_members(TIMEOUT, |_| RestartAction(action.clone()), here).await?
        {
            match answer {
                Ok(containers) => restarted.containers += containers,
                Err(reason) => restarted.missed.push(format!("Node '{name}' {reason}")),
            }
        }
        Ok(restarted)
    }
}
