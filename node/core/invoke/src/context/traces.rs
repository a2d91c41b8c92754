//! Connects invocations to the tracer: which trace new work belongs to, and what its action is told.

use protocol::{RawJson, TransactionId, command::AcceptedWork};

use super::Context;
use crate::{
    lineage::Lineage,
    telemetry::{current_origin, current_trace},
    trace_origin::{FaasTrigger, TraceOrigin},
};

impl Context {
    /// The `transaction_id` of new work: `id` with the trace of the current request, or else with a new trace.
    pub fn with_trace(&self, id: &TransactionId) -> String {
        match &self.tracer {
            Some(tracer) => {
                let trace = current_trace().unwrap_or_else(|| tracer.new_trace());
                let mut lineage = Lineage::decode(&id.0).with_trace(trace);
                if lineage.origin == TraceOrigin::default() {
                    lineage.origin = current_origin().unwrap_or_default();
                }
                lineage.encode().into_owned()
            }
            None => id.to_string(),
        }
    }

    /// `id`, for the work that an event of the feed source `source` starts.
    pub fn with_source(&self, id: TransactionId, source: Option<&str>) -> TransactionId {
        let Some(source) = source.filter(|_| self.tracer.is_some()) else { return id };
        let origin = TraceOrigin::of(FaasTrigger::of_source(source));
        TransactionId(Lineage::decode(&id.0).with_origin(origin).encode().into())
    }

    /// Adds `traceparent` and `tracestate` to `body`, the JSON object for `/run`. Runtimes expose them as
    /// `__OW_TRACEPARENT` and `__OW_TRACESTATE`.
    pub fn add_traceparent(&self, body: &mut String, work: &AcceptedWork) {
        if self.tracer.is_none() {
            return;
        }
        // Work without a trace gets an empty value, or a warm container would keep the previous activation's.
        let Lineage { trace: context, origin, .. } = Lineage::of(work);
        let value = context.map(|context| context.inside(work.activation_id).to_string()).unwrap_or_default();
        body.pop();
        let state = RawJson::string(origin.state().unwrap_or_default());
        body.extend([r#","traceparent":""#, &value, r#"","tracestate":"#, state.as_str(), "}"]);
    }
}
