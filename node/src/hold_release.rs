//! On the `meta` leader, releases each [hold](whisp_entities::holds) once its map no longer needs it. A hold stays while
//! the map's shard does not answer.

use std::time::Duration;

use protocol::{Revision, command::MetaKey, document::Table, hold::HoldKey, map::Map};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use whisp_base::background::{Controller, PassError, loops::VERSION_HOLDS};
use whisp_cluster::raft::{Groups, leadership::on_meta_leader};
use whisp_entities::{Entities, holds::VersionHolds};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a hold waits for its map to be created or rerun. It far exceeds the timeout of that proposal.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(60);

struct HoldController {
    groups: Groups,
    holds: VersionHolds,
}

/// What a shard says about a hold.
enum HoldState {
    InUse,
    Ended,
    /// The request that took it is in flight or has failed, or the map has been deleted.
    Unclaimed,
}

pub(crate) async fn run(groups: Groups, entities: Entities, stopped: CancellationToken) {
    let changed = groups.changed_keys(|key| match key {
        MetaKey::Document(Table::VERSION_HOLDS, key) => HoldKey::parse(key),
        _ => None,
    });
    let controller = HoldController { groups: groups.clone(), holds: VersionHolds::new(entities) };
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
