//! Starts the features that build on [`Execution`].

use std::sync::Arc;

use futures_util::{FutureExt, future::BoxFuture};
use prometheus_client::registry::Registry;
use whisp_base::{background::loops, task};
use whisp_containers::disk_space::SpaceRequester;
use whisp_entities::auth::Users;
use whisp_feeds::Feeds;
use whisp_gateway::Gateway;
use whisp_invoke::{CallCountReader, DelayQuota, Prefetcher, UnansweredRequests, maps::Maps};
use whisp_records::usage::Reports;
use whisp_state::Kv;

use super::{NodeError, Shared, apps, catalog, execution::Execution, feeds, gateway, guest, reclaim, tls::Tls};
use crate::{
    admin::{disk_metric, problems::Diagnosis},
    api::{AppService, CancellationMetrics, HttpMetrics, Idempotency},
    backup,
    disk_meter::DiskMeter,
    incidents::{self, IncidentSources},
    metrics::{self, functions::NodeFunctionMetrics},
    notifications::Notifier,
    sso::Sso,
};

pub(super) struct Features {
    pub feeds: Feeds,
    pub sso: Sso,
    pub gateway: Gateway,
    pub apps: AppService,
    pub prefetcher: Arc<Prefetcher>,
    pub call_counts: CallCountReader,
    pub disk_meter: DiskMeter,
    pub usage: Reports,
    pub users: Users,
    pub diagnosis: Diagnosis,
    pub notifier: Notifier,
    pub http_metrics: HttpMetrics,
    pub idempotency: Idempotency,
    pub kv: Arc<Kv>,
    pub maps: Maps,
    pub delay_quota: DelayQuota,
    pub unanswered_requests: UnansweredRequests,
    pub cancellations: CancellationMetrics,
    pub backup: backup::Source,
}

/// Also returns the task that runs the workers of apps, which must wait until the API is served.
pub(super) async fn start(
    shared: &Shared<'_>,
    execution: &Execution,
    tls: Option<&Tls>,
    registry: &mut Registry,
) -> Result<(Features, BoxFuture<'static, ()>), NodeError> {
    let Shared { config, cluster, work, .. } = *shared;
    let invoker = &execution.invoker;
    let feeds = feeds::start(shared, invoker, registry);
    catalog::start(shared, &execution.catalog, &feeds, &execution.keys).await;
    let sso = Sso::new(&config.sso, work).map_err(NodeError::io("cannot set up sso.providers"))?;
    let gateway = gateway::start(shared, tls, registry);
    let apps = apps::start(shared, execution, &gateway, registry);
    // The probes of warm containers need the apps' host names.
    task::spawn_on(work, invoker.keep_warm(registry));
    let prefetcher = Prefetcher::start(invoker, Arc::clone(&execution.backend), registry);
    let keep_workers = execution.app_runner.keep_workers(config.cluster.isolated_serving, registry).boxed();
    let disk_meter = disk_meter(shared, execution, &apps);
    let disk = reclaim::start(&disk_meter, execution, work);
    let usage = Reports::new(cluster.groups.clone(), cluster.settings.follow(|config| config.prices.clone()));

    cluster.listen_for_earlier_cluster(config).await;
    let users = start_users(shared).await?;
    let diagnosis = start_monitoring(shared, execution, &disk_meter, registry);
    let notifier = start_notifier(shared);
    let http_metrics = HttpMetrics::register(registry);
    let idempotency = Idempotency::new(cluster.settings.follow(|config| config.idempotency), registry);
    let kv = start_state(shared, disk, registry);
    let maps = invoker.start_maps(cluster.settings.follow(|config| config.maps), registry);
    let cancellations = CancellationMetrics::register(registry);
    let backup = start_backups(shared, execution, registry);
    let features = Features {
        call_counts: start_call_counts(shared, execution, registry),
        feeds,
        sso,
        gateway,
        apps,
        prefetcher,
        disk_meter,
        usage,
        users,
        diagnosis,
        notifier,
        http_metrics,
        idempotency,
        kv,
        maps,
        unanswered_requests: UnansweredRequests::start(&execution.invoker),
        delay_quota: DelayQuota::register(
            cluster.groups.clone(),
            cluster.settings.follow(|config| config.delayed_calls),
            registry,
        ),
        cancellations,
        backup,
    };
    start_incidents(shared, execution, &features);
    Ok((features, keep_workers))
}

fn disk_meter(shared: &Shared<'_>, execution: &Execution, apps: &AppService) -> DiskMeter {
    DiskMeter {
        data_dir: shared.config.data_dir.clone(),
        store: shared.cluster.store.clone(),
        stores: execution.backend.disk_stores(),
        sites: apps.sites.clone(),
    }
}

/// Waits for a leader, unless the cluster removes or rejects this node first.
async fn start_users(shared: &Shared<'_>) -> Result<Users, NodeError> {
    let groups = &shared.cluster.groups;
    let users = Users::new(groups.clone(), shared.cluster.key.clone());
    tokio::select! {
        updated = guest::update(&users, shared.config) => updated?,
        () = groups.forgotten() => return Err(NodeError::Removed(groups.node())),
        rejection = shared.cluster.identity_check.monitor(groups) => return Err(NodeError::Rejected(rejection)),
    }
    Ok(users)
}

fn start_monitoring(
    shared: &Shared<'_>,
    execution: &Execution,
    disk_meter: &DiskMeter,
    registry: &mut Registry,
) -> Diagnosis {
    metrics::register_work(registry, execution.pools.clone(), execution.invoker.clone());
    let diagnosis = Diagnosis {
        settings: shared.cluster.settings.clone(),
        clocks: shared.cluster.clocks.clone(),
        groups: shared.cluster.groups.clone(),
        invoker: execution.invoker.clone(),
        pools: execution.pools.clone(),
        blobs: execution.blobs.clone(),
    };
    registry.register_collector(Box::new(diagnosis.clone()));
    disk_metric::start(disk_meter.clone(), shared.work, registry);
    diagnosis
}

fn start_call_counts(shared: &Shared<'_>, execution: &Execution, registry: &mut Registry) -> CallCountReader {
    let reader = CallCountReader::start(&execution.invoker);
    let max_functions = shared.config.metrics.max_functions;
    if max_functions > 0 {
        let series = reader.node_series();
        series.set_limit(max_functions);
        registry.register_collector(Box::new(NodeFunctionMetrics(series)));
    }
    reader
}

fn start_notifier(shared: &Shared<'_>) -> Notifier {
    let Shared { cluster, egress, public_url, work, .. } = *shared;
    Notifier::start(cluster.groups.clone(), cluster.key.clone(), egress.clone(), public_url.to_owned(), work)
}

fn start_incidents(shared: &Shared<'_>, execution: &Execution, features: &Features) {
    let sources = IncidentSources {
        groups: shared.cluster.groups.clone(),
        entities: execution.entities.clone(),
        feeds: features.feeds.clone(),
        apps: features.apps.apps.clone(),
        min_warm: whisp_invoke::MinWarmHealth(execution.invoker.clone()),
        diagnosis: features.diagnosis.clone(),
        notifier: features.notifier.clone(),
    };
    incidents::start(sources, shared.work);
}

fn start_state(shared: &Shared<'_>, disk: SpaceRequester, registry: &mut Registry) -> Arc<Kv> {
    let max_size = shared.cluster.settings.follow(|config| config.max_state_size);
    let kv = Arc::new(Kv::new(shared.cluster.groups.clone(), disk, max_size, registry));
    loops::STATE_EXPIRY.spawn(shared.work, Arc::clone(&kv), Kv::keep_reclaiming);
    kv
}

fn start_backups(shared: &Shared<'_>, execution: &Execution, registry: &mut Registry) -> backup::Source {
    let source = backup::Source {
        groups: shared.cluster.groups.clone(),
        blobs: execution.blobs.clone(),
        key: shared.cluster.key.clone(),
    };
    backup::schedule::start(&source, shared.config, shared.work, registry);
    source
}
