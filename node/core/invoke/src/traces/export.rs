//! Sends spans to an OTLP/HTTP collector in batches, from a thread that sleeps while there are none.
//!
//! This replaces the SDK's batch processor, which wakes on a timer and has no counters for lost spans.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use futures_util::FutureExt;
use opentelemetry::KeyValue;
use opentelemetry_otlp::{Protocol, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::{
    Resource,
    trace::{SpanData, SpanExporter},
};
use parking_lot::{Condvar, Mutex};
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use url::Url;
use whisp_base::metrics::list;

/// Further spans are dropped. A span takes about 1 KB.
const MAX_QUEUED: usize = 8192;
const MAX_BATCH: usize = 512;
/// How long the first span of a batch waits for more.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// For one batch, including the exporter's retries.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an unreachable collector can delay shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Counts spans by outcome.
#[derive(Clone, Default)]
pub struct SpanCounts(Family<[(&'static str, &'static str); 1], Counter>);

impl SpanCounts {
    pub fn register(registry: &mut Registry) -> Self {
        let counts = Self::default();
        for outcome in ["exported", "failed", "dropped"] {
            counts.add(outcome, 0);
        }
        list::SPANS.register(registry, counts.0.clone());
        counts
    }

    fn add(&self, outcome: &'static str, spans: usize) {
        self.0.get_or_create(&[("outcome", outcome)]).inc_by(spans as u64);
    }
}

/// Dropping it ends the thread once the queue is empty.
pub(super) struct Exporter {
    queue: Arc<Queue>,
    finished: CancellationToken,
}

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    changed: Condvar,
    counts: SpanCounts,
}

#[derive(Default)]
struct State {
    spans: VecDeque<SpanData>,
    closed: bool,
}

impl Exporter {
    /// Does not contact the collector, which need not be up yet.
    pub async fn start(endpoint: &Url, node_name: &str, counts: SpanCounts) -> io::Result<Self> {
        let exporter =
            Self { queue: Arc::new(Queue { counts, ..Queue::default() }), finished: CancellationToken::new() };
        let (queue, finished) = (Arc::clone(&exporter.queue), exporter.finished.clone().drop_guard());
        let (endpoint, resource) = (endpoint.clone(), resource(node_name));
        let (report, started) = oneshot::channel();
        // The blocking HTTP client must be created, used and dropped outside any runtime.
        std::thread::Builder::new().name("otlp".to_owned()).spawn(move || {
            let _finished = finished;
            match client(&endpoint, &resource) {
                Ok(client) => {
                    let _ = report.send(Ok(()));
                    export(&queue, &client, &endpoint);
                }
                Err(error) => drop(report.send(Err(error))),
            }
        })?;
        started.await.map_err(io::Error::other)??;
        Ok(exporter)
    }

    pub fn push(&self, span: SpanData) {
        self.queue.push(span);
    }

    /// Sends what is queued. Later spans are dropped.
    pub async fn flush_and_stop(&self) {
        self.queue.close();
        if tokio::time::timeout(FLUSH_TIMEOUT, self.finished.cancelled()).await.is_err() {
            tracing::warn!("the OTLP collector did not accept the last spans in time");
        }
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl Queue {
    fn push(&self, span: SpanData) {
        let mut state = self.state.lock();
        if state.closed || state.spans.len() >= MAX_QUEUED {
            return self.counts.add("dropped", 1);
        }
        state.spans.push_back(span);
        if matches!(state.spans.len(), 1 | MAX_BATCH) {
            self.changed.notify_one();
        }
    }

    fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_one();
    }

    /// Blocks until a batch is due. `None` once the queue is closed and empty.
    fn next_batch(&self) -> Option<Vec<SpanData>> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| !state.closed && state.spans.is_empty());
        self.changed.wait_while_for(&mut state, |state| !state.closed && state.spans.len() < MAX_BATCH, BATCH_DELAY);
        let count = state.spans.len().min(MAX_BATCH);
        (count > 0).then(|| state.spans.drain(..count).collect())
    }
}

fn export(queue: &Queue, client: &impl SpanExporter, endpoint: &Url) {
    let collector = endpoint.origin().ascii_serialization();
    let mut was_failing = false;
    while let Some(batch) = queue.next_batch() {
        let spans = batch.len();
        // With a blocking client, the future completes in its first poll.
        let error = match client.export(batch).now_or_never() {
            Some(outcome) => outcome.err().map(|error| error.to_string()),
            None => Some("the exporter needs an asynchronous runtime".to_owned()),
        };
        queue.counts.add(if error.is_some() { "failed" } else { "exported" }, spans);
        match &error {
            Some(error) if !was_failing => {
                tracing::warn!(collector, error, "failed to export spans; they are lost")
            }
            None if was_failing => tracing::info!(collector, "exporting spans again"),
            _ => {}
        }
        was_failing = error.is_some();
    }
}

fn client(endpoint: &Url, resource: &Resource) -> io::Result<opentelemetry_otlp::SpanExporter> {
    whisp_egress::install_crypto_provider();
    let mut http = reqwest::blocking::Client::builder().timeout(EXPORT_TIMEOUT).no_proxy();
    if endpoint.scheme() == "http" {
        // Loading the system's certificate authorities fails on a machine that has none.
        http = http.tls_certs_only([]);
    }
    let http = http.build().map_err(|error| io::Error::other(whisp_egress::describe(&error)))?;
    let mut client = opentelemetry_otlp::SpanExporter::builder()
        .with_http()
        .with_http_client(http)
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint(endpoint.as_str())
        .with_timeout(EXPORT_TIMEOUT)
        .build()
        .map_err(io::Error::other)?;
    client.set_resource(resource);
    Ok(client)
}

/// Includes `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES`.
fn resource(node_name: &str) -> Resource {
    let detected = Resource::builder().build();
    let name = detected.get(&"service.name".into()).filter(|name| !name.as_str().starts_with("unknown_service"));
    let own = [
        KeyValue::new("service.name", name.unwrap_or_else(|| "whisp".into())),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", node_name.to_owned()),
    ];
    Resource::builder().with_attributes(own).build()
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::SpanKind;

    use protocol::trace::TraceContext;

    use super::*;
    use crate::traces::span;

    #[test]
    fn the_queue_is_bounded_and_empties_in_batches_after_closing() {
        let queue = Queue::default();
        let context = TraceContext { trace: 1, span: 1, sampled: true };
        let push = || queue.push(span(context, 0, SpanKind::Server, "test".to_owned(), whisp_base::clock::now()));
        (0..MAX_QUEUED + 3).for_each(|_| push());
        queue.close();
        let batches: Vec<usize> = std::iter::from_fn(|| queue.next_batch()).map(|batch| batch.len()).collect();
        assert_eq!(batches, [MAX_BATCH; MAX_QUEUED / MAX_BATCH]);
        push();
        assert_eq!(queue.counts.0.get_or_create(&[("outcome", "dropped")]).get(), 4);
    }
}
