//! Runs a flow for a waiting caller. The position stays in memory, so steps cost no commit. The step that is current
//! at the caller's deadline is accepted together with the position, and the flow continues as accepted work.

use std::{sync::Arc, time::Instant};

use protocol::command::AcceptedWork;

use super::{Next, NextStep, abort_unstarted, begin, frame, mark_unconfirmed, resume};
use crate::{
    entities::resolved::ResolvedAction,
    invoke::{InvocationError, Invoked, Invoker, by_same_caller},
};

impl Invoker {
    /// Runs the flow `action`. Not cancel safe: dropping it between two steps leaves the flow without a record.
    pub(in crate::invoke) async fn run_flow(
        self,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        deadline: Instant,
    ) -> Result<Invoked, InvocationError> {
        let (entities, id) = (&self.0.parts.entities, work.activation_id);
        // Steps register themselves. This entry keeps the flow listed between them.
        let _active = self.0.active.register(&work, None, &action);
        let mut transition = begin(entities, &work, &action, true).await;
        // Free the payload.
        let work = by_same_caller(&{ work }, &action);
        loop {
            for record in transition.finished {
                self.end_without_run(&work, record);
            }
            let step = match transition.next {
                Next::End(record) => return Ok(self.end_without_run(&work, *record)),
                Next::Step(step) => step,
            };
            let flow = Arc::clone(&step.flow);
            transition = match self.run_step(step, deadline).await {
                Ok(Invoked::Done(record)) => resume(entities, &work, Arc::unwrap_or_clone(flow), &record).await,
                Ok(Invoked::Accepted(_)) => return Ok(Invoked::Accepted(id)),
                Err(InvocationError::StillRunning(_)) => return Err(InvocationError::StillRunning(id)),
                // Nothing has run, so the caller can safely retry.
                Err(error) if flow.steps == 1 => return Err(error),
                Err(error) => {
                    tracing::warn!(activation_id = %id, %error, "failed to invoke component");
                    abort_unstarted(Arc::unwrap_or_clone(flow))
                }
            };
        }
    }

    async fn run_step(&self, step: NextStep, deadline: Instant) -> Result<Invoked, InvocationError> {
        let is_first = step.flow.steps == 1;
        let bytes = step.work.arguments.len() + frame::state_bytes(&step.flow);
        let (job, action) = step.into_job();
        let mut job = Box::new(job);
        if is_first {
            return self.run_for_caller(job, action, deadline).await;
        }
        // Later steps run even during shutdown, as the flow is already under way.
        let outcome = match self.reserve_bytes(bytes) {
            Ok(permit) => self.run_blocking(job.clone(), Arc::clone(&action), permit, deadline, true).await,
            Err(error) => Err(error),
        };
        let outcome = match outcome {
            // Earlier steps have had their effects, so queue this one rather than fail the flow.
            Err(InvocationError::Overloaded | InvocationError::Stopping) => {
                self.clone().accept((*job).clone(), Arc::clone(&action), None).await
            }
            outcome => outcome,
        };
        let Err(InvocationError::DeadLettersFull { .. }) = outcome else { return outcome };
        // The flow continues for the same reason, but a 202 would promise retries.
        let id = job.work.activation_id;
        job.flow.iter_mut().for_each(mark_unconfirmed);
        self.clone().accept(*job, action, None).await?;
        Err(InvocationError::StillRunning(id))
    }
}
