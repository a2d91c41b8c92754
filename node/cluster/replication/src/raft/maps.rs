//! Reads of a namespace's maps at its shard's leader.

use protocol::{
    ActivationId, EntityName, SessionId, ShardId,
    call::Principal,
    map::{
        Map, MapUsage, SharedParameters,
        query::{MapAnswer, MapQuery, MapReport, OutcomePage, PageQuery, UnfinishedItem},
    },
    peer::leader::{Found, Query},
};
use raft_store::GroupId;
use whisp_base::task::boxed;

use super::{Groups, ProposeError};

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

    /// With the items that have the lowest unfinished inputs.
    pub async fn map_report(
        &self,
        namespace: &EntityName,
        id: ActivationId,
    ) -> Result<Option<(MapReport, Vec<UnfinishedItem>)>, ProposeError> {
        match self.query_maps(namespace, MapQuery::Report(id)).await? {
            MapAnswer::Report(report) => Ok(report.map(|report| *report)),
            _ => Err(unexpected()),
        }
    }

    /// Like [`Self::maps`].
    pub async fn map_reports(
        &self,
        namespace: &EntityName,
        before: Option<ActivationId>,
        limit: u32,
    ) -> Result<Vec<MapReport>, ProposeError> {
        match self.query_maps(namespace, MapQuery::Reports { before, limit }).await? {
            MapAnswer::Reports(reports) => Ok(reports),
            _ => Err(unexpected()),
        }
    }

    pub async fn map_page(
        &self,
        namespace: &EntityName,
        query: PageQuery,
    ) -> Result<Option<OutcomePage>, ProposeError> {
        match self.query_maps(namespace, MapQuery::Page(query)).await? {
            MapAnswer::Page(page) => Ok(page.map(|page| *page)),
            _ => Err(unexpected()),
        }
    }

    /// `None` if the map has none, or is in another run.
    pub async fn map_parameters(
        &self,
        namespace: &EntityName,
        id: ActivationId,
        run: u32,
    ) -> Result<Option<SharedParameters>, ProposeError> {
        match self.query_maps(namespace, MapQuery::Parameters { id, run }).await? {
            MapAnswer::Parameters(parameters) => Ok(parameters),
            _ => Err(unexpected()),
        }
    }

    /// On whose behalf the map runs. `None` if there is no such map.
    pub async fn map_caller(
        &self,
        namespace: &EntityName,
        id: ActivationId,
    ) -> Result<Option<Principal>, ProposeError> {
        match self.query_maps(namespace, MapQuery::Caller(id)).await? {
            MapAnswer::Caller(principal) => Ok(principal),
            _ => Err(unexpected()),
        }
    }

    pub async fn running_maps(&self, namespace: &EntityName) -> Result<Vec<ActivationId>, ProposeError> {
        match self.query_maps(namespace, MapQuery::Running).await? {
            MapAnswer::Running(maps) => Ok(maps),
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
        match self.query(self.shard_of(namespace), Query::Maps { namespace: namespace.clone(), query }).await? {
            Found::Maps(answer) => Ok(answer),
            _ => Err(unexpected()),
        }
    }
}

fn unexpected() -> ProposeError {
    ProposeError::Fatal("unexpected reply to a read of maps".to_owned())
}
