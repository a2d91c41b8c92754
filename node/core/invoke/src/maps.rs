//! Creates, changes and reads [maps](protocol::map). Their shard feeds them, and the backlog runs their items.
//!
//! | module | job |
//! | --- | --- |
//! | `request` | validates options and inputs |
//! | `plan` | decides the version, the caller and the parameters of a run |
//! | `stored_parameters` | keeps the parameters of earlier runs from those who may not read them |
//! | `limits` | reads the limits of a namespace's maps |
//! | `document` | shows maps and results |
//! | `waits` | finds out what a running map and its oldest items wait for |
//! | `upkeep` | keeps the shards' limits current, deletes expired maps, and stops those whose action is gone |

pub mod document;
mod limits;
mod plan;
pub mod request;
mod stored_parameters;
mod upkeep;
mod waits;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use prometheus_client::registry::Registry;
use protocol::{
    ActivationId, ByteSize, EntityName, ErrorCode,
    command::{ShardOp, ShardReply},
    idempotency::{KeyClaim, KeyRefusal},
    map::{
        self, Map, MapChange, MapOp, MapRefusal,
        query::{MapReport, OutcomePage, PageQuery, ResultQuery},
    },
};
use whisp_base::{backoff::Backoff, clock, live::LiveSetting, task::boxed};
use whisp_cluster::raft::Groups;
use whisp_entities::EntityError;
use whisp_public_api::bodies::maps::{MapDocument, MapLimitsDocument};

pub use self::plan::{MAX_DEPTH, Requester};
use self::{
    limits::MapLimitSource,
    plan::Planner,
    request::{MapRequest, RerunRequest, Upload},
    waits::NodeView,
};
use crate::{
    backlog::{Backlog, with_key},
    context::Context,
    shortage::Shortages,
    throttle::Throttle,
};

/// The pauses between reads while a request waits for results.
const POLL: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));

/// The section `[maps]` of the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MapSettings {
    /// Per namespace.
    pub max_size: ByteSize,
    pub retention: Duration,
}

/// What [`Maps`] uses of the invoker.
pub(crate) struct MapParts {
    pub context: Arc<Context>,
    pub backlog: Arc<Backlog>,
    pub shortages: Arc<Shortages>,
    pub throttle: Throttle,
}

pub struct Maps {
    context: Arc<Context>,
    shortages: Arc<Shortages>,
    planner: Planner,
}

impl Maps {
    pub(crate) fn new(parts: MapParts, settings: LiveSetting<MapSettings>, registry: &mut Registry) -> Self {
        let MapParts { context, backlog, shortages, throttle } = parts;
        let limits = Arc::new(MapLimitSource::new(&context, throttle, settings));
        upkeep::start(&context, Arc::clone(&limits), registry);
        Self { planner: Planner { context: Arc::clone(&context), backlog, limits }, context, shortages }
    }

    /// Returns the id of the new map, unless `key` is taken. The same commit binds `key`.
    #[boxed]
    pub async fn create(
        &self,
        requester: &Requester,
        request: MapRequest,
        key: Option<KeyClaim>,
    ) -> Result<Result<ActivationId, KeyRefusal>, EntityError> {
        self.check_space(&requester.identity.namespace)?;
        let (groups, namespace) = (&self.context.groups, &requester.identity.namespace);
        let id = map::new_id(clock::unix_ms());
        let first = Box::new(self.planner.first_run(requester, id, &request).await?);
        let inputs = request.inputs.map(|inputs| inputs.admit(&self.context.keys));
        let change = MapChange::Submit { first, inputs };
        let create = op(namespace, id, change);
        match groups.propose_shard(groups.shard_of(namespace), with_key(create, id, key.as_ref())).await? {
            ShardReply::KeyRefused(refusal) => Ok(Err(refusal)),
            reply => check_reply(reply).map(|()| Ok(id)),
        }
    }

    #[boxed]
    pub async fn upload(
        &self,
        namespace: &EntityName,
        id: ActivationId,
        upload: Upload,
    ) -> Result<MapReport, EntityError> {
        let inputs = upload.inputs.admit(&self.context.keys);
        self.advance(namespace, id, MapChange::Append { from: upload.from, inputs }).await
    }

    /// Starts a map whose `total` inputs are uploaded.
    #[boxed]
    pub async fn start(&self, namespace: &EntityName, id: ActivationId, total: u32) -> Result<MapReport, EntityError> {
        self.advance(namespace, id, MapChange::Start { total }).await
    }

    async fn advance(
        &self,
        namespace: &EntityName,
        id: ActivationId,
        change: MapChange,
    ) -> Result<MapReport, EntityError> {
        self.check_space(namespace)?;
        commit(&self.context.groups, namespace, id, change).await?;
        self.get(namespace, id).await
    }

    /// Begins the next run of a map with the current version of its action, unless the requested run has begun.
    #[boxed]
    pub async fn rerun(
        &self,
        requester: &Requester,
        report: MapReport,
        request: RerunRequest,
    ) -> Result<MapReport, EntityError> {
        let map = &report.map;
        let run = request.run.unwrap_or(map.run + 1);
        let repeats_reducer = request.then.is_some() || report.run.as_ref().is_some_and(|run| run.has_reducer_failed);
        if !map.check_rerun(run, repeats_reducer).map_err(refused)? {
            return Ok(report);
        }
        let next = Box::new(self.planner.next_run(requester, map, request).await?);
        let change = MapChange::Resubmit { run, next, repeats_reducer };
        self.advance(&map.namespace, map.id, change).await
    }

    #[boxed]
    pub async fn cancel(&self, namespace: &EntityName, id: ActivationId) -> Result<MapReport, EntityError> {
        let run = self.get(namespace, id).await?.map.run;
        commit(&self.context.groups, namespace, id, MapChange::Stop { run, error: None }).await?;
        self.get(namespace, id).await
    }

    /// Returns the map as it was.
    #[boxed]
    pub async fn delete(&self, namespace: &EntityName, id: ActivationId) -> Result<MapReport, EntityError> {
        let report = self.get(namespace, id).await?;
        commit(&self.context.groups, namespace, id, MapChange::Delete).await?;
        Ok(report)
    }

    #[boxed]
    pub async fn get(&self, namespace: &EntityName, id: ActivationId) -> Result<MapReport, EntityError> {
        let found = self.context.groups.map_report(namespace, id).await?;
        found.map(|(report, _)| report).ok_or_else(|| refused(MapRefusal::Missing))
    }

    /// The map with its oldest unfinished inputs, and with what the nodes know about its items.
    #[boxed]
    pub async fn describe(&self, namespace: &EntityName, id: ActivationId) -> Result<MapDocument, EntityError> {
        let found = self.context.groups.map_report(namespace, id).await?;
        let (report, oldest) = found.ok_or_else(|| refused(MapRefusal::Missing))?;
        if oldest.is_empty() {
            return Ok(document::status_document(report));
        }
        let nodes = NodeView::collect(&self.context, &self.shortages, &report.map).await;
        Ok(document::with_items(document::status_document(report), &oldest, &nodes))
    }

    #[boxed]
    pub async fn results(&self, namespace: &EntityName, query: PageQuery) -> Result<OutcomePage, EntityError> {
        self.context.groups.map_page(namespace, query).await?.ok_or_else(|| refused(MapRefusal::Missing))
    }

    /// Returns when `query` has a result, the map has ended, `wait` is over or this node stops.
    #[boxed]
    pub async fn await_results(
        &self,
        namespace: &EntityName,
        query: &PageQuery,
        wait: Duration,
    ) -> Result<(), EntityError> {
        let deadline = Instant::now() + wait;
        let first = PageQuery { results: ResultQuery { limit: 1, ..query.results }, ..query.clone() };
        let mut poll = POLL;
        while Instant::now() < deadline && !self.context.is_stopping() {
            let page = self.results(namespace, first.clone()).await?;
            if !page.entries.is_empty() || page.report.map.state.has_ended() {
                break;
            }
            poll.sleep().await;
        }
        Ok(())
    }

    #[boxed]
    pub async fn limits(&self, namespace: &EntityName) -> Result<MapLimitsDocument, EntityError> {
        let groups = &self.context.groups;
        let limits = self.planner.limits.of_run(namespace).await?;
        let usage = groups.map_usage(namespace).await?;
        Ok(document::limits_document(&limits, &usage))
    }

    fn check_space(&self, namespace: &EntityName) -> Result<(), EntityError> {
        self.context.check_space(namespace).map_err(|error| match error {
            crate::InvocationError::NoSpace => EntityError::NoSpace,
            error => EntityError::refused(protocol::ErrorCode::Unavailable, error.to_string()),
        })
    }
}

/// Deletes `map`, whether or not it runs.
#[boxed]
pub async fn purge(groups: &Groups, map: &Map) -> Result<(), EntityError> {
    if !map.state.has_ended() {
        commit(groups, &map.namespace, map.id, MapChange::Stop { run: map.run, error: None }).await?;
    }
    commit(groups, &map.namespace, map.id, MapChange::Delete).await
}

async fn commit(
    groups: &Groups,
    namespace: &EntityName,
    id: ActivationId,
    change: MapChange,
) -> Result<(), EntityError> {
    check_reply(groups.propose_shard(groups.shard_of(namespace), op(namespace, id, change)).await?)
}

fn op(namespace: &EntityName, id: ActivationId, change: MapChange) -> ShardOp {
    ShardOp::Map(Arc::new(MapOp { namespace: namespace.clone(), id, change }))
}

fn check_reply(reply: ShardReply) -> Result<(), EntityError> {
    match reply {
        ShardReply::Accepted => Ok(()),
        ShardReply::MapRefused(refusal) => Err(refused(refusal)),
        reply => Err(EntityError::Unavailable(format!("the shard answered the change of a map with {reply:?}"))),
    }
}

fn refused(refusal: MapRefusal) -> EntityError {
    let code = match refusal {
        MapRefusal::Missing => ErrorCode::NotFound,
        MapRefusal::TooManyMaps => ErrorCode::TooManyRequests,
        MapRefusal::TooManyInputs | MapRefusal::InputTooLarge { .. } | MapRefusal::Full { .. } => ErrorCode::TooLarge,
        MapRefusal::OtherTotal { .. }
        | MapRefusal::OtherInput { .. }
        | MapRefusal::Closed
        | MapRefusal::Running
        | MapRefusal::NeverStarted
        | MapRefusal::NothingLeft
        | MapRefusal::OtherRun { .. } => ErrorCode::Conflict,
    };
    EntityError::refused(code, refusal.to_string())
}
