//! Creates, reads and removes the state of feeds in their namespace's shard.

use std::{sync::Arc, time::Duration};

use protocol::{
    EntityName, Revision, codec,
    command::{MetaKey, ShardOp, ShardReply},
    feed::{FeedId, FeedOp, FeedReply, FeedState, Progress},
    kv::watch::Watch,
    peer::leader::{Found, Query},
};
use whisp_cluster::raft::{PROPOSE_TIMEOUT, ProposeError};

use crate::{
    context::{Context, Unavailable},
    source::Event,
    subscription::Spec,
};

/// An attempt to open is stale only if another feed of the namespace was removed while it was in flight.
const OPEN_ATTEMPTS: usize = 32;
/// Outlasts an election.
const OP_TIMEOUT: Duration = Duration::from_secs(10);

impl Context {
    /// Creates the state of a feed, provided that its `document` still has `revision`. Returns whether it had.
    pub async fn open_state(
        self: &Arc<Self>,
        spec: &Spec,
        (document, revision): (MetaKey, Revision),
        progress: Progress,
        watch: Option<Watch>,
    ) -> Result<bool, Unavailable> {
        for _ in 0..OPEN_ATTEMPTS {
            let document = document.clone();
            // The index is read first, so that a deletion which the second read misses has a higher one.
            let read =
                move |context: &Self| Ok((context.groups.store().meta().applied(), context.revision(&document)?));
            let (seen, current) = self.read(read).await?;
            if current != Some(revision) {
                return Ok(false);
            }
            let (feed, namespace, progress, seen) =
                (spec.id, spec.namespace().clone(), progress.clone(), Revision(seen));
            let op = match watch.clone() {
                Some(watch) => FeedOp::OpenWatch { feed, namespace, seen, progress, watch },
                None => FeedOp::Open { feed, namespace, seen, progress },
            };
            match self.propose(spec, op).await? {
                FeedReply::Stale => self.groups.up_to_date(PROPOSE_TIMEOUT).await?,
                _ => return Ok(true),
            }
        }
        Err(ProposeError::Busy.into())
    }

    /// Removes the state of a feed that `meta` had deleted at the index `deleted`. It cannot fire afterwards.
    pub async fn remove_state(&self, spec: &Spec, deleted: Revision) -> Result<(), Unavailable> {
        self.propose(spec, FeedOp::Remove { feed: spec.id, namespace: spec.namespace().clone(), deleted }).await?;
        Ok(())
    }

    async fn propose(&self, spec: &Spec, op: FeedOp) -> Result<FeedReply, Unavailable> {
        let reply = self.groups.insist_shard(self.groups.shard_of(spec.namespace()), ShardOp::Feed(Arc::new(op)));
        match tokio::time::timeout(OP_TIMEOUT, reply).await.map_err(|_| ProposeError::Timeout)?? {
            ShardReply::Feed(reply) => Ok(reply),
            other => Err(Unavailable::unreadable(format_args!("unexpected reply to a feed op: {other:?}"))),
        }
    }

    /// The latest state of each of `feeds`, and the number of unfinished activations in `namespace`.
    pub async fn states(
        &self,
        namespace: &EntityName,
        feeds: Vec<FeedId>,
    ) -> Result<(Vec<Option<FeedState>>, u32), Unavailable> {
        let query = Query::Feeds { namespace: namespace.clone(), feeds };
        match self.groups.query(self.groups.shard_of(namespace), query).await? {
            Found::Feeds { states, backlog } => Ok((states, backlog)),
            _ => Err(Unavailable::unreadable("unexpected reply to a feed query")),
        }
    }

    /// [`Self::states`] for one feed.
    pub async fn state(&self, spec: &Spec) -> Result<(Option<FeedState>, u32), Unavailable> {
        let (mut states, backlog) = self.states(spec.namespace(), vec![spec.id]).await?;
        Ok((states.pop().flatten(), backlog))
    }

    pub async fn deferred_events(&self, spec: &Spec) -> Result<Vec<Event>, Unavailable> {
        match self.groups.query(self.groups.shard_of(spec.namespace()), Query::DeferredEvents { feed: spec.id }).await?
        {
            Found::Work(Some(bytes)) => codec::decode(&bytes).map_err(Unavailable::unreadable),
            Found::Work(None) => Ok(Vec::new()),
            _ => Err(Unavailable::unreadable("unexpected reply to a feed query")),
        }
    }
}
