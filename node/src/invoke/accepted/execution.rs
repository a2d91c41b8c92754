//! Runs accepted work whose start is committed, and finishes it.

use std::sync::Arc;

use protocol::{Activation, ActivationStatus, messages};
use whisp_base::clock;

use super::{
    Session,
    reservation::{ReservedContainer, give_back},
};
use crate::{
    activations::record,
    entities::resolved::ResolvedAction,
    invoke::{
        Invoker, Job, failure,
        in_flight::ClaimGuard,
        run,
        run::{Ending, Ran},
    },
    telemetry::in_this_transaction,
};

impl Invoker {
    /// Runs `job` on `held` in the background, until `session` ends.
    pub(super) fn spawn_run(
        &self,
        job: Job,
        action: Arc<ResolvedAction>,
        held: ReservedContainer,
        claim: ClaimGuard,
        session: Session,
    ) {
        claim.begins();
        let invoker = self.clone();
        let run = async move {
            let id = job.work.activation_id;
            let run = invoker.run_started(job, action, held, claim, &session);
            // Cancelling the run destroys its container.
            if session.end.run_until_cancelled(run).await.is_none() {
                tracing::warn!(
                    activation_id = %id,
                    "activation aborted: the cluster recorded it as lost with this node"
                );
            }
        };
        self.background(in_this_transaction(run));
    }

    async fn run_started(
        &self,
        job: Job,
        action: Arc<ResolvedAction>,
        held: ReservedContainer,
        claim: ClaimGuard,
        session: &Session,
    ) {
        let work = &job.work;
        if self.0.parts.keys.is_blocked(&work.subject) {
            give_back(Some(held));
            let response = failure(ActivationStatus::ApplicationError, messages::NAMESPACE_BLACKLISTED);
            let record = record::fallback(work, Some(action.action.version), response, clock::unix_ms());
            return self.end_unstarted(job, record, claim, session).await;
        }
        let ReservedContainer { key, lease, turn } = held;
        let Ran { response, times, used } = run::run(self, &job, &action, lease).await;
        let record = Arc::new(record::record(work, &action, response, &times));
        let store = self.stores(self.0.parts.config.store_accepted, work, &record);
        let free = |lease| self.pass_on(ReservedContainer { key, lease, turn });
        match job.flow {
            None => run::end(self, used, record, &action, Ending { accepted: true, store }, free, claim).await,
            Some(flow) => {
                let record = run::end_step(self, used, record, &action, free).await;
                Box::pin(self.finish_step(&job.work, flow, record, store, session)).await;
            }
        }
    }

    /// Finishes `job`, whose start is granted, without running it. The claim lasts until the record is written, so that
    /// a redelivery cannot run it.
    pub(super) async fn end_unstarted(&self, job: Job, record: Activation, claim: ClaimGuard, session: &Session) {
        claim.begins();
        let parts = &self.0.parts;
        parts.metrics.ended(&record);
        let store =
            !parts.keys.is_blocked(&job.work.subject) && self.stores(parts.config.store_accepted, &job.work, &record);
        if let Some(flow) = job.flow {
            Box::pin(self.finish_step(&job.work, flow, Arc::new(record), store, session)).await;
        } else if let Some(place) = parts.records.place(&record, true).await {
            parts.records.finish(Arc::new(record), store, place, claim).await;
        }
    }
}
