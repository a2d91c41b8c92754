//! Finds calls that have no record yet, by their ID or by their [caller](protocol::called_by).
//!
//! Nodes are asked before the shard, because a blocking call that becomes accepted work is in the shard before it leaves its
//! node's table.

use std::time::Duration;

use protocol::{
    ActivationId, EntityName,
    called_by::{CallerQuery, OpenCalls},
    cancel::{Active, ActiveQuery},
    peer::{
        Call, PeerCall,
        leader::{Found, Query},
    },
};
use serde::{Deserialize, Serialize};
use whisp_cluster::raft::ProposeError;

use super::{Invoker, cancel::query_for};
use crate::context::ListActive;

/// Clients poll for records, and must not wait long for a node that has just failed.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks a node for the calls in its table.
#[derive(Serialize, Deserialize)]
struct ListCallsOf(CallerQuery);

impl PeerCall for ListCallsOf {
    const CALL: Call = Call::LIST_CALLS_OF;
    type Answer = Vec<Active>;
}

/// The queued and running calls of all namespaces. It lacks the blocking calls of unreachable nodes.
#[derive(Clone, Copy)]
pub struct UnfinishedCalls<'a>(pub &'a Invoker);

impl UnfinishedCalls<'_> {
    /// The accepted work that `id` is a part of.
    ///
    /// # Errors
    /// [`ProposeError`] if the shard cannot be read now; so for the methods below.
    pub async fn find_accepted(
        &self,
        namespace: &EntityName,
        id: ActivationId,
    ) -> Result<Option<Active>, ProposeError> {
        Ok(self.0.activations().unfinished(query_for(namespace, id)).await?.pop())
    }

    /// The work that `id` is a part of. Unlike [`Invoker::find_active`], it finds a flow inside another.
    pub async fn find(&self, namespace: &EntityName, id: ActivationId) -> Result<Option<Active>, ProposeError> {
        let call = ListActive(query_for(namespace, id));
        let answers = self.0.call_peers(&call, PEER_TIMEOUT).await;
        let mut reports: Vec<Active> = self.0.active_here(&call.0);
        reports.extend(answers.into_iter().flatten().flatten());
        reports.extend(self.find_accepted(namespace, id).await?);
        Ok(ActiveQuery { id: None, ..call.0 }.select(reports).pop())
    }

    /// The calls that `query` selects. Needs [`protocol::called_by::LEVEL`].
    pub async fn made_by(&self, query: CallerQuery) -> Result<OpenCalls, ProposeError> {
        let call = ListCallsOf(query.clone());
        let answers = self.0.call_peers(&call, PEER_TIMEOUT).await;
        let is_partial = answers.iter().any(Option::is_none);
        let mut reports: Vec<Active> = self.made_here(&query);
        reports.extend(answers.into_iter().flatten().flatten());
        let all = ActiveQuery { namespace: query.namespace.clone(), id: None, name: None, limit: u32::MAX };
        let groups = &self.0.0.context.groups;
        let Found::OpenCalls(open) = groups.query(groups.shard_of(&all.namespace), Query::OpenCalls(query)).await?
        else {
            return Err(ProposeError::Fatal("unexpected reply to a query of a caller's calls".to_owned()));
        };
        reports.extend(open.active);
        Ok(OpenCalls { delayed: open.delayed, active: all.select(reports), is_partial: is_partial || open.is_partial })
    }

    fn made_here(&self, query: &CallerQuery) -> Vec<Active> {
        let context = &self.0.0.context;
        context.active.calls_of(&query.namespace, &query.callers, context.groups.node())
    }

    /// Registers the handler for other nodes' searches.
    pub(super) fn serve(&self) {
        let (context, invoker) = (&self.0.0.context, self.0.clone());
        context.groups.peers().serve(&context.background, move |_, call: ListCallsOf| {
            std::future::ready(UnfinishedCalls(&invoker).made_here(&call.0))
        });
    }
}
