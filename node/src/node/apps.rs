//! Starts what serves apps, and the driver of their rollouts.

use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;
use whisp_apps::{
    serving::Apps,
    sites::{Sites, Storage},
};
use whisp_base::task;
use whisp_gateway::Gateway;

use super::{Shared, execution::Execution};
use crate::{
    api::{self, AppService},
    rollouts::RolloutDriver,
};

pub(super) fn start(
    shared: &Shared<'_>,
    execution: &Execution,
    gateway: &Gateway,
    registry: &mut Registry,
) -> AppService {
    let config = shared.config;
    // Clients' connections may take half of the file descriptors, and the store needs some too.
    let app_connections = usize::try_from(api::descriptors() / 8 * 3).unwrap_or(usize::MAX);
    let apps = Apps::start(&execution.app_runner, config.apps.limits, app_connections, registry);
    let hosts = gateway.clone();
    apps.set_origins(Box::new(move |app| api::probe_origins(&hosts, app)));
    let store = shared.cluster.store.clone();
    let sites = Sites::new(Storage {
        memory: config.apps.static_memory,
        max_index: config.apps.static_index,
        disk: config.apps.static_disk,
        directory: config.data_dir.clone(),
        is_disk_short: Box::new(move || store.space().is_short()),
    });
    let max_body = shared.cluster.settings.follow(|config| config.apps.max_body);
    AppService { apps, tasks: execution.tasks.clone(), sites, max_body, compresses: config.apps.compress }
}

/// The returned token stops the driver.
pub(super) fn start_rollouts(shared: &Shared<'_>, execution: &Execution, service: &AppService) -> CancellationToken {
    let driver = RolloutDriver {
        groups: shared.cluster.groups.clone(),
        entities: execution.entities.clone(),
        invoker: execution.invoker.clone(),
        tasks: execution.tasks.clone(),
        apps: service.apps.clone(),
        sites: service.sites.clone(),
    };
    let stop = shared.cluster.groups.stopped().child_token();
    task::spawn_on(shared.work, driver.run(stop.clone()));
    stop
}

/// The controller ends with `stop`.
pub(super) fn start_schedules(
    shared: &Shared<'_>,
    execution: &Execution,
    feeds: &whisp_feeds::Feeds,
    stop: &CancellationToken,
) {
    let groups = shared.cluster.groups.clone();
    task::spawn_on(
        shared.work,
        crate::app_schedules::run(
            groups,
            feeds.clone(),
            execution.invoker.clone(),
            execution.tasks.clone(),
            stop.clone(),
        ),
    );
}
