//! Direct calls with an ordering key. Each is accepted work, even if its caller waits.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use protocol::{
    ActivationId, EntityName,
    call::CallChain,
    called_by,
    idempotency::KeyClaim,
    ordering::{OrderingKeys, OrderingTerms, status::KeyQuery},
};
use whisp_cluster::raft::ProposeError;
use whisp_entities::{EntityError, auth::AdmittedInput};

use super::Invoker;
use crate::{Invocation, InvocationError, config::StoreLevel, context::DetachOnDrop, job::Job};

/// Where a request for a call comes from.
pub struct CallSource<'a> {
    pub peer: SocketAddr,
    /// The namespace in which the call runs. Only an activation in it can be its [caller](called_by).
    pub namespace: &'a EntityName,
    /// The caller that the request names.
    pub named: Option<ActivationId>,
}

impl Invoker {
    /// The terms on which `invocation` is ordered by `key`.
    ///
    /// # Errors
    /// If the namespace's limits cannot be read.
    pub async fn call_ordering(&self, invocation: &Invocation, key: &str) -> Result<OrderingTerms, EntityError> {
        let limit = self.0.backlog.ordering_limit(&invocation.caller.namespace).await?;
        Ok(OrderingTerms { action: invocation.action.action.fqn(), keys: OrderingKeys::single(key), limit })
    }

    /// Accepts `invocation` behind the work of its key, and binds `claim` to it. A flow is expanded when its turn comes.
    /// The work continues if this future is dropped.
    ///
    /// # Errors
    /// [`InvocationError`]. After [`InvocationError::NotRecorded`], the work may still run.
    pub async fn accept_ordered(
        &self,
        invocation: AdmittedInput<Invocation>,
        terms: OrderingTerms,
        claim: Option<KeyClaim>,
    ) -> Result<ActivationId, InvocationError> {
        let (context, backlog) = (&self.0.context, Arc::clone(&self.0.backlog));
        let _under_way = context.enter()?;
        let keeps_input = invocation.blocking.is_none();
        let (work, action) = self.new_work(invocation);
        let id = work.activation_id;
        let permit = context.reserve_arguments(&work)?;
        let job = Job { ordering: Some(Box::new(terms)), keeps_input, ..Job::new(work, None) };
        DetachOnDrop::new(backlog.accept(job, Some(action), permit, claim), &context.tasks).await?;
        Ok(id)
    }

    /// The activation that holds `key`, if it waits for `invocation`. Reads the shard only for a call with a chain.
    ///
    /// # Errors
    /// If the shard cannot be read now.
    pub async fn waiting_holder(
        &self,
        invocation: &Invocation,
        key: &str,
    ) -> Result<Option<ActivationId>, ProposeError> {
        let chain = &invocation.lineage.chain;
        if !chain.has_holders() {
            return Ok(None);
        }
        let query = KeyQuery {
            namespace: invocation.caller.namespace.clone(),
            action: Some(invocation.action.action.fqn()),
            key: Some(key.to_owned()),
            limit: 1,
        };
        let status = self.activations().ordering_keys(query).await?.oldest.pop();
        Ok(status.filter(|status| chain.contains(status.head.current.id)).map(|status| status.head.root.id))
    }

    /// The chain of a call from `source`, whose caller may `wait` for it. Unless that is one of this node's containers,
    /// the holders are those that the request has `sent`.
    ///
    /// # Errors
    /// If too many activations wait for the call.
    pub async fn chain_of_request(
        &self,
        source: CallSource<'_>,
        sent: impl FnOnce() -> Option<CallChain>,
        received_ms: u64,
        wait: Option<Duration>,
    ) -> Result<CallChain, InvocationError> {
        let (context, peer) = (&self.0.context, source.peer);
        let caller = if peer.ip().is_loopback() { None } else { Some(context.pools.note_call_from(peer).await) };
        let mut chain = CallChain::default();
        if let Some(wait) = wait
            && let Some(holders) = caller.as_ref().and_then(|(address, _)| context.callers.get(*address)).or_else(sent)
        {
            chain = holders.for_blocking_call(received_ms, wait.as_millis() as u64);
        }
        // Only the request of a container has a parent, so no other one searches the table.
        let container = caller.as_ref().filter(|(_, parentage)| parentage.parent.is_some());
        let found = source.named.or_else(|| context.active.at_address(source.namespace, container?.0));
        chain.called_by = found.filter(|_| context.groups.has_level(called_by::LEVEL));
        chain.parentage = caller.map(|(_, parentage)| parentage).unwrap_or_default();
        if wait.is_none_or(|wait| wait.is_zero()) {
            chain.parentage.detach();
        }
        if chain.parentage.waiting > 0 {
            let allowed = *context.max_call_depth;
            if u32::from(chain.parentage.waiting) > allowed {
                return Err(InvocationError::TooDeep { allowed });
            }
        }
        Ok(chain)
    }

    /// Whether the accepted work of `namespace` gets a stored record however it ends.
    pub fn stores_every_record(&self, namespace: &EntityName) -> bool {
        let context = &self.0.context;
        let limits = context.entities.limits_in_effect(namespace);
        matches!(context.config.store_accepted, StoreLevel::StoreAlways) && limits.store_activations.unwrap_or(true)
    }
}
