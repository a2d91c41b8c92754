//! Asks every member of the cluster for what only that node knows.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use protocol::{NodeId, peer::PeerCall};
use whisp_base::task;
use whisp_transport::peers::PeerError;

use super::Context;

const UNSERVED: &str = "is starting or runs an older version";

pub struct MemberAnswer<T> {
    pub node: NodeId,
    pub name: String,
    /// The error continues "Node 'name' ".
    pub answer: Result<T, String>,
}

impl<T> MemberAnswer<T> {
    /// Whether the node was reached, but does not know the call.
    pub fn is_unserved(&self) -> bool {
        self.answer.as_ref().is_err_and(|reason| reason == UNSERVED)
    }
}

impl Context {
    /// Sends `call` to every member of the cluster; `here` answers for this one.
    ///
    /// # Errors
    /// If the list of nodes cannot be read.
    pub async fn ask_members<C: PeerCall, F: Future<Output = C::Answer>>(
        &self,
        timeout: Duration,
        call: impl Fn(NodeId) -> C,
        here: impl Fn(C) -> F,
    ) -> Result<Vec<MemberAnswer<C::Answer>>, String> {
        let live = self.live_peers().await;
        let mut members = self.groups.node_table().map_err(|error| error.to_string())?.value.0;
        members.retain(|member| !member.removed);
        let (groups, live, call, here) = (&self.groups, &live, &call, &here);
        let ask = move |node: NodeId| async move {
            let silent = "did not answer".to_owned();
            if node == groups.node() {
                tokio::time::timeout(timeout, here(call(node))).await.map_err(|_| silent)
            } else if live.contains(&node) {
                groups.peers().call(node, &call(node), timeout).await.map_err(|error| match error {
                    PeerError::Unserved(_) => UNSERVED.to_owned(),
                    _ => silent,
                })
            } else {
                // Waiting for a dead node would delay every poll.
                Err("is down".to_owned())
            }
        };
        let calls: Vec<_> = members.iter().map(|member| ask(member.node)).collect();
        let outcomes = join_all(calls).await;
        let answers = members.into_iter().zip(outcomes);
        Ok(answers.map(|(member, answer)| MemberAnswer { node: member.node, name: member.name, answer }).collect())
    }

    /// The peers that are live in gossip or have a session. Gossip alone misses a node that is slow or has just
    /// started.
    pub async fn live_peers(&self) -> BTreeSet<NodeId> {
        let groups = &self.groups;
        let mut nodes: BTreeSet<NodeId> = self.members.live().iter().map(|member| member.node).collect();
        let meta = groups.store().meta();
        if let Ok(Ok(sessions)) = task::blocking(move || meta.sessions()).await {
            nodes.extend(sessions.iter().filter(|newest| newest.open).map(|newest| newest.session.node));
        }
        nodes.remove(&groups.node());
        nodes
    }
}
