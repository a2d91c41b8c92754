//! HTTP request and connection metrics.

use std::time::Duration;

use actix_web::http::{Method, StatusCode};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use whisp_base::metrics::list;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Answered {
    method: &'static str,
    status: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Asked {
    method: &'static str,
}

/// Cheap to clone; all clones count together.
#[derive(Debug, Clone)]
pub struct HttpMetrics {
    requests: Family<Answered, Counter>,
    duration: Family<Asked, Histogram, fn() -> Histogram>,
    connections: Gauge,
}

/// 1 ms to 262 s.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 4.0, 10))
}

impl HttpMetrics {
    /// Registers all of them.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            requests: Family::default(),
            duration: Family::new_with_constructor(seconds),
            connections: Gauge::default(),
        };
        list::HTTP_REQUESTS.register(registry, metrics.requests.clone());
        list::HTTP_DURATION.register(registry, metrics.duration.clone());
        list::HTTP_CONNECTIONS.register(registry, metrics.connections.clone());
        metrics
    }

    pub(crate) fn answered(&self, method: &Method, status: StatusCode, took: Duration) {
        // Clients can send any method, so bound the label's cardinality.
        let mut known = ["GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS"].into_iter();
        let method = known.find(|known| *known == method.as_str()).unwrap_or("other");
        self.requests.get_or_create(&Answered { method, status: status.as_u16() }).inc();
        self.duration.get_or_create(&Asked { method }).observe(took.as_secs_f64());
    }

    pub(crate) fn connected(&self) -> OpenConnection {
        self.connections.inc();
        OpenConnection(self.connections.clone())
    }

    pub(crate) fn open_connections(&self) -> i64 {
        self.connections.get()
    }
}

/// Counts a connection as open until dropped.
#[derive(Debug)]
pub(crate) struct OpenConnection(Gauge);

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.dec();
    }
}
