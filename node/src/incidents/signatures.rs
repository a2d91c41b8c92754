//! Reports the webhooks that refuse signatures. Otherwise only the sender would learn of a wrong secret.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{
    FullyQualifiedName,
    incident::{Finding, IncidentKey, IncidentKind},
};
use whisp_base::task;
use whisp_cluster::raft::Groups;
use whisp_feeds::sources::incidents::SIGNATURE;

use super::observe;

/// A node reports each outcome of a webhook at most this often, so that senders cannot flood its shard.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct SignatureReports(Mutex<HashMap<(FullyQualifiedName, Outcome), Instant>>);

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Outcome {
    Accepted,
    Refused,
}

impl SignatureReports {
    /// Reports in the background that a delivery to `trigger` was authentic, or its `refusal`.
    pub fn report(&self, groups: &Groups, trigger: &FullyQualifiedName, refusal: Option<&str>) {
        let outcome = if refusal.is_some() { Outcome::Refused } else { Outcome::Accepted };
        if !self.is_due(trigger, outcome) {
            return;
        }
        let failed = |cause: &str| Finding::Failed { message: cause.to_owned(), activation: None, serial: None };
        let (groups, finding) = (groups.clone(), refusal.map_or(Finding::Healthy, failed));
        let feed = IncidentKey::new(&trigger.path.namespace, IncidentKind::Feed, trigger.name.as_str());
        let key = IncidentKey { process: Some(SIGNATURE.to_owned()), ..feed };
        task::spawn(async move {
            if let Err(error) = observe(&groups, &key, finding).await {
                tracing::warn!(subject = %key, %error, "failed to report the outcome of a webhook's signature");
            }
        });
    }

    fn is_due(&self, trigger: &FullyQualifiedName, outcome: Outcome) -> bool {
        let (mut reported, key) = (self.0.lock(), (trigger.clone(), outcome));
        if reported.get(&key).is_some_and(|at| at.elapsed() < MIN_INTERVAL) {
            return false;
        }
        reported.retain(|_, at| at.elapsed() < MIN_INTERVAL);
        if outcome == Outcome::Refused {
            // The next authentic delivery must end the incident.
            reported.remove(&(trigger.clone(), Outcome::Accepted));
        }
        reported.insert(key, Instant::now());
        true
    }
}
