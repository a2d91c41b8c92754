//! Turns failures into [incidents](protocol::incident) and notices (decision 0054). Shards count failed work and calls by
//! themselves. `notifications.rs` and the feed of incidents deliver the notices.
//!
//! | module | job |
//! | --- | --- |
//! | `assessment` | says whether a subject is failing |
//! | `problems` | maps the cluster's problems to incidents |
//! | `survey` | on every node, opens incidents for what looks wrong there |
//! | `rules` | finds the rules that cannot invoke their action |
//! | `signatures` | opens and ends the incidents of webhooks that refuse their senders |
//! | `announcer` | on a shard's leader, ends incidents and has them announced |
//! | `flapping` | recognizes a short problem that keeps returning |
//! | `mask` | removes secrets from a message |

mod announcer;
mod assessment;
mod flapping;
mod mask;
mod problems;
mod rules;
mod signatures;
mod survey;

use std::sync::Arc;

use futures_util::FutureExt;
use protocol::{
    EntityName,
    command::ShardOp,
    incident::{Finding, Incident, IncidentKey, IncidentOp},
    peer::leader::{Found, Query},
};
use tokio::runtime::Handle;
use whisp_base::{background::loops, task};
use whisp_cluster::raft::Groups;
use whisp_entities::EntityError;

use self::survey::Survey;
pub(crate) use self::{assessment::IncidentSources, signatures::SignatureReports};

/// How many subjects a loop assesses at once.
const CONCURRENT_CHECKS: usize = 16;

pub(crate) fn start(sources: IncidentSources, runtime: &Handle) {
    let stopped = sources.groups.stopped().clone();
    let survey = loops::INCIDENT_SURVEY.supervise_with(Survey::new(sources.clone()), |survey| Box::pin(survey.run()));
    let announcer = loops::INCIDENTS.supervise(move || announcer::run(sources.clone()));
    for run in [survey, announcer] {
        task::spawn_on(runtime, stopped.clone().run_until_cancelled_owned(run).map(drop));
    }
}

/// The open incidents of `namespace`, the latest failure first.
pub(crate) async fn list(groups: &Groups, namespace: &EntityName) -> Result<Vec<(IncidentKey, Incident)>, EntityError> {
    let found = groups.query(groups.shard_of(namespace), Query::Incidents { namespace: namespace.clone() }).await?;
    let Found::Incidents(mut incidents) = found else {
        return Err(EntityError::Internal("unexpected reply to a read of incidents".to_owned()));
    };
    incidents.retain(|(_, incident)| incident.is_open());
    incidents.sort_by_key(|(_, incident)| std::cmp::Reverse(incident.last_ms));
    Ok(incidents)
}

pub(crate) async fn observe(groups: &Groups, key: &IncidentKey, finding: Finding) -> Result<(), EntityError> {
    propose(groups, &key.namespace, IncidentOp::Observe { key: key.clone(), finding }).await
}

async fn propose(groups: &Groups, namespace: &EntityName, op: IncidentOp) -> Result<(), EntityError> {
    groups.propose_shard(groups.shard_of(namespace), ShardOp::Incident(Arc::new(op))).await?;
    Ok(())
}
