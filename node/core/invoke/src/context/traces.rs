//! Connects invocations to the tracer: which trace new work belongs to, and what its action is told.

use protocol::{
    RawJson,
    call::{ActionCall, FaasTrigger, Lineage, TraceOrigin},
};

use super::Context;
use whisp_logging::{current_origin, current_trace};

impl Context {
    /// Gives the `lineage` of new work the trace of the current request, or else a new trace.
    pub(crate) fn with_trace(&self, mut lineage: Lineage) -> Lineage {
        if let Some(tracer) = &self.tracer {
            lineage.trace = Some(current_trace().unwrap_or_else(|| tracer.new_trace()));
            if lineage.origin == TraceOrigin::default() {
                lineage.origin = current_origin().unwrap_or_default();
            }
        }
        lineage
    }

    /// `lineage`, for the work that an event of the feed source `source` starts.
    pub(crate) fn with_source(&self, mut lineage: Lineage, source: Option<&str>) -> Lineage {
        if let Some(source) = source.filter(|_| self.tracer.is_some()) {
            lineage.origin = TraceOrigin::of(FaasTrigger::of_source(source));
        }
        lineage
    }

    /// Adds `traceparent` and `tracestate` to `body`, the JSON object for `/run`. Runtimes expose them as
    /// `__OW_TRACEPARENT` and `__OW_TRACESTATE`.
    pub(crate) fn add_traceparent(&self, body: &mut String, work: &ActionCall) {
        if self.tracer.is_none() {
            return;
        }
        // Work without a trace gets an empty value, or a warm container would keep the previous activation's.
        let Lineage { trace: context, origin, .. } = &work.lineage;
        let value = context.map(|context| context.inside(work.activation_id).to_string()).unwrap_or_default();
        body.pop();
        let state = RawJson::string(origin.state().unwrap_or_default());
        body.extend([r#","traceparent":""#, &value, r#"","tracestate":"#, state.as_str(), "}"]);
    }
}
