//! Connects invocations to the tracer: which trace new work belongs to, and what its action is told.

use protocol::{TransactionId, command::AcceptedWork, level::FeatureLevel};

use super::Context;
use crate::{lineage::Lineage, telemetry::current_trace};

impl Context {
    /// The `transaction_id` of new work: `id` with the trace of the current request, or else with a new trace.
    pub fn with_trace(&self, id: &TransactionId) -> String {
        match self.tracer.as_ref().filter(|_| self.groups.has_level(FeatureLevel::V2)) {
            Some(tracer) => {
                let trace = current_trace().unwrap_or_else(|| tracer.new_trace());
                Lineage::decode(&id.0).with_trace(trace).encode().into_owned()
            }
            None => id.to_string(),
        }
    }

    /// Adds `traceparent` to `body`, the JSON object for `/run`. Runtimes expose it as `__OW_TRACEPARENT`.
    pub fn add_traceparent(&self, body: &mut String, work: &AcceptedWork) {
        if self.tracer.is_none() {
            return;
        }
        // Work without a trace gets an empty value, or a warm container would keep the previous activation's.
        let context = Lineage::of(work).trace;
        let value = context.map(|context| context.inside(work.activation_id).to_string()).unwrap_or_default();
        body.pop();
        body.extend([r#","traceparent":""#, &value, r#""}"#]);
    }
}
