//! The injected [`Mistake::KeepsFirstDecision`]: queued work runs the action that it had when it entered the queue.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use protocol::ActivationId;
use raft_store::mistakes::{self, Mistake};
use whisp_entities::resolved::ResolvedAction;

use crate::job::Job;

static ACTIONS: Mutex<BTreeMap<ActivationId, Arc<ResolvedAction>>> = Mutex::new(BTreeMap::new());

pub(super) fn note(job: &Job, action: &Arc<ResolvedAction>) {
    if mistakes::makes(Mistake::KeepsFirstDecision) {
        ACTIONS.lock().entry(job.work.activation_id).or_insert_with(|| Arc::clone(action));
    }
}

/// Always `None` without the regression.
pub(super) fn of(job: &Job) -> Option<Arc<ResolvedAction>> {
    if !mistakes::makes(Mistake::KeepsFirstDecision) {
        return None;
    }
    ACTIONS.lock().get(&job.work.activation_id).cloned()
}
