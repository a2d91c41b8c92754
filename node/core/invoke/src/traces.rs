//! Samples traces and builds their spans: one per request and one per activation.
//!
//! Spans never contain parameters, results, headers, or the path and query of a request, any of which may be secret.

pub mod export;

use std::{
    io,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use opentelemetry::{
    InstrumentationScope, KeyValue,
    trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState},
};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use protocol::{
    Activation, ActivationStatus,
    call::{FaasTrigger, Lineage, TraceOrigin},
    trace::TraceContext,
};
use whisp_base::clock;

use self::export::{Exporter, SpanCounts};
use crate::config::Tracing;

/// Clients choose transaction IDs, so spans hold only the beginning of a long one.
const MAX_TRANSACTION_ID_CHARS: usize = 128;

/// Exists only if an OTLP endpoint is configured.
pub struct Tracer {
    exporter: Exporter,
    sample_ratio: f64,
    follow_caller: bool,
}

/// The span of an HTTP request. It ends when dropped, so that a disconnect leaves no activation without its parent.
pub struct RequestSpan<'a> {
    tracer: &'a Tracer,
    pub context: TraceContext,
    pub origin: TraceOrigin,
    /// `None` if the trace is not sampled.
    data: Option<SpanData>,
}

impl Tracer {
    pub async fn start(config: &Tracing, node_name: &str, counts: SpanCounts) -> io::Result<Self> {
        let exporter = Exporter::start(&config.endpoint, node_name, counts).await?;
        Ok(Self { exporter, sample_ratio: config.sample_ratio, follow_caller: config.follow_caller })
    }

    pub async fn flush_and_stop(&self) {
        self.exporter.flush_and_stop().await;
    }

    /// The root of a new trace.
    pub fn new_trace(&self) -> TraceContext {
        TraceContext { trace: rand::random::<u128>().max(1), span: 0, sampled: rand::random_bool(self.sample_ratio) }
    }

    /// Begins the span of a request, in the trace of `caller` if there is one.
    pub fn request(
        &self,
        caller: Option<TraceContext>,
        origin: TraceOrigin,
        method: &'static str,
        route: Option<String>,
        transaction: &str,
    ) -> RequestSpan<'_> {
        let parent = match caller {
            Some(caller) if self.follow_caller => caller,
            Some(caller) => TraceContext { sampled: rand::random_bool(self.sample_ratio), ..caller },
            None => self.new_trace(),
        };
        let context = TraceContext { span: rand::random::<u64>().max(1), ..parent };
        let data = context.sampled.then(|| {
            let name = route.as_ref().map_or_else(|| method.to_owned(), |route| format!("{method} {route}"));
            let mut data = span(context, parent.span, SpanKind::Server, name, clock::now());
            keep_state(&mut data, &origin);
            data.parent_span_is_remote = caller.is_some();
            data.attributes = vec![KeyValue::new("http.request.method", method), transaction_attribute(transaction)];
            data.attributes.extend(route.map(|route| KeyValue::new("http.route", route)));
            data
        });
        RequestSpan { tracer: self, context, origin, data }
    }

    /// Records the span of an activation that has just ended.
    pub fn activation(&self, lineage: &Lineage, record: &Activation) {
        let Some(context) = lineage.trace.filter(|context| context.sampled) else { return };
        let parent = record.cause.map_or(context, |cause| context.inside(cause));
        let text = |name| record.annotations.get(name).and_then(|value| value.read::<String>().ok());
        let number = |name| record.annotations.get(name).and_then(|value| value.read::<u64>().ok());
        let (wait_ms, init_ms, kind) = (number("waitTime"), number("initTime"), text("kind"));
        let name = text("path").unwrap_or_else(|| format!("{}/{}", record.namespace, record.name));
        let start = UNIX_EPOCH + Duration::from_millis(record.start_ms.saturating_sub(wait_ms.unwrap_or(0)));

        // Only a trigger's record has no kind. It is no invocation, which the conventions for FaaS make a server span.
        let span_kind = if kind.is_some() { SpanKind::Server } else { SpanKind::Internal };
        let mut data = span(context.inside(record.activation_id), parent.span, span_kind, name.clone(), start);
        keep_state(&mut data, &lineage.origin);
        data.end_time = clock::now().max(start);
        let status = record.response.status;
        if status != ActivationStatus::Success {
            data.status = Status::error(status.as_str());
        }
        data.attributes = vec![
            KeyValue::new("faas.name", name),
            KeyValue::new("faas.invocation_id", record.activation_id.to_string()),
            KeyValue::new("faas.version", record.version.to_string()),
            KeyValue::new("faas.trigger", lineage.origin.trigger.as_str()),
            KeyValue::new("faas.coldstart", init_ms.is_some()),
            KeyValue::new("whisp.namespace", record.namespace.to_string()),
            KeyValue::new("whisp.kind", kind.unwrap_or_else(|| "trigger".to_owned())),
            KeyValue::new("whisp.status", status.as_str()),
            transaction_attribute(&lineage.id().0),
        ];
        let times = [("whisp.wait_ms", wait_ms), ("whisp.init_ms", init_ms), ("whisp.duration_ms", record.duration_ms)];
        data.attributes.extend(times.into_iter().filter_map(|(name, ms)| Some(KeyValue::new(name, ms? as i64))));
        self.exporter.push(data);
    }
}

impl RequestSpan<'_> {
    /// Makes this the span of a request to the app `name`, as `namespace/[package/]name`. Whisp knows none of its routes.
    pub fn name_app(&mut self, name: &str) {
        let Some(data) = &mut self.data else { return };
        let method: &str = data.name.split(' ').next().unwrap_or_default();
        data.name = format!("{method} {name}").into();
        data.attributes.retain(|attribute| attribute.key.as_str() != "http.route");
        data.attributes.extend([
            KeyValue::new("faas.name", name.to_owned()),
            KeyValue::new("faas.trigger", FaasTrigger::Http.as_str()),
            KeyValue::new("whisp.namespace", name.split('/').next().unwrap_or_default().to_owned()),
        ]);
    }

    pub fn set_status(&mut self, status: u16) {
        if let Some(data) = &mut self.data {
            data.attributes.push(KeyValue::new("http.response.status_code", i64::from(status)));
            if status >= 500 {
                data.status = Status::error("");
            }
        }
    }
}

impl Drop for RequestSpan<'_> {
    fn drop(&mut self) {
        if let Some(data) = self.data.take() {
            self.tracer.exporter.push(SpanData { end_time: clock::now().max(data.start_time), ..data });
        }
    }
}

/// The span `context.span`, without attributes or duration. `parent` is 0 for a root.
fn span(context: TraceContext, parent: u64, kind: SpanKind, name: String, start: SystemTime) -> SpanData {
    let (trace, id) = (TraceId::from(context.trace), SpanId::from(context.span));
    SpanData {
        span_context: SpanContext::new(trace, id, TraceFlags::SAMPLED, false, TraceState::default()),
        parent_span_id: SpanId::from(parent),
        parent_span_is_remote: false,
        span_kind: kind,
        name: name.into(),
        start_time: start,
        end_time: start,
        attributes: Vec::new(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: Status::Unset,
        instrumentation_scope: InstrumentationScope::builder("whisp").build(),
    }
}

/// Gives a span the `tracestate` of its trace, unless that is malformed.
fn keep_state(data: &mut SpanData, origin: &TraceOrigin) {
    if let Some(state) = origin.state().and_then(|state| state.parse::<TraceState>().ok()) {
        let context = &data.span_context;
        data.span_context =
            SpanContext::new(context.trace_id(), context.span_id(), context.trace_flags(), false, state);
    }
}

fn transaction_attribute(id: &str) -> KeyValue {
    KeyValue::new("whisp.transaction_id", format!("{id:.MAX_TRANSACTION_ID_CHARS$}"))
}
