//! Connects invocations to the tracer: which trace new work belongs to, and what its action is told.

use protocol::{ActivationId, TransactionId, command::AcceptedWork, level::FeatureLevel};

use super::Invoker;
use crate::telemetry::{context::TraceContext, current_trace, tracer::Tracer};

impl Invoker {
    /// Turns tracing on. Call it before any work arrives; a second call changes nothing.
    pub(crate) fn trace_with(&self, tracer: Tracer) {
        let _ = self.0.tracer.set(tracer);
    }

    pub(crate) fn tracer(&self) -> Option<&Tracer> {
        self.0.tracer.get()
    }

    /// The `transaction_id` of new work: `id` with the trace of the current request, or else with a new trace.
    pub(super) fn with_trace(&self, id: &TransactionId) -> String {
        match self.tracer().filter(|_| self.0.parts.groups.feature_level() >= FeatureLevel::PROGRAMMING_MODEL) {
            Some(tracer) => current_trace().unwrap_or_else(|| tracer.new_trace()).appended_to(&id.0),
            None => id.to_string(),
        }
    }

    /// Adds `traceparent` to `body`, the JSON object for `/run`. Runtimes expose it as `__OW_TRACEPARENT`.
    pub(super) fn add_traceparent(&self, body: &mut String, work: &AcceptedWork) {
        if self.tracer().is_none() {
            return;
        }
        // Work without a trace gets an empty value, or a warm container would keep the previous activation's.
        let context = TraceContext::carried_by(&work.transaction_id);
        let value = context.map(|context| context.inside(work.activation_id).to_string()).unwrap_or_default();
        body.pop();
        body.extend([r#","traceparent":""#, &value, r#""}"#]);
    }
}

/// The `transaction_id` of work whose span is a child of the activation `parent`, which has the ID `carrier`.
pub(super) fn child_transaction(carrier: &str, parent: ActivationId) -> String {
    let context = TraceContext::carried_by(carrier);
    context.map_or_else(|| carrier.to_owned(), |context| context.inside(parent).appended_to(carrier))
}
