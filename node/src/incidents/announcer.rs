//! Ends and announces the incidents of the shards that this node leads. The shard checks again whether a step is due, so
//! two leaders append no notice twice.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use protocol::incident::{Finding, Incident, IncidentKey, IncidentKind, IncidentOp, IncidentStep, OVERFLOW};
use tokio::time::{Instant, sleep};
use whisp_base::{
    background::{self, PassError, loops::INCIDENTS},
    clock,
};
use whisp_cluster::raft::Groups;
use whisp_entities::EntityError;

use super::{CONCURRENT_CHECKS, IncidentSources, flapping::ShortOutages, mask, observe, problems, propose};

const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(20);
/// Between those bounds, a pause takes this many times as long as its pass, so that many incidents cost little CPU.
const PAUSE_RATIO: u32 = 5;

pub(super) async fn run(sources: IncidentSources) {
    let short = ShortOutages::default();
    loop {
        let began = Instant::now();
        let incidents = INCIDENTS.retry(|| led_incidents(&sources.groups)).await;
        let checks: Vec<_> =
            incidents.into_iter().map(|(key, incident)| check(&sources, &short, key, incident)).collect();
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
        incidents.retain(|(key, incident)| incident.is_open() || is_due(key, incident));
        Ok(incidents)
    };
    background::blocking(read).await
}

async fn check(sources: &IncidentSources, short: &ShortOutages, key: IncidentKey, incident: Incident) {
    let run = async {
        // An incident is announced even if its subject cannot be assessed.
        let ended = end_if_over(sources, short, &key, &incident).await;
        advance(sources, &key, &incident).await.and(ended)
    };
    if let Some(Err(error)) = INCIDENTS.isolate(&key, Box::pin(run)).await {
        tracing::warn!(subject = %key, %error, "failed to update an incident; retrying");
    }
}

async fn end_if_over(
    sources: &IncidentSources,
    short: &ShortOutages,
    key: &IncidentKey,
    incident: &Incident,
) -> Result<(), EntityError> {
    if !incident.is_open() {
        return Ok(());
    }
    if key.kind == IncidentKind::Cluster
        && problems::is_shared_with_failing_node(key, &incident.message, &sources.problems()?)
    {
        return Ok(());
    }
    let next_step = incident.due(u64::MAX);
    let is_unannounced_problem =
        key.kind == IncidentKind::Cluster && matches!(next_step, Some(IncidentStep::Announce(_)));
    match sources.assess(key).await?.pop() {
        Some(Finding::Healthy) if is_unannounced_problem && short.record(key, Instant::now()) => Ok(()),
        // The fire that next invokes the rule's action ends such an incident.
        Some(Finding::Healthy) if key.kind == IncidentKind::Rule && incident.is_dropping_events() => Ok(()),
        Some(Finding::Dismissed) if incident.has_unannounced_failures() => Ok(()),
        Some(finding) if !finding.is_failure() => observe(&sources.groups, key, finding).await,
        _ => Ok(()),
    }
}

async fn advance(sources: &IncidentSources, key: &IncidentKey, incident: &Incident) -> Result<(), EntityError> {
    if !is_due(key, incident) {
        return Ok(());
    }
    let masked = mask::message(&sources.entities, key, incident).await;
    propose(&sources.groups, &key.namespace, IncidentOp::Advance { key: key.clone(), masked }).await
}

fn is_due(key: &IncidentKey, incident: &Incident) -> bool {
    // An incident also looks old to a clock that is far behind, or was. A problem of the cluster is assessed until it ends.
    let may_expire =
        !(clock::is_disputed() || key.kind == IncidentKind::Cluster && incident.is_open() && key.name != OVERFLOW);
    incident.due(clock::unix_ms()).is_some_and(|step| step != IncidentStep::Expire || may_expire)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_problem_of_the_cluster_does_not_expire() {
        let mut ancient = Incident::default();
        ancient.observe(&Finding::Down { message: String::new(), count: 1 }, 1);
        ancient.announce(protocol::incident::NoticeStatus::Failing, "", 1);
        let expires = |kind| is_due(&IncidentKey::parse(kind, "operators/node_down").unwrap(), &ancient);
        assert_eq!([IncidentKind::Cluster, IncidentKind::Work].map(expires), [false, true]);
    }
}
