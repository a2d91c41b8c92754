//! Accounts for a request that has ended: metrics, statistics and usage for each, and a record for few.

use std::time::Duration;

use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use protocol::{
    ActivationStatus, RawJson,
    activation::Response,
    app::Form,
    call::ActionCall,
    call_stats::{APP_REQUEST, HTTP_STATUS},
    request_id,
    usage::{BILLING_UNIT_MS, DAY_MS, Totals, UsageKey},
};
use serde_json::json;
use whisp_base::{clock, metrics::list};

use super::{
    Apps, Failure, FailureKind, Location, Target,
    stats::{CLASSES, Sample, class},
};
use whisp_records::{
    activations::record::{Times, record},
    usage::{CalledAction, FailedCall},
};

pub(super) struct Metrics {
    requests: [Counter; CLASSES.len()],
    latency: Histogram,
    pub streams: Gauge,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Self {
        let family = Family::<[(&str, &str); 1], Counter>::default();
        let metrics = Self {
            requests: CLASSES.map(|class| family.get_or_create_owned(&[("status", class)])),
            latency: Histogram::new(exponential_buckets(0.000_25, 2.0, 19)),
            streams: Gauge::default(),
        };
        list::APP_REQUESTS.register(registry, family);
        list::APP_DURATION.register(registry, metrics.latency.clone());
        list::APP_STREAMS.register(registry, metrics.streams.clone());
        metrics
    }
}

/// What became of one request.
#[derive(Debug, Default)]
pub struct Served<'a> {
    pub method: &'a str,
    pub path: &'a str,
    pub transaction_id: &'a str,
    /// The status that the client got.
    pub status: u16,
    /// From its arrival to the head of the response.
    pub latency: Duration,
    /// How long it held a container, including the start. `None` if it got none.
    pub busy: Option<Duration>,
    pub start_time: Option<Duration>,
    /// How long it waited for a container, without the start. `None` if it needed none.
    pub wait: Option<Duration>,
    /// Where its container ran.
    pub location: Option<Location>,
    /// Set if the response is not the app's, or was cut short.
    pub failure: Option<&'a Failure>,
}

impl Served<'_> {
    /// The status that nginx logs for a client that left before the response.
    pub const CLIENT_CLOSED: u16 = 499;

    /// A sentence for the app's owner, if the request failed.
    fn error(&self) -> Option<String> {
        match self.failure {
            Some(failure) => Some(failure.cause.clone()),
            None => (self.status >= 500).then(|| format!("The app answered {}.", self.status)),
        }
    }

    fn outcome(&self) -> ActivationStatus {
        match self.failure.map(|failure| failure.kind) {
            None if self.status < 500 => ActivationStatus::Success,
            None => ActivationStatus::ApplicationError,
            Some(FailureKind::Unavailable | FailureKind::NotFound) => ActivationStatus::WhiskError,
            Some(FailureKind::DidNotStart | FailureKind::Crashed | FailureKind::TimedOut) => {
                ActivationStatus::DeveloperError
            }
        }
    }

    fn duration_ms(&self) -> u64 {
        self.busy.map_or(0, |busy| busy.as_millis() as u64)
    }
}

impl Apps {
    /// Accounts for a request that was meant for a container.
    pub fn served(&self, target: &Target, served: &Served<'_>) {
        let (now_ms, outcome) = (clock::unix_ms(), served.outcome());
        let is_failure = outcome != ActivationStatus::Success;
        let is_cold = served.start_time.is_some();
        let is_success = !is_failure && served.status != Served::CLIENT_CLOSED;
        let sample = Sample {
            status: served.status,
            latency: served.latency,
            is_cold,
            is_failure: Some(is_failure),
            is_success,
        };
        let message = served.error().map(|error| format!("{error} ({} {})", served.method, served.path));
        if let Some(message) = message.as_ref().filter(|_| served.status >= 500) {
            self.0.launcher.events.request_failed(&target.action, message, served.failure);
        }
        self.count_direct(target, served.status, message);
        let duration_ms = served.duration_ms();
        let billed_ms = served.busy.map_or(0, |_| duration_ms.div_ceil(BILLING_UNIT_MS).max(1) * BILLING_UNIT_MS);
        let totals = Totals {
            activations: 1,
            failures: is_failure.into(),
            cold_starts: is_cold.into(),
            duration_ms,
            billed_ms,
            billed_mb_ms: billed_ms * u64::from(target.action.action.limits.memory_mb),
        };
        self.count_call(target, served, &totals, now_ms);
        if self.count(target, &sample, now_ms) {
            // The record brings its own usage.
            return self.record(target, served, now_ms);
        }
        self.meter(target, now_ms, &totals);
    }

    /// Accounts for a request that the node answered from the app's static files. It is counted but not billed.
    pub fn served_file(&self, target: &Target, status: u16, latency: Duration) {
        let now_ms = clock::unix_ms();
        // A file says nothing about the app's server.
        let is_success = target.app.form == Form::Static && status < 500;
        if target.app.form == Form::Static {
            self.count_direct(target, status, (status >= 500).then(|| format!("A file was answered with {status}.")));
        }
        self.count(target, &Sample { status, latency, is_cold: false, is_failure: None, is_success }, now_ms);
        let totals = Totals { activations: 1, failures: (status >= 500).into(), ..Totals::default() };
        self.count_call(target, &Served { status, latency, ..Served::default() }, &totals, now_ms);
        self.meter(target, now_ms, &totals);
    }

    fn count_call(&self, target: &Target, served: &Served<'_>, usage: &Totals, now_ms: u64) {
        let start_ms = now_ms.saturating_sub(served.duration_ms());
        self.0.context.meter.calls.update_app(&target.owner.namespace, &target.action, start_ms..now_ms, |counts| {
            counts.outcomes[usize::from(served.outcome().code())] += 1;
            counts.errors += usage.failures;
            counts.add_http_status(served.status);
            counts.add_usage(usage);
            counts.duration.observe(served.latency.as_millis() as u64);
            if let Some(wait) = served.wait {
                counts.wait.observe(wait.as_millis() as u64);
            }
            // The server's sampler adds the CPU time.
            counts.cpu_samples += u64::from(served.busy.is_some());
        });
    }

    /// Counts a request towards the app's failure rate, unless its visitor made a mistake or left.
    fn count_direct(&self, target: &Target, status: u16, error: Option<String>) {
        if !(400..500).contains(&status) {
            let failure = error.map(|error| FailedCall::new(&error, Some(&target.action)));
            self.0
                .context
                .meter
                .calls
                .count_direct(CalledAction::new(&target.owner.namespace, &target.action), failure);
        }
    }

    /// Returns whether the request gets a record.
    fn count(&self, target: &Target, sample: &Sample, now_ms: u64) -> bool {
        self.0.metrics.requests[class(sample.status)].inc();
        self.0.metrics.latency.observe(sample.latency.as_secs_f64());
        self.0.stats.add(&target.action.full_name, target.action.action.version, sample, now_ms)
    }

    fn meter(&self, target: &Target, now_ms: u64, totals: &Totals) {
        let action = target.action.full_name.trim_start_matches('/').to_owned();
        let key = UsageKey { day: (now_ms / DAY_MS) as u32, namespace: target.owner.namespace.clone(), action };
        self.0.context.meter.add_totals(key, totals);
    }

    fn node_name(&self, location: Location) -> Option<String> {
        let groups = &self.0.context.groups;
        let node = match location {
            Location::Here => groups.node(),
            Location::Peer(node) => node,
        };
        Some(groups.node_table().ok()?.value.get(node)?.name.clone())
    }

    fn record(&self, target: &Target, served: &Served<'_>, now_ms: u64) {
        // The query may hold secrets, so it is never kept.
        let path: &str = request_id::shortened(served.path);
        let request = json!({ "method": served.method, "path": path, "statusCode": served.status });
        let mut result = request.clone();
        if let Some(error) = served.error() {
            result["error"] = json!(error);
            result["requestId"] = json!(served.transaction_id);
        }
        if let Some(failure) = served.failure.filter(|failure| !failure.output.is_empty()) {
            result["output"] = json!(failure.output);
        }
        let result = RawJson::from(result);
        // A size marks the response as a container's, which decides whether a failure is billed.
        let size = served.busy.map(|_| result.as_str().len() as _);
        let response = Response { status: served.outcome(), result: Some(result), size };
        let times = Times {
            start_ms: now_ms.saturating_sub(served.duration_ms()),
            end_ms: now_ms,
            wait_ms: served.wait.map_or(0, |wait| wait.as_millis() as u64),
            init_ms: served.start_time.map(|time| time.as_millis() as u64),
            timed_out: served.failure.is_some_and(|failure| failure.kind == FailureKind::TimedOut),
        };
        let work = ActionCall { lineage: served.transaction_id.into(), ..target.work() };
        let mut record = record(&work, &target.action, response, &times);
        record.annotations.set(APP_REQUEST, request);
        record.annotations.set(HTTP_STATUS, u64::from(served.status));
        record.annotations.set(request_id::ANNOTATION, RawJson::string(request_id::shortened(served.transaction_id)));
        if let Some(node) = served.location.and_then(|location| self.node_name(location)) {
            record.annotations.set("node", RawJson::string(&node));
        }
        // The caller may be a destructor on a runtime that is shutting down.
        let _runtime = self.0.context.background.enter();
        self.0.context.end_counted(&work, record);
    }
}
