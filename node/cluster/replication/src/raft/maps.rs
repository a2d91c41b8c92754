//! Reads of a namespace's maps at its shard's leader. They fail below feature level 5.

use protocol::{
    ActivationId, EntityName, SessionId, ShardId,
    level::FeatureLevel,
    map::{
        Map, MapUsage,
        query::{MapAnswer, MapQuery, ResultPage, ResultQuery},
    },
    peer::leader::{Found, Query},
};
use raft_store::GroupId;
use whisp_base::task::boxed;

use super::{Groups, ProposeError};

#[doc(hidden)]
impl Groups {
    pub async fn map(&self, namespace: &EntityName, id: ActivationId) -> Result<Option<Map>, ProposeError> {
        match self.query_maps(namespace, MapQuery::One(id)).await? {
            MapAnswer::One(map) => Ok(map.map(|map| *map)),
            _ => Err(unexpected()),
        }
    }

    /// The newest `limit` maps that are older than `before`.
    pub async fn maps(
        &self,
        namespace: &EntityName,
        before: Option<ActivationId>,
        limit: u32,
    ) -> Result<Vec<Map>, ProposeError> {
        match self.query_maps(namespace, MapQuery::List { before, limit }).await? {
            MapAnswer::List(maps) => Ok(maps),
            _ => Err(unexpected()),
        }
    }

    pub async fn map_results(
        &self,
        namespace: &EntityName,
        query: ResultQuery,
    ) -> Result<Option<ResultPage>, ProposeError> {
        match self.query_maps(namespace, MapQuery::Results(query)).await? {
            MapAnswer::Results(page) => Ok(page.map(|page| *page)),
            _ => Err(unexpected()),
        }
    }

    pub async fn map_usage(&self, namespace: &EntityName) -> Result<MapUsage, ProposeError> {
        match self.query_maps(namespace, MapQuery::Usage).await? {
            MapAnswer::Usage(usage) => Ok(usage),
            _ => Err(unexpected()),
        }
    }

    /// The owner and attempt of the unstarted work `id`, if a local replica knows them without blocking. It may lag.
    pub fn local_assignment(&self, shard: ShardId, id: ActivationId) -> Option<(SessionId, u32)> {
        self.hosted(GroupId::Shard(shard))?;
        self.store().shard(shard).cached_assignment(&id)
    }

    #[boxed]
    async fn query_maps(&self, namespace: &EntityName, query: MapQuery) -> Result<MapAnswer, ProposeError> {
        self.check_level(FeatureLevel::INCARNATIONS)?;
        match self.query(self.shard_of(namespace), Query::Maps { namespace: namespace.clone(), query }).await? {
            Found::Maps(answer) => Ok(answer),
            _ => Err(unexpected()),
        }
    }
}

fn unexpected() -> ProposeError {
    ProposeError::Fatal("unexpected reply to a read of maps".to_owned())
}
