//! Accepts, lists and cancels [delayed calls](protocol::delay). Their shard starts them, so no node owns one while it waits.

mod metrics;

use std::sync::Arc;

use prometheus_client::{metrics::counter::Counter, registry::Registry};
use protocol::{
    ActivationId, EntityName,
    command::{ShardOp, ShardReply},
    delay::{
        AcceptDelayed, DelayOp, DelayReply, DelayedCall, DelayedPage, DelayedQuery, DelayedSelection, DelayedSize,
    },
    idempotency::{KeyClaim, KeyDigest},
    peer::leader::{Found, Query},
    work::NewWork,
};
use whisp_base::live::LiveSetting;
use whisp_cluster::raft::{Groups, ProposeError};
use whisp_entities::auth::AdmittedInput;

use super::Invoker;
use crate::{
    Invocation, InvocationError,
    backlog::acceptance::{Proposed, with_key},
    job::Job,
};

/// One commit cancels at most this many calls.
const CANCEL_BATCH: u32 = 256;

/// The limit on each namespace's delayed calls.
pub struct DelayQuota {
    limit: LiveSetting<DelayedSize>,
    refusals: Counter,
}

impl DelayQuota {
    /// Also registers the metrics of delayed calls.
    pub fn register(groups: Groups, limit: LiveSetting<DelayedSize>, registry: &mut Registry) -> Self {
        let refusals = Counter::default();
        metrics::register(registry, groups, refusals.clone());
        Self { limit, refusals }
    }
}

/// The delayed calls of all namespaces.
#[derive(Clone, Copy)]
pub struct DelayedCalls<'a>(pub &'a Invoker);

impl DelayedCalls<'_> {
    /// Accepts `invocation`, which starts at `due_ms`, and binds `key` to it. It replaces the waiting call that has `delay_key`.
    ///
    /// # Errors
    /// After [`InvocationError::NotRecorded`], the call may still run.
    pub async fn accept(
        &self,
        invocation: AdmittedInput<Invocation>,
        due_ms: u64,
        delay_key: Option<KeyDigest>,
        key: Option<KeyClaim>,
        quota: &DelayQuota,
    ) -> Result<ActivationId, InvocationError> {
        let (context, backlog) = (&self.0.0.context, &self.0.0.backlog);
        let _under_way = context.enter()?;
        let (mut work, action) = self.0.new_work(invocation);
        let id = ActivationId::new(due_ms);
        work.activation_id = id;
        context.check_space(&work.namespace)?;
        let _permit = context.reserve_arguments(&work)?;
        let job = Job { keeps_input: true, ..Job::new(work, None) };
        let terms = backlog.terms_of(&job, Some(&action)).await;
        let NewWork { work, if_lost, .. } = backlog.delayed_work(&job, &action, terms);
        let limit: DelayedSize = *quota.limit;
        let call = Box::new(AcceptDelayed { work, if_lost, limit });
        let op = ShardOp::Delay(Arc::new(match delay_key {
            Some(key) => DelayOp::Replace { call, key },
            None => DelayOp::Accept(call),
        }));
        // A repeat must find the call for as long as it waits.
        let delay_ms = due_ms.saturating_sub(job.work.received_ms);
        let key = key.map(|claim| KeyClaim { ttl_ms: claim.ttl_ms + delay_ms, ..claim });
        match self.propose(&job.work.namespace, with_key(op, id, key.as_ref())).await {
            Ok(ShardReply::Accepted | ShardReply::Duplicate) => Ok(id),
            Ok(ShardReply::Delay(DelayReply::Full(size))) => {
                quota.refusals.inc();
                Err(InvocationError::DelayedCallsFull { size, limit })
            }
            refused => Err(backlog.refusal(refused.map(|reply| Proposed { reply, session: None }))),
        }
    }

    /// The calls that `query` selects.
    ///
    /// # Errors
    /// [`ProposeError`] if no leader answers in time; so for the methods below.
    pub async fn page(&self, query: DelayedQuery) -> Result<DelayedPage, ProposeError> {
        let groups = self.groups();
        match groups.query(groups.shard_of(&query.namespace), Query::Delayed(query)).await? {
            Found::Delayed(page) => Ok(page),
            _ => Err(ProposeError::Fatal("unexpected reply to a query of delayed calls".to_owned())),
        }
    }

    pub async fn get(&self, namespace: &EntityName, id: ActivationId) -> Result<Option<DelayedCall>, ProposeError> {
        let page = self.page(query(namespace, DelayedSelection::Id(id), 1)).await?;
        Ok(page.calls.into_iter().next().map(|(_, call)| call))
    }

    /// The number of waiting calls, of the action `name` or of all.
    pub async fn count(&self, namespace: &EntityName, name: Option<String>) -> Result<u64, ProposeError> {
        let selection = name.map_or(DelayedSelection::All, DelayedSelection::Count);
        Ok(self.page(query(namespace, selection, 0)).await?.size.count)
    }

    /// Cancels the call `id`. Returns false if it does not wait, as after its due time.
    pub async fn cancel(&self, namespace: &EntityName, id: ActivationId) -> Result<bool, ProposeError> {
        // The read spares the cancellation of other work a commit.
        Ok(self.get(namespace, id).await?.is_some()
            && self.cancel_ids(namespace, vec![id], self.stores(namespace)).await? > 0)
    }

    /// Cancels the waiting call that has `key`, and returns 1 if there is one.
    ///
    /// The op names the call by its ID, because a repeated proposal must not cancel a later call with the key.
    pub async fn cancel_key(&self, namespace: &EntityName, key: KeyDigest) -> Result<u64, ProposeError> {
        let ids = self.batch(namespace, DelayedSelection::Key(key)).await?;
        self.cancel_ids(namespace, ids, self.stores(namespace)).await
    }

    /// Cancels one batch of the calls of the action `name` that follow the call `after`. Returns their number, and where
    /// the next batch begins if there may be one.
    pub async fn cancel_batch(
        &self,
        namespace: &EntityName,
        name: &str,
        after: Option<ActivationId>,
    ) -> Result<(u64, Option<ActivationId>), ProposeError> {
        let ids = self.batch(namespace, DelayedSelection::Name { name: name.to_owned(), after }).await?;
        let next = ids.last().copied().filter(|_| ids.len() == CANCEL_BATCH as usize);
        Ok((self.cancel_ids(namespace, ids, self.stores(namespace)).await?, next))
    }

    /// The IDs of the first calls of `selection`, as many as one commit cancels.
    pub async fn batch(
        &self,
        namespace: &EntityName,
        selection: DelayedSelection,
    ) -> Result<Vec<ActivationId>, ProposeError> {
        let page = self.page(query(namespace, selection, CANCEL_BATCH)).await?;
        Ok(page.calls.into_iter().map(|(id, _)| id).collect())
    }

    /// Returns how many of `ids` were still waiting. Unless `store` is set, they get no records.
    pub async fn cancel_ids(
        &self,
        namespace: &EntityName,
        ids: Vec<ActivationId>,
        store: bool,
    ) -> Result<u64, ProposeError> {
        if ids.is_empty() {
            return Ok(0);
        }
        let op = DelayOp::Cancel { namespace: namespace.clone(), ids, store };
        match self.propose(namespace, ShardOp::Delay(Arc::new(op))).await? {
            ShardReply::Delay(DelayReply::Cancelled { count }) => Ok(count),
            reply => Err(ProposeError::Fatal(format!("unexpected reply to a cancellation: {reply:?}"))),
        }
    }

    async fn propose(&self, namespace: &EntityName, op: ShardOp) -> Result<ShardReply, ProposeError> {
        self.groups().propose_shard(self.groups().shard_of(namespace), op).await
    }

    fn stores(&self, namespace: &EntityName) -> bool {
        self.0.0.context.entities.limits_in_effect(namespace).store_activations.unwrap_or(true)
    }

    fn groups(&self) -> &Groups {
        &self.0.0.context.groups
    }
}

fn query(namespace: &EntityName, selection: DelayedSelection, limit: u32) -> DelayedQuery {
    DelayedQuery { namespace: namespace.clone(), selection, skip: 0, limit }
}
