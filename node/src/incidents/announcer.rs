//! Ends and announces the incidents of the shards that this node leads. The shard checks again whether a step is due, so
//! two leaders append no notice twice.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use protocol::incident::{Finding, Incident, IncidentKey, IncidentKind, IncidentOp, IncidentStep};
use tokio::time::{Instant, sleep};
use whisp_base::{
    background::{self, PassError, loops::INCIDENTS},
    clock,
};
use whisp_cluster::raft::Groups;
use whisp_entities::EntityError;

use super::{CONCURRENT_CHECKS, IncidentSources, mask, observe, problems, propose};

const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(20);
/// Between those bounds, a pause takes this many times as long as its pass, so that many incidents cost little CPU.
const PAUSE_RATIO: u32 = 5;

pub(super) async fn run(sources: IncidentSources) {
    loop {
        let began = Instant::now();
        let incidents = INCIDENTS.retry(|| led_incidents(&sources.groups)).await;
        let checks: Vec<_> = incidents.into_iter().map(|(key, incident)| check(&sources, key, incident)).collect();
        stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS).collect::<()>().await;
        sleep((began.elapsed() * PAUSE_RATIO).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}

/// Those that are open or due.
async fn led_incidents(groups: &Groups) -> Result<Vec<(IncidentKey, Incident)>, PassError> {
    let groups = groups.clone();
    let read = move || -> Result<_, PassError> {
        let mut incidents = Vec::new();
        for shard in groups.shards().filter(|shard| groups.leads(*shard)) {
            incidents.extend(groups.store().shard(shard).incidents(None)?);
        }
        incidents.retain(|(_, incident)| incident.is_open() || is_due(incident));
        Ok(incidents)
    };
    background::blocking(read).await
}

async fn check(sources: &IncidentSources, key: IncidentKey, incident: Incident) {
    let run = async {
        // An incident is announced even if its subject cannot be assessed.
        let ended = end_if_over(sources, &key, &incident).await;
        advance(sources, &key, &incident).await.and(ended)
    };
    if let Some(Err(error)) = INCIDENTS.isolate(&key, Box::pin(run)).await {
        tracing::warn!(subject = %key, %error, "failed to update an incident; retrying");
    }
}

async fn end_if_over(sources: &IncidentSources, key: &IncidentKey, incident: &Incident) -> Result<(), EntityError> {
    if !incident.is_open() {
        return Ok(());
    }
    if key.kind == IncidentKind::Cluster
        && problems::is_shared_with_failing_node(key, &incident.message, &sources.problems()?)
    {
        return Ok(());
    }
    match sources.assess(key).await?.pop() {
        Some(Finding::Dismissed) if incident.has_unannounced_failures() => Ok(()),
        Some(finding) if !finding.is_failure() => observe(&sources.groups, key, finding).await,
        _ => Ok(()),
    }
}

async fn advance(sources: &IncidentSources, key: &IncidentKey, incident: &Incident) -> Result<(), EntityError> {
    if !is_due(incident) {
        return Ok(());
    }
    let masked = mask::message(&sources.entities, key, incident).await;
    propose(&sources.groups, &key.namespace, IncidentOp::Advance { key: key.clone(), masked }).await
}

fn is_due(incident: &Incident) -> bool {
    // An incident also looks old to a clock that is far behind.
    incident.due(clock::unix_ms()).is_some_and(|step| step != IncidentStep::Expire || !clock::is_disputed())
}
