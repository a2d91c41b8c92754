//! What the activation record and the metrics say about a stream.

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use protocol::{RawJson, entity::Parameter};
use serde_json::json;
use whisp_base::metrics::list;

/// A stream's totals so far.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Summary {
    /// Read from the action; the client may have received less.
    pub(super) bytes: u64,
    pub(super) chunks: u64,
    pub(super) ended: Ended,
    /// The action did not end a cancelled stream in time, so its container must be destroyed.
    pub is_killed: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Ended {
    Completed,
    /// The client left, or the response could not have a body.
    Disconnected,
    #[default]
    Failed,
    TimedOut,
}

impl Ended {
    const ALL: [Self; 4] = [Self::Completed, Self::Disconnected, Self::Failed, Self::TimedOut];

    fn as_str(self) -> &'static str {
        match self {
            Self::Completed => "completed",
            Self::Disconnected => "disconnected",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
        }
    }
}

impl Summary {
    pub fn annotation(&self) -> Parameter {
        let mut value = json!({ "bytes": self.bytes, "chunks": self.chunks, "ended": self.ended.as_str() });
        if self.is_killed {
            value["killed"] = true.into();
        }
        Parameter::new("stream", RawJson::from(value))
    }
}

/// Counts the streams of actions that run on this node.
#[derive(Debug)]
pub(crate) struct StreamMetrics {
    /// By [`Ended`].
    ended: [Counter; Ended::ALL.len()],
    open: Gauge,
    bytes: Counter,
}

impl StreamMetrics {
    pub fn register(registry: &mut Registry) -> Self {
        let family = Family::<[(&str, &str); 1], Counter>::default();
        let ended = Ended::ALL.map(|ended| family.get_or_create_owned(&[("ended", ended.as_str())]));
        let metrics = Self { ended, open: Gauge::default(), bytes: Counter::default() };
        list::STREAMS.register(registry, family);
        list::STREAMS_OPEN.register(registry, metrics.open.clone());
        list::STREAM_BYTES.register(registry, metrics.bytes.clone());
        metrics
    }

    pub(super) fn begin<'a>(&'a self, summary: &'a mut Summary) -> OpenStream<'a> {
        self.open.inc();
        OpenStream { metrics: self, summary }
    }
}

/// Counts a stream as open until dropped, and then by how it ended.
pub(super) struct OpenStream<'a> {
    metrics: &'a StreamMetrics,
    pub summary: &'a mut Summary,
}

impl OpenStream<'_> {
    pub fn add_bytes(&mut self, bytes: usize) {
        self.summary.bytes += bytes as u64;
        self.metrics.bytes.inc_by(bytes as u64);
    }
}

impl Drop for OpenStream<'_> {
    fn drop(&mut self) {
        self.metrics.ended[self.summary.ended as usize].inc();
        self.metrics.open.dec();
    }
}
