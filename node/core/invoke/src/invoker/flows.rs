//! Runs a flow for a waiting caller. The position stays in memory, so steps cost no commit. The step that is current
//! at the caller's deadline is accepted together with the position, and the flow continues as accepted work.

use std::{sync::Arc, time::Instant};

use protocol::{
    call::{ActionCall, Sender},
    flow::Flow,
};
use whisp_entities::resolved::ResolvedAction;

use super::Invoker;
use crate::{
    InvocationError, Invoked,
    flow::{
        self, Mode, Next, NextStep, OutsideNames,
        retries::{Unconfirmed, mark_unconfirmed, outermost_mut},
    },
    job::{Job, by_same_caller},
    responder::Responder,
};
use whisp_records::{
    usage::{EndedCall, FlowHistory},
    web::{self, HttpOutcome, Rules, StepExceptions},
};

impl Invoker {
    /// Runs the flow `action`. Not cancel safe: dropping it between two steps leaves the flow without a record.
    pub(super) async fn run_flow(
        self,
        mut work: ActionCall,
        action: Arc<ResolvedAction>,
        deadline: Instant,
        responder: Option<Arc<dyn Responder>>,
    ) -> Result<Invoked, InvocationError> {
        let (context, id) = (&self.0.context, work.activation_id);
        // Steps register themselves. This entry keeps the flow listed between them.
        let _active = context.active.register(&work, None, &action);
        let outside = match &responder {
            None => OutsideNames::default(),
            Some(responder) => {
                let sender = Sender::outside(responder.protects_parameters());
                work.lineage.chain.sender = Some(sender);
                OutsideNames::of_input(&work.arguments, sender)
            }
        };
        let mut transition = flow::begin(&context.entities, &work, &action, outside, Mode::Blocking).await;
        // This status stays only if the flow continues as accepted work.
        if responder.is_some()
            && let Next::Step(step) = &mut transition.next
            && let Some(position) = &mut step.job.flow
        {
            HttpOutcome::accepted(Rules::of(&action.action)).annotate(outermost_mut(position));
            web::note_request(outermost_mut(position), &work);
        }
        if responder.is_some()
            && let Next::End(record) | Next::Refused(record, _) = &mut transition.next
        {
            web::note_request(record, &work);
        }
        // Free the payload, unless it is small. An incident must not show its values.
        let (work, mut history) = (by_same_caller(&work, &action), FlowHistory::new({ work }.arguments));
        let mut exceptions = StepExceptions::default();
        loop {
            for record in transition.finished {
                context.end_without_run(&work, record);
            }
            let (job, step) = match transition.next {
                Next::End(mut record) => {
                    if let Some(responder) = &responder {
                        exceptions.mark_flow(&mut record, history.last_step.as_deref());
                        responder.respond(&record).annotate(&mut record);
                        if !web::is_notable(&record, work.received_ms) {
                            web::forget_request(&mut record);
                        }
                    }
                    context.count_direct(
                        &work,
                        &EndedCall { record: &record, action: Some(&action), flow: Some(&history) },
                    );
                    context.meter.calls.count(&record);
                    return Ok(context.end_counted(&work, *record));
                }
                Next::Refused(mut record, text) => {
                    if responder.is_some() {
                        HttpOutcome::REFUSED_INPUT.annotate(&mut record);
                    }
                    // The visitor's mistake is no failure of the action.
                    context.meter.calls.count(&record);
                    context.end_counted(&work, *record);
                    return Err(InvocationError::RefusedInput(text));
                }
                Next::Step(NextStep { job, action }) => (job, action),
            };
            // The previous result may be large, and the job has its own copy.
            history.last_step = None;
            let (position, step) = job.flow.clone().zip(step).expect("a blocking flow has only resolved steps");
            transition = match self.run_step(job, step, &position, deadline).await {
                Ok(Invoked::Done(record)) => {
                    let record = history.last_step.insert(record);
                    if responder.is_some() {
                        exceptions.note(record);
                    }
                    flow::resume(&context.entities, &work, Arc::unwrap_or_clone(position), record, Mode::Blocking).await
                }
                Ok(Invoked::Accepted(_)) => {
                    if responder.is_some() {
                        context.meter.calls.count_late_response(&work.namespace, &action);
                    }
                    return Ok(Invoked::Accepted(id));
                }
                Err(InvocationError::StillRunning(_)) => return Err(InvocationError::StillRunning(id)),
                // Nothing has run, so the caller can safely retry.
                Err(error) if position.steps == 1 => return Err(error),
                Err(error) => {
                    tracing::warn!(activation_id = %id, %error, "failed to invoke component");
                    flow::abort_unstarted(Arc::unwrap_or_clone(position))
                }
            };
        }
    }

    async fn run_step(
        &self,
        mut job: Box<Job>,
        action: Arc<ResolvedAction>,
        position: &Flow,
        deadline: Instant,
    ) -> Result<Invoked, InvocationError> {
        if position.steps == 1 {
            return self.run_for_caller(job, action, deadline).await;
        }
        // Later steps run even during shutdown, as the flow is already under way.
        let bytes = job.work.arguments.len() + flow::state_bytes(position);
        let mut outcome = match self.0.context.reserve_bytes(&job.work.namespace, bytes) {
            Ok(permit) => self.run_blocking(job.clone(), Arc::clone(&action), permit, deadline, true).await,
            Err(error) => Err(error),
        };
        // Earlier steps have had their effects, so queue this one rather than fail the flow.
        if let Err(InvocationError::Overloaded | InvocationError::NoMemory(_) | InvocationError::Stopping) = outcome {
            outcome = self.accept((*job).clone(), Arc::clone(&action), None).await;
        }
        // The flow continues for the same reason, but a 202 would promise retries. Each mark rules out its refusal.
        loop {
            let unconfirmed = match outcome {
                Err(InvocationError::DeadLettersFull { .. }) => Unconfirmed::WithRetries,
                Err(InvocationError::BacklogFull { .. }) => Unconfirmed::WithoutRetries,
                outcome => return outcome,
            };
            job.flow.iter_mut().for_each(|position| mark_unconfirmed(position, unconfirmed));
            let accepted = self.accept((*job).clone(), Arc::clone(&action), None).await;
            outcome = accepted.and(Err(InvocationError::StillRunning(job.work.activation_id)));
        }
    }
}
