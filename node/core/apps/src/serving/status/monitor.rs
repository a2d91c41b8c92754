//! Counts the apps that are down, for the metric, and names them in the node's log.
//!
//! The monitor sleeps until an app has an event. An app can also recover on another node or be deleted, so a scrape
//! also wakes the monitor, which then checks the apps that were failing.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::gauge::Gauge,
    registry::Registry,
};
use protocol::FullyQualifiedName;
use tokio::sync::Notify;
use whisp_base::{background::loops::APP_MONITOR, clock, metrics::list, task};

use super::{
    health::Observations,
    nodes::{GetAppReports, ServingVersion},
};
use crate::serving::Apps;

/// The least time between two rounds of checks.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const CONCURRENT_CHECKS: usize = 16;

#[derive(Debug)]
struct DownAppsCollector {
    count: Gauge,
    wake: Arc<Notify>,
}

impl Collector for DownAppsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.wake.notify_one();
        self.count.encode(list::APPS_DOWN.encode(&mut encoder)?)
    }
}

struct DownAppsMonitor {
    apps: Apps,
    count: Gauge,
    /// The apps to check, and whether each is down.
    watched: BTreeMap<FullyQualifiedName, bool>,
}

impl DownAppsMonitor {
    async fn run(&mut self) {
        let Self { apps, count, watched } = self;
        let (events, stopping) = (&apps.0.launcher.events, &apps.0.context.stopping);
        while stopping.run_until_cancelled(events.wake.notified()).await.is_some() {
            for app in events.take_changed() {
                watched.entry(app).or_default();
            }
            let checks: Vec<_> = watched.iter().map(|(app, was_down)| apps.check_app(app.clone(), *was_down)).collect();
            let outcomes: Vec<_> = stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS).collect().await;
            *watched = outcomes.into_iter().flatten().collect();
            let down: Vec<_> = watched.iter().filter(|(_, is_down)| **is_down).map(|(app, _)| app.clone()).collect();
            count.set(down.len() as i64);
            *events.down.lock() = down;
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }
}

impl Apps {
    pub(super) fn start_monitor(&self, registry: &mut Registry) {
        let (context, count) = (&self.0.context, Gauge::default());
        let wake = Arc::clone(&self.0.launcher.events.wake);
        registry.register_collector(Box::new(DownAppsCollector { count: count.clone(), wake }));
        list::APP_RESTARTS.register(registry, self.0.launcher.events.restarts.clone());
        let monitor = DownAppsMonitor { apps: self.clone(), count, watched: BTreeMap::new() };
        task::spawn_on(&context.background, APP_MONITOR.supervise_with(monitor, |monitor| Box::pin(monitor.run())));
    }

    /// Returns `app` and whether it is down, unless it needs no further check.
    async fn check_app(&self, app: FullyQualifiedName, was_down: bool) -> Option<(FullyQualifiedName, bool)> {
        let observed = match APP_MONITOR.isolate(&app, self.observe_app(&app)).await {
            Some(Ok(observed)) => observed,
            None => return Some((app, was_down)),
            Some(Err(error)) => {
                tracing::debug!(%app, %error, "failed to check the health of an app");
                return Some((app, was_down));
            }
        };
        let reason = observed.why_down(clock::unix_ms());
        match reason {
            Some(reason) if !was_down => tracing::warn!(%app, reason, "app is down"),
            None if was_down => tracing::info!(%app, "app is no longer down"),
            _ => {}
        }
        // After a failed start, an app goes down without an event when its last idle server is removed.
        (reason.is_some() || observed.has_failed_start()).then_some((app, reason.is_some()))
    }

    async fn observe_app(&self, name: &FullyQualifiedName) -> Result<Observations, String> {
        let context = &self.0.context;
        let serving = context.entities.serving_app(name).await.map_err(|error| error.to_string())?;
        let serving = serving.as_deref().map(ServingVersion::of);
        self.0.launcher.events.forget_replaced(name, serving.map(|serving| serving.revision));
        let Some(serving) = serving else { return Ok(Observations::default()) };
        // The other nodes are asked only if the last thing that this one has seen is a failure.
        let mut observed = self.own_observations(name, serving);
        let has_failed_request = observed.events.requests_failed_ms.last() >= Some(&observed.requests.last_success_ms);
        if observed.has_failed_start() || has_failed_request {
            let apps = [(name.clone(), Some(serving))].into();
            let call = GetAppReports { namespace: name.path.namespace.clone(), apps, with_output: false };
            observed = self.gather_reports(&call).await?.apps.remove(name).unwrap_or_default().observed;
        }
        self.0.launcher.events.forget_failed_start(name, serving.revision, observed.last_success_ms());
        Ok(observed)
    }
}
