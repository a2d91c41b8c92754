//! On the `meta` leader, releases each [hold](whisp_entities::holds) once its map or its calls no longer need it. A hold
//! stays while their shard does not answer.

use std::time::Duration;

use protocol::{
    Revision,
    cancel::ActiveQuery,
    command::MetaKey,
    document::Table,
    hold::HoldKey,
    map::Map,
    waiting::{WaitingSelection, WorkGroup},
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use whisp_base::background::{Controller, PassError, loops::VERSION_HOLDS};
use whisp_cluster::raft::{Groups, leadership::on_meta_leader};
use whisp_entities::{
    Entities,
    holds::{VersionHolds, is_for_calls},
};
use whisp_invoke::Invoker;

use crate::dependents::WorkReader;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Each poll reads all delayed calls of the namespace, which may wait for a year.
const DELAYED_POLL_INTERVAL: Duration = Duration::from_secs(10 * 60);
const ACTIVE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How long a hold waits for its map to be created or rerun, or for its calls to be accepted. It far exceeds the timeout of that proposal.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(60);

struct HoldController {
    groups: Groups,
    holds: VersionHolds,
    invoker: Invoker,
}

/// What a shard says about a hold.
enum HoldState {
    InUse,
    Ended,
    /// The request that took it is in flight or has failed, or the map has been deleted.
    Unclaimed,
}

pub(crate) async fn run(groups: Groups, entities: Entities, invoker: Invoker, stopped: CancellationToken) {
    let changed = groups.changed_keys(|key| match key {
        MetaKey::Document(Table::VERSION_HOLDS, key) => HoldKey::parse(key),
        _ => None,
    });
    let controller = HoldController { groups: groups.clone(), holds: VersionHolds::new(entities), invoker };
    let control = || VERSION_HOLDS.control(&controller, &changed);
    stopped.run_until_cancelled(on_meta_leader(&groups, &VERSION_HOLDS, control)).await;
}

impl Controller for HoldController {
    type Key = HoldKey;

    const MAX_BATCH: usize = 1;
    /// A map may run for days, and must not delay the release of another's hold.
    const MAX_IN_FLIGHT: usize = usize::MAX;

    async fn full_pass(&self) -> Result<Vec<HoldKey>, PassError> {
        Ok(self.holds.list(String::new()).await?)
    }

    async fn reconcile(&self, holds: &[HoldKey]) -> Result<(), PassError> {
        for hold in holds {
            self.release_when_unused(hold).await?;
        }
        Ok(())
    }
}

impl HoldController {
    /// A hold that is taken again meanwhile survives this release, and its key is queued again.
    async fn release_when_unused(&self, hold: &HoldKey) -> Result<(), PassError> {
        let Some(taken_at) = self.holds.taken_at(hold).await? else { return Ok(()) };
        if is_for_calls(hold) {
            return self.release_after_calls(hold, taken_at).await;
        }
        let claim_deadline = Instant::now() + CLAIM_TIMEOUT;
        loop {
            sleep(POLL_INTERVAL).await;
            let is_overdue = Instant::now() >= claim_deadline;
            let map = self.groups.map(&hold.action.path.namespace, hold.map).await?;
            match HoldState::of(hold, taken_at, map.as_ref()) {
                HoldState::InUse => {}
                HoldState::Unclaimed if !is_overdue => {}
                HoldState::Unclaimed | HoldState::Ended => return Ok(self.holds.release(hold, taken_at).await?),
            }
        }
    }

    /// Every call that relies on the hold of `taken_at` is known after [`CLAIM_TIMEOUT`], because later ones take it again.
    async fn release_after_calls(&self, hold: &HoldKey, taken_at: Revision) -> Result<(), PassError> {
        let namespace = &hold.action.path.namespace;
        let work = WorkReader { groups: &self.groups, invoker: &self.invoker, namespace };
        let version = (hold.action.to_string(), hold.revision.0);
        let is_held =
            |group: &WorkGroup| matches!(group, WorkGroup::Accepted { pinned: Some(it), .. } if *it == version);
        let mut pause = CLAIM_TIMEOUT;
        // A delayed call becomes active work, so in this order it cannot slip between the two reads.
        loop {
            sleep(pause).await;
            if self.holds.taken_at(hold).await? != Some(taken_at) {
                return Ok(());
            }
            if work.tally(WaitingSelection::Delayed).await?.is_some_and(|counts| !counts.keys().any(is_held)) {
                break;
            }
            pause = DELAYED_POLL_INTERVAL.min(2 * pause);
        }
        // Started work does not tell its version, and needs it for a retry or a conductor's next step. A binding
        // changes only the package in an action's name, and any flow may enclose a composition.
        let mut active = work.active().await?;
        active.retain(|call| {
            call.root.name.rsplit('/').next() == Some(hold.action.name.as_str()) || call.root.name != call.current.name
        });
        for call in active {
            let query = ActiveQuery { namespace: namespace.clone(), id: Some(call.root.id), name: None, limit: 1 };
            while !self.invoker.active(query.clone()).await?.is_empty() {
                sleep(ACTIVE_POLL_INTERVAL).await;
            }
        }
        Ok(self.holds.release(hold, taken_at).await?)
    }
}

impl HoldState {
    fn of(hold: &HoldKey, taken_at: Revision, map: Option<&Map>) -> Self {
        match map {
            Some(map) if !map.state.has_ended() && map.held.revision == hold.revision => Self::InUse,
            Some(map) if map.held.taken_at >= taken_at => Self::Ended,
            _ => Self::Unclaimed,
        }
    }
}
