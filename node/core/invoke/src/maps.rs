//! Creates, changes and reads [maps](protocol::map). Their shard feeds them, and the backlog runs their items.
//!
//! | module | job |
//! | --- | --- |
//! | `request` | validates options and inputs |
//! | `plan` | decides the version, the caller and the limits of a run |
//! | `document` | shows maps and results |
//! | `upkeep` | deletes expired maps, and stops those whose action is gone |

pub mod document;
mod plan;
pub mod request;
mod upkeep;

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
        self, Map, MapChange, MapOp, MapRefusal, SharedParameters,
        query::{ResultPage, ResultQuery},
    },
};
use whisp_base::{backoff::Backoff, clock, live::LiveSetting, task::boxed};
use whisp_cluster::raft::Groups;
use whisp_entities::EntityError;

pub use self::plan::{MAX_DEPTH, Requester};
use self::{
    document::LimitsDocument,
    plan::Planner,
    request::{MapRequest, RunSettings},
};
use crate::{
    backlog::{Backlog, with_key},
    context::Context,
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

pub struct Maps {
    context: Arc<Context>,
    planner: Planner,
}

impl Maps {
    pub(crate) fn new(
        context: Arc<Context>,
        backlog: Arc<Backlog>,
        settings: LiveSetting<MapSettings>,
        registry: &mut Registry,
    ) -> Self {
        upkeep::start(&context, registry);
        Self { planner: Planner { context: Arc::clone(&context), backlog, settings }, context }
    }

    /// Returns the id of the new map, unless `key` is taken. The same commit binds `key`.
    #[boxed]
    pub async fn create(
        &self,
        requester: &Requester,
        request: MapRequest,
        key: Option<KeyClaim>,
    ) -> Result<Result<ActivationId, KeyRefusal>, EntityError> {
        self.check_space()?;
        let (groups, namespace) = (&self.context.groups, &requester.identity.namespace);
        let id = map::new_id(clock::unix_ms());
        let plan = Box::new(self.planner.first_run(requester, id, &request).await?);
        let parameters = request.parameters.map(|parameters| SharedParameters {
            sealed: self.planner.backlog.seal(id, parameters.as_str()),
            bytes: parameters.as_str().len() as u64,
        });
        let create = op(namespace, id, MapChange::Create { plan, parameters, inputs: request.inputs });
        match groups.propose_shard(groups.shard_of(namespace), with_key(create, id, key.as_ref())).await? {
            ShardReply::KeyRefused(refusal) => Ok(Err(refusal)),
            reply => check_reply(reply).map(|()| Ok(id)),
        }
    }

    /// Uploads inputs, or starts the map.
    #[boxed]
    pub async fn advance(
        &self,
        namespace: &EntityName,
        id: ActivationId,
        change: MapChange,
    ) -> Result<Map, EntityError> {
        self.check_space()?;
        commit(&self.context.groups, namespace, id, change).await?;
        self.get(namespace, id).await
    }

    /// Begins `run` of `map` with the current version of its action, unless it has begun.
    #[boxed]
    pub async fn rerun(
        &self,
        requester: &Requester,
        map: Map,
        run: u32,
        settings: RunSettings,
    ) -> Result<Map, EntityError> {
        if !map.check_rerun(run).map_err(refused)? {
            return Ok(map);
        }
        let plan = Box::new(self.planner.next_run(requester, &map, settings).await?);
        self.advance(&map.namespace, map.id, MapChange::Rerun { run, plan }).await
    }

    #[boxed]
    pub async fn cancel(&self, namespace: &EntityName, id: ActivationId) -> Result<Map, EntityError> {
        let run = self.get(namespace, id).await?.run;
        commit(&self.context.groups, namespace, id, MapChange::Stop { run, error: None }).await?;
        self.get(namespace, id).await
    }

    /// Returns the map as it was.
    #[boxed]
    pub async fn delete(&self, namespace: &EntityName, id: ActivationId) -> Result<Map, EntityError> {
        let map = self.get(namespace, id).await?;
        commit(&self.context.groups, namespace, id, MapChange::Delete).await?;
        Ok(map)
    }

    #[boxed]
    pub async fn get(&self, namespace: &EntityName, id: ActivationId) -> Result<Map, EntityError> {
        self.context.groups.map(namespace, id).await?.ok_or_else(|| refused(MapRefusal::Missing))
    }

    #[boxed]
    pub async fn results(&self, namespace: &EntityName, query: ResultQuery) -> Result<ResultPage, EntityError> {
        self.context.groups.map_results(namespace, query).await?.ok_or_else(|| refused(MapRefusal::Missing))
    }

    /// Returns when `query` has a result, the map has ended, `wait` is over or this node stops.
    #[boxed]
    pub async fn await_results(
        &self,
        namespace: &EntityName,
        query: ResultQuery,
        wait: Duration,
    ) -> Result<(), EntityError> {
        let deadline = Instant::now() + wait;
        let mut poll = POLL;
        while Instant::now() < deadline && !self.context.is_stopping() {
            let page = self.results(namespace, ResultQuery { limit: 1, ..query }).await?;
            if !page.outcomes.is_empty() || page.next.is_none() {
                break;
            }
            poll.sleep().await;
        }
        Ok(())
    }

    #[boxed]
    pub async fn limits(&self, namespace: &EntityName) -> Result<LimitsDocument, EntityError> {
        let limits = self.planner.limits(namespace).await?;
        let usage = self.context.groups.map_usage(namespace).await?;
        Ok(LimitsDocument::new(&limits, &usage))
    }

    fn check_space(&self) -> Result<(), EntityError> {
        if self.context.space().is_short() { Err(EntityError::NoSpace) } else { Ok(()) }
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
        // `whisp cluster finalize` may have yet to raise the shard.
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
