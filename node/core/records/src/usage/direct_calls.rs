//! Sums the direct calls of each action for its [failure rate](protocol::incident::window).

use std::{collections::HashMap, sync::Arc};

use protocol::{
    EntityName, annotations,
    call::ActionCall,
    incident::{
        IncidentKey, IncidentKind,
        threshold::FailureThreshold,
        window::{CallFailures, DirectCalls},
    },
};
use whisp_base::clock;
use whisp_entities::{Entities, EntityError, auth::Generations, resolved::ResolvedAction};

use super::{failed_call::FailedCall, pending::PendingSum};

/// Beyond this many actions with uncommitted calls in a shard, the calls of further ones are left out.
const MAX_PENDING: usize = 5000;

/// A namespace, and an action as its incidents name it.
#[derive(PartialEq, Eq, Hash)]
pub struct CalledAction {
    pub namespace: EntityName,
    name: Arc<str>,
}

#[derive(Default)]
pub(super) struct PendingDirectCalls(HashMap<CalledAction, PendingSum<Tally>>);

#[derive(Default)]
struct Tally {
    calls: u64,
    failures: u64,
    first_failure_ms: u64,
    earlier_successes: u64,
    later_successes: u64,
    latest: Option<FailedCall>,
}

impl CalledAction {
    pub fn new(caller: &EntityName, action: &ResolvedAction) -> Self {
        let is_own = action.binding.is_some() || action.action.path.namespace == *caller;
        let name = if is_own { Arc::clone(&action.recorded.filter_name) } else { action.full_name.as_str().into() };
        Self { namespace: caller.clone(), name }
    }

    pub fn of_work(work: &ActionCall, filter_name: &Arc<str>) -> Self {
        let is_own = work.binding.is_some() || work.action.path.namespace == work.namespace;
        let name = if is_own { Arc::clone(filter_name) } else { format!("/{}", work.action).into() };
        Self { namespace: work.namespace.clone(), name }
    }
}

impl PendingDirectCalls {
    pub fn add(&mut self, generations: &Generations, action: CalledAction, failure: Option<FailedCall>) {
        if self.0.len() >= MAX_PENDING && !self.0.contains_key(&action) {
            return;
        }
        let tally =
            &mut self.0.entry(action).or_insert_with_key(|it| PendingSum::begin(generations, &it.namespace)).value;
        tally.calls += 1;
        if failure.is_none() {
            tally.later_successes += 1;
            return;
        }
        if tally.failures == 0 {
            (tally.first_failure_ms, tally.earlier_successes) = (clock::unix_ms(), tally.later_successes);
        }
        tally.failures += 1;
        (tally.later_successes, tally.latest) = (0, failure);
    }

    pub async fn into_rows(self, entities: &Entities) -> Vec<PendingSum<DirectCalls>> {
        let mut rows = Vec::new();
        for (action, mut tally) in self.0 {
            let key = IncidentKey::new(&action.namespace, IncidentKind::Calls, &action.name);
            let row = std::mem::take(&mut tally.value).into_row(key, entities).await;
            rows.extend(row.map(|row| tally.with(row)));
        }
        rows
    }
}

impl Tally {
    /// `None` for failures that nobody is to be told of.
    async fn into_row(self, key: IncidentKey, entities: &Entities) -> Option<DirectCalls> {
        let Some(latest) = self.latest else { return Some(DirectCalls { key, calls: self.calls, failures: None }) };
        // The current version has the threshold for all versions, as it does for the recovery.
        let threshold = match entities.resolve(&key.namespace, &key.entity()?).await {
            // A feed action fails to tell its caller that a trigger's settings are wrong.
            Ok(current) if annotations::is_feed(&current.action.annotations) => return None,
            Ok(current) => FailureThreshold::of(&current.action.annotations)?,
            Err(EntityError::Refused(..)) => return None,
            // A needless incident is better than a missed one.
            Err(_) => FailureThreshold::default(),
        };
        let failures = CallFailures {
            count: self.failures,
            first_ms: self.first_failure_ms,
            earlier_successes: self.earlier_successes,
            later_successes: self.later_successes,
            activation: latest.activation,
            cause: latest.into_masked(entities.keyring()).await,
            threshold,
        };
        Some(DirectCalls { key, calls: self.calls, failures: Some(failures) })
    }
}
