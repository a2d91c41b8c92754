//! Starts what runs actions: entities, container pools and the invoker.

use std::sync::Arc;

use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;
use whisp_apps::{runner::AppRunner, task_list::TaskList};
use whisp_base::{background::loops, task};
use whisp_catalog::Catalog;
use whisp_cluster::blobs::SharedBlobs;
use whisp_containers::{
    PoolConfig, Pools, backend::Backend, kinds::Kinds, manifest::Manifest, metrics::PoolMetrics, prewarm::StemCell,
};
use whisp_entities::{
    Entities,
    auth::{self, Authenticator},
    collect::{self, ReferenceIndex},
};
use whisp_invoke::{InvokeConfig, Invoker, ObsoleteContainers, grants::Grants};
use whisp_records::{
    activations::{dead_letters::DeadLetters, ordering_metrics::OrderingGauges, retention},
    logs::AppLogs,
};

use super::{NodeError, Shared, backends, catalog, joining::Joined, session, telemetry, toolchains};
use crate::{api::Builds, config::ApiHost, metrics};

/// Why a data node does not build a deployment that it could not pass on.
const DATA_NODE: &str = "it has the role data, and no other node is available";

pub(super) struct Execution {
    /// Includes the catalog's built-in actions.
    pub backend: Arc<dyn Backend>,
    pub catalog: Arc<Catalog>,
    pub builds: Builds,
    pub usable_kinds: Vec<String>,
    pub blobs: SharedBlobs,
    pub entities: Entities,
    pub references: ReferenceIndex,
    pub pools: Pools,
    pub keys: Arc<Authenticator>,
    pub grants: Grants,
    pub invoker: Invoker,
    pub app_runner: Arc<AppRunner>,
    pub tasks: TaskList,
    pub session_renewal: CancellationToken,
}

pub(super) async fn start(
    shared: &Shared<'_>,
    manifest: &Manifest,
    backend: Arc<dyn Backend>,
    registry: &mut Registry,
) -> Result<Execution, NodeError> {
    let builder = if shared.config.labels.role.runs_code() { backend.builder() } else { Err(DATA_NODE) };
    let is_simulated = backend.name() == "simulated";
    let takes_images = backend.image_source().is_some() || is_simulated || !shared.config.labels.role.runs_code();
    let max_code_size = shared.config.process.builds.max_code_size;
    let builds = Builds {
        builder,
        max_code_size,
        is_simulated,
        takes_images,
        key: shared.cluster.key.clone(),
        checked: Default::default(),
    };
    let (catalog, backend) = catalog::wrap(backend, shared.egress, shared.config, shared.public_url);
    let kinds = find_kinds(manifest, &*backend);
    let mut usable_kinds = kinds.usable(backend.kinds());
    let can_build = |kind: &String| builds.builder.as_ref().is_ok_and(|builder| builder.obstacle(kind).is_none());
    usable_kinds.extend(kinds.compiled_defaults().into_iter().filter(can_build));
    let blobs = start_blobs(shared, registry)?;
    backends::connect_store(&*backend, blobs.clone());
    let entities = open_entities(shared, kinds, &blobs);
    let references = ReferenceIndex::observe(&shared.cluster.groups);
    loops::REFERENCE_INDEX.spawn(shared.work, references.clone(), ReferenceIndex::run);
    toolchains::start(backend.toolchains(), &references, &blobs, shared.work);
    let pools = start_pools(shared, manifest, &backend, &entities, &builds, registry)?;
    start_records(shared, registry);
    let keys = start_authenticator(shared);
    let grants = Grants::new(shared.api_host);
    let (invoker, app_runner) = start_invoker(shared, &entities, &pools, &keys, &grants, registry).await?;
    let tasks = TaskList::start(&app_runner);
    start_scheduling(shared, &invoker, &backend);
    let session_renewal = session::start(shared, &invoker);
    start_maintenance(shared, &entities, registry);
    Ok(Execution {
        backend,
        catalog,
        builds,
        usable_kinds,
        blobs,
        entities,
        references,
        pools,
        keys,
        grants,
        invoker,
        app_runner,
        tasks,
        session_renewal,
    })
}

fn find_kinds(manifest: &Manifest, backend: &dyn Backend) -> Kinds {
    let kinds = Kinds::new(manifest, &backend.kinds())
        .with_executables_only(backend.executables_only())
        .with_image_pulls(backend.images().is_some())
        .with_builds(backend);
    backends::warn_of_missing(manifest, &kinds.including([]));
    kinds
}

fn start_blobs(shared: &Shared<'_>, registry: &mut Registry) -> Result<SharedBlobs, NodeError> {
    let Joined { groups, members, own_code, .. } = shared.cluster;
    let blobs = SharedBlobs::of(groups, &shared.config.data_dir, shared.work)?;
    // Cannot fail: the cell is set only here.
    let _ = own_code.set(blobs.clone());
    whisp_cluster::metrics::register(registry, groups.clone(), members.clone(), blobs.clone());
    Ok(blobs)
}

fn open_entities(shared: &Shared<'_>, kinds: Kinds, blobs: &SharedBlobs) -> Entities {
    let (cluster, settings) = (shared.cluster, &shared.cluster.settings);
    let limits = settings.follow(|config| config.limits.clone());
    let caches = Arc::clone(&cluster.entity_caches);
    settings.listen(move |_| caches.system_limits_changed());
    let entities = Entities::open(whisp_entities::Setup {
        groups: cluster.groups.clone(),
        caches: Arc::clone(&cluster.entity_caches),
        kinds,
        members: cluster.members.clone(),
        limits,
        blobs: blobs.clone(),
        keyring: settings.follow(|config| config.parameter_storage.clone()),
        data_key: Some(cluster.key.clone()),
        kept_versions: settings.follow(|config| config.versions.keep),
    });
    cluster.entities.get_or_init(|| entities).clone()
}

fn start_pools(
    shared: &Shared<'_>,
    manifest: &Manifest,
    backend: &Arc<dyn Backend>,
    entities: &Entities,
    builds: &Builds,
    registry: &mut Registry,
) -> Result<Pools, NodeError> {
    let Shared { config, cluster, api_host, public_url, work, .. } = *shared;
    let api_url = match config.api_host {
        ApiHost::Private => format!("http://{api_host}"),
        ApiHost::Public => public_url.to_owned(),
    };
    // Runtimes for executables pass on only the variables that begin with `__OW_`.
    let env = vec![("__OW_API_HOST".to_owned(), api_url), ("__OW_PUBLIC_URL".to_owned(), public_url.to_owned())];
    let stem_cells =
        config.labels.role.runs_code().then(|| StemCell::configured(&config.containers, manifest, entities.kinds()));
    let pool_config = PoolConfig {
        node: cluster.groups.node(),
        limits: (&config.containers).into(),
        stem_cells: stem_cells.unwrap_or_default(),
        prewarm_interval: config.containers.prewarm_interval,
        env,
    };
    let pool_metrics = PoolMetrics::register(registry);
    let arbiters = config.resources.actor_threads;
    let pools = Pools::start_with(pool_config, Arc::clone(backend), work.clone(), pool_metrics, arbiters)
        .map_err(NodeError::io("cannot start the actors' thread"))?;
    loops::CREATION_TRIALS.spawn(work, pools.clone(), Pools::run_trials);
    if let Ok(builder) = &builds.builder {
        let pools = pools.clone();
        builder.reclaim_with(Box::new(move |bytes| pools.reclaim_memory(bytes)));
    }
    Ok(pools)
}

fn start_records(shared: &Shared<'_>, registry: &mut Registry) {
    let records = &shared.cluster.records;
    task::spawn_on(shared.work, records.clone().send_kept());
    metrics::list::RECORDS_DROPPED.register(registry, records.dropped().clone());
}

fn start_authenticator(shared: &Shared<'_>) -> Arc<Authenticator> {
    let Shared { config, work, .. } = *shared;
    let Joined { directory, key, groups, .. } = shared.cluster;
    let keys = Arc::new(Authenticator::new(Arc::clone(directory), key.clone(), config.auth.failed_logins_per_minute));
    loops::KEY_USES.spawn(work, (groups.clone(), keys.clone()), |(groups, keys)| {
        auth::RoleKeys::new(groups, keys).keep_saving_uses()
    });
    keys
}

async fn start_invoker(
    shared: &Shared<'_>,
    entities: &Entities,
    pools: &Pools,
    keys: &Arc<Authenticator>,
    grants: &Grants,
    registry: &mut Registry,
) -> Result<(Invoker, Arc<AppRunner>), NodeError> {
    let Shared { config, work, .. } = *shared;
    let Joined { groups, members, draining, records, settings, .. } = shared.cluster;
    let app_logs = AppLogs::open(config.data_dir.join("logs"), settings.follow(|config| config.logs));
    let setup = whisp_invoke::Setup {
        groups: groups.clone(),
        entities: entities.clone(),
        keys: keys.clone(),
        pools: pools.clone(),
        members: members.clone(),
        draining: Arc::clone(draining),
        records: records.clone(),
        background: work.clone(),
        config: settings.follow(|config| InvokeConfig::new(&config.activations)),
        dead_letters: DeadLetters::register(groups.clone(), settings.follow(|config| config.dead_letters), registry),
        max_call_depth: settings.follow(|config| config.max_call_depth),
        app_logs: Some(app_logs.map_err(NodeError::io("cannot open the directory `logs` of the data directory"))?),
        tracer: telemetry::start_tracing(config, registry).await?,
        grants: Some(grants.clone()),
        new_responder: Some(crate::api::responder_for_peer),
    };
    Ok(Invoker::start(setup, registry, AppRunner::new))
}

fn start_scheduling(shared: &Shared<'_>, invoker: &Invoker, backend: &Arc<dyn Backend>) {
    let Shared { config, cluster, work, .. } = *shared;
    // Kinds must be known before any work is placed.
    if config.labels.role.runs_code() {
        task::spawn_on(work, invoker.publish_kinds(Arc::clone(backend)));
    } else {
        cluster.members.publish_kinds(&[]);
    }
    task::spawn_on(work, invoker.clone().log_kind_warnings());
    task::spawn_on(work, ObsoleteContainers::run(invoker.clone()));
    let lost = cluster.lost;
    if lost > 0 {
        tracing::info!(lost, "activations interrupted by the restart were recorded as lost");
    }
    let inbox = cluster.inbox.clone();
    loops::ASSIGNED_WORK.spawn(work, invoker.clone(), move |invoker| invoker.take_over(inbox.clone()));
    if !cluster.address.is_empty() {
        invoker.run_for_others();
        invoker.serve_cancellations();
        invoker.serve_logs();
        whisp_invoke::ActionRestarts(invoker).serve();
        loops::LOAD_REPORTS.spawn(work, invoker.clone(), Invoker::tell_load);
        loops::LOW_DISK_RELEASE.spawn(work, invoker.clone(), Invoker::release_on_low_disk_space);
    }
}

fn start_maintenance(shared: &Shared<'_>, entities: &Entities, registry: &mut Registry) {
    let Shared { cluster, work, .. } = *shared;
    let kept_for = cluster.settings.follow(|config| config.activations.retention);
    loops::RETENTION.spawn(work, cluster.groups.clone(), move |groups| retention::run_with(groups, kept_for.clone()));
    let gauges = OrderingGauges::register(registry);
    loops::ORDERING_GAUGES.spawn(work, cluster.groups.clone(), move |groups| gauges.clone().keep_sampling(groups));
    loops::BLOB_EXPIRY.spawn(work, entities.clone(), collect::run);
}
