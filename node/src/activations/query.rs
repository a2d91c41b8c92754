//! Reads activation records. Each query covers one namespace and goes to the leader of that namespace's shard.

use protocol::{
    Activation, ActivationId, EntityName,
    peer::leader::{Found, Query, Which},
};
use whisp_cluster::raft::{Groups, ProposeError};

/// Reads the records of all namespaces. Cheap to clone.
#[derive(Clone)]
pub struct Activations(Groups);

impl Activations {
    pub fn new(groups: Groups) -> Self {
        Self(groups)
    }

    /// The record of `id`, with all its logs; `None` if there is none, or not yet.
    ///
    /// # Errors
    /// If the shard cannot be read now.
    pub async fn get(&self, namespace: &EntityName, id: ActivationId) -> Result<Option<Activation>, ProposeError> {
        match self.ask(namespace, Query::Record { namespace: namespace.clone(), id }).await? {
            Found::Record(record) => Ok(record.map(|record| *record)),
            other => Err(unexpected(&other)),
        }
    }

    /// Records that match, without their logs and results: newest start first, without the first `skip`, at most `limit`.
    ///
    /// # Errors
    /// If the shard cannot be read now.
    pub async fn summaries(
        &self,
        namespace: &EntityName,
        which: Which,
        skip: usize,
        limit: usize,
    ) -> Result<Vec<Activation>, ProposeError> {
        let (skip, limit) = (skip as u64, limit as u64);
        match self.ask(namespace, Query::Summaries { namespace: namespace.clone(), which, skip, limit }).await? {
            Found::Summaries(found) => Ok(found),
            other => Err(unexpected(&other)),
        }
    }

    /// How many records match.
    ///
    /// # Errors
    /// If the shard cannot be read now.
    pub async fn count(&self, namespace: &EntityName, which: Which) -> Result<u64, ProposeError> {
        match self.ask(namespace, Query::Count { namespace: namespace.clone(), which }).await? {
            Found::Count(count) => Ok(count),
            other => Err(unexpected(&other)),
        }
    }

    async fn ask(&self, namespace: &EntityName, query: Query) -> Result<Found, ProposeError> {
        self.0.query(self.0.shard_of(namespace), query).await
    }
}

fn unexpected(found: &Found) -> ProposeError {
    ProposeError::Fatal(format!("unexpected reply to an activation query: {found:?}"))
}
