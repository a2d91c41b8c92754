//! The admin API, served on the Unix socket `admin.sock` in the data directory. Anyone who can open the socket has full
//! access. `remote.rs` serves the same routes to holders of an admin token, and `audit.rs` logs the changes of both.
//! The client is [`crate::cli`].
//!
//! | request | response |
//! | --- | --- |
//! | `GET /status` | [`Status`], plus the members `problems`, `preferred_leaders`, `upgrade`, `timers`, `tls`, `token_warning` and `dashboard_url` |
//! | `GET /overview` | all nodes and Raft groups; see `overview.rs` |
//! | `GET /metrics` | OpenMetrics text |
//! | `POST /users/create?inherit=` [`NewUser`] | [`NamespaceCredentials`], plus `warnings` if it inherits something |
//! | `POST /users/get` [`GetUser`] | list of [`NamespaceCredentials`] |
//! | `POST /users/rotate` `RotateKey` | [`NamespaceCredentials`] |
//! | `POST /users/whois` [`Whois`], `POST /users/list` [`ListUsers`] | [`IdentityEntry`], list of them |
//! | `POST /users/delete` [`DeleteUser`], `POST /users/block` [`BlockUser`] | `{}`, plus `warnings` if feeds or keys stop |
//! | `GET /users/dependents?subject=&namespace=` | what the deletion would lose; see `departures.rs` |
//! | `GET /users/leftovers`, `POST /users/purge` | see `purge.rs` |
//! | `GET /nodes` | list of [`NodeInfo`] |
//! | `/token` | see `cluster_token.rs` |
//! | `GET /nodes/can-stop?node=` | whether every group keeps its quorum without a node |
//! | `GET /nodes/tasks?node=` | the tasks that run on a node |
//! | `POST /nodes/drain` [`DrainNode`], `POST /nodes/remove` [`WhichNode`] and `force` | `{}`, plus any `waits_for` and `ended_settings` of a removal |
//! | `POST /backup` [`whisp_admin_api::BackupSelection`] | a self-delimiting backup stream ([`crate::backup`]); with recipients it needs `?frames=true`, and is [`whisp_admin_api::encrypted_backup`] |
//! | `POST /cluster/verify` [`CompareReplicas`] | list of [`Compared`] |
//! | `GET /cluster/finalize`, `POST /cluster/finalize` | what finalizing would change; `{}` after doing it |
//! | `POST /limits/get` [`OfNamespace`] | [`whisp_admin_api::LimitsUpdate`], plus `warnings` with `?warnings=true` |
//! | `POST /limits/set` [`SetLimits`], `POST /limits/delete` [`OfNamespace`] | `{}`, plus `warnings` if a limit cannot apply |
//! | `GET /audit` | see `trail.rs` |
//! | `/notifications` | see `notifications.rs` |
//! | `/quotas` | see `quotas.rs` |
//! | `GET /throttling`, `POST /throttling` | whether throttling is on; see `throttling.rs` |
//! | `/admin-tokens`, `/images`, `/tls`, `/toolchains`, `/usage` | see `tokens.rs`, `images.rs`, `tls.rs`, `toolchains.rs` and `usage.rs` |
//!
//! Errors are `{"error": text}`, with status 400 for client errors and 503 otherwise.

mod audit;
mod backups;
mod cluster_token;
mod code;
mod departures;
pub(crate) mod disk_metric;
mod domains;
pub(crate) mod error;
mod images;
mod limits;
pub(crate) mod nodes;
mod notifications;
mod overview;
pub(crate) mod problems;
pub(crate) mod purge;
mod quotas;
mod records;
pub(crate) mod remote;
pub(crate) mod socket;
mod status;
mod stop_check;
mod throttling;
pub(crate) mod tls;
mod tokens;
mod toolchains;
mod trail;
pub(crate) mod upgrade;
mod usage;

use std::{path::Path, sync::Arc};

use actix_web::{
    App, HttpResponse, HttpServer,
    dev::{Server, ServiceFactory, ServiceRequest, ServiceResponse},
    middleware::from_fn,
    web::{Data, Json, JsonConfig, Query, get, post},
};
use prometheus_client::registry::Registry;
pub use whisp_admin_api::{
    BackendStatus, BlockUser, CompareReplicas, DeleteUser, DiskStatus, Done, DrainNode, GetUser, ListUsers, NodeInfo,
    NodeState, OfNamespace, Refusal, SessionStatus, SetLimits, Status, Token, WhichNode, Whois,
};
use whisp_admin_api::{CreatedUser, FullStatus, Inheritance, RemovalAccepted, RemoveNode, RotateKey, RunningTask};
use whisp_base::task;
use whisp_cluster::raft::consistency::Compared;
use whisp_entities::auth::{IdentityEntry, NamespaceCredentials, NewUser, Users};
use whisp_records::usage::Reports;

use self::error::AdminError;
pub use self::{
    nodes::{Nodes, NodesError},
    socket::{SOCKET, connect},
};
pub(crate) use self::{overview::report::Reporter, status::StatusCollector};
use crate::backup;

/// Maximum size of a request body.
pub(crate) const MAX_BODY: usize = 64 << 10;

/// State shared by the admin handlers.
#[derive(Clone)]
pub(crate) struct AdminState {
    pub users: Users,
    pub nodes: Nodes,
    pub backup: backup::Source,
    pub status: Arc<StatusCollector>,
    pub diagnosis: problems::Diagnosis,
    pub registry: Arc<Registry>,
    /// Answers a scrape of the registry as the API does, errors included.
    pub scrape: fn(&actix_web::HttpRequest, &Registry) -> HttpResponse,
    pub usage: Reports,
    pub tls: Option<tls::TlsSource>,
    pub dashboard_url: Option<String>,
    /// Says that the data directory has a copy from before a migration.
    pub migration_warning: Arc<dyn Fn() -> Option<String> + Send + Sync>,
    pub apps: whisp_apps::serving::Apps,
    pub notifier: crate::notifications::Notifier,
    pub gateway: whisp_gateway::Gateway,
    pub feeds: whisp_feeds::Feeds,
    pub disk_meter: crate::disk_meter::DiskMeter,
}

impl AdminState {
    fn host_names(&self) -> whisp_gateway::hosts::HostNames {
        self.gateway.host_names().clone()
    }
}

/// Removes the socket in `data_dir` when its server has stopped.
pub fn remove_socket(data_dir: &Path) {
    if let Err(error) = socket::remove(data_dir) {
        tracing::warn!(%error, "failed to remove the admin socket");
    }
}

/// Serves administration on the socket in `data_dir`, which must be this process's own. The server runs once it is
/// awaited or spawned on an actix system.
///
/// # Errors
/// If the socket cannot be made.
pub(crate) fn start_server(data_dir: &Path, admin: AdminState) -> std::io::Result<Server> {
    let listener = socket::listen(data_dir)?;
    let server = HttpServer::new(move || app(&admin)).on_connect(audit::identify_local);
    // One worker, and the node alone decides when it stops.
    Ok(server.workers(1).disable_signals().shutdown_timeout(2).listen_uds(listener)?.run())
}

/// All admin routes, for the socket and for [`remote`] callers.
fn app(
    admin: &AdminState,
) -> App<
    impl ServiceFactory<ServiceRequest, Config = (), Response = ServiceResponse, Error = actix_web::Error, InitError = ()>
    + use<>,
> {
    App::new()
        .app_data(Data::new(admin.clone()))
        .app_data(JsonConfig::default().limit(MAX_BODY).error_handler(|error, _| {
            let body = Json(Refusal { error: error.to_string() });
            actix_web::error::InternalError::from_response(error, HttpResponse::BadRequest().json(body)).into()
        }))
        .route("/status", get().to(status))
        .route("/overview", get().to(overview::get))
        .route("/metrics", get().to(exposition))
        .route("/users/create", post().to(create))
        .route("/users/get", post().to(get_user))
        .route("/users/rotate", post().to(rotate))
        .route("/users/whois", post().to(whois))
        .route("/users/list", post().to(list))
        .route("/users/dependents", get().to(departures::dependents))
        .route("/users/delete", post().to(departures::delete))
        .route("/users/block", post().to(departures::block))
        .route("/nodes", get().to(nodes))
        .route("/nodes/can-stop", get().to(stop_check::get))
        .route("/nodes/tasks", get().to(node_tasks))
        .route("/nodes/drain", post().to(drain_node))
        .route("/nodes/remove", post().to(remove_node))
        .route("/cluster/verify", post().to(verify))
        .route("/backup", post().to(backups::take))
        .route("/limits/get", post().to(limits::get))
        .route("/limits/set", post().to(limits::set))
        .route("/limits/delete", post().to(delete_limits))
        .configure(cluster_token::routes)
        .configure(notifications::routes)
        .configure(purge::routes)
        .configure(quotas::routes)
        .configure(records::routes)
        .configure(throttling::routes)
        .configure(trail::routes)
        .configure(upgrade::routes)
        .configure(usage::routes)
        .configure(tokens::routes)
        .configure(tls::routes)
        .configure(domains::routes)
        .configure(images::routes)
        .configure(toolchains::routes)
        .wrap(from_fn(audit::audit))
}

type Answer<T> = Result<Json<T>, AdminError>;

async fn nodes(admin: Data<AdminState>) -> Answer<Vec<whisp_admin_api::ListedNode>> {
    Ok(Json(admin.nodes.list_with_labels()?))
}

async fn node_tasks(admin: Data<AdminState>, which: Query<WhichNode>) -> Answer<Vec<RunningTask>> {
    Ok(Json(admin.nodes.tasks(&which).await?))
}

async fn drain_node(admin: Data<AdminState>, which: Json<DrainNode>) -> Answer<Done> {
    admin.nodes.drain(&which).await?;
    Ok(Json(Done {}))
}

async fn remove_node(admin: Data<AdminState>, which: Json<RemoveNode>) -> Answer<RemovalAccepted> {
    Ok(Json(admin.nodes.request_removal(&which).await?))
}

async fn verify(admin: Data<AdminState>, how: Json<CompareReplicas>) -> Answer<Vec<Compared>> {
    let began = std::time::Instant::now();
    let mut groups = admin.nodes.compare_replicas(&how).await?;
    let left = how.timeout().saturating_sub(began.elapsed());
    let code = code::verify(&admin.diagnosis.blobs, &groups, left).await;
    groups.extend(code);
    Ok(Json(groups))
}

async fn status(admin: Data<AdminState>) -> Answer<FullStatus> {
    let source = Arc::clone(&admin.status);
    // Reads the store.
    let status = task::blocking(move || source.collect()).await;
    let status = status.map_err(|error| raft_store::StoreError::Failed(error.to_string()));
    let mut status = status.flatten().map_err(NodesError::from)?;
    status.backend.warnings.extend(admin.nodes.invoker.kind_warnings().await);
    let timers = Some(admin.status.groups.timer_report());
    let tls = admin.tls.as_ref().map(tls::TlsSource::status);
    let (upgrade, examined) = tokio::join!(upgrade::progress::collect(&admin.nodes), admin.diagnosis.examine());
    let (problems, tolerance) = examined?;
    let token_warning = cluster_token::warning(&admin)?;
    let meter = admin.disk_meter.clone();
    let disk_usage = task::blocking(move || meter.measure()).await.ok();
    Ok(Json(FullStatus {
        status,
        problems: Some(problems),
        tolerance,
        cluster_settings: admin.diagnosis.settings.in_effect(),
        max_action_timeout_ms: Some(admin.diagnosis.settings.current().limits.timeout_ms.max),
        preferred_leaders: admin.status.preferred_leaders().map_err(NodesError::from)?,
        upgrade: Some(upgrade?),
        timers,
        tls,
        token_warning,
        migration_warning: (admin.migration_warning)(),
        dashboard_url: admin.dashboard_url.clone(),
        backups: backup::schedule::status(&admin.backup.groups),
        disk_usage,
        memory_usage: Some(admin.nodes.invoker.memory_usage()),
    }))
}

async fn exposition(request: actix_web::HttpRequest, admin: Data<AdminState>) -> HttpResponse {
    (admin.scrape)(&request, &admin.registry)
}

async fn create(admin: Data<AdminState>, new: Json<NewUser>, inheritance: Query<Inheritance>) -> Answer<CreatedUser> {
    let warnings = Box::pin(purge::next_user::admit(&admin, &new, *inheritance)).await?;
    Ok(Json(CreatedUser { user: admin.users.create(&new).await?, warnings }))
}

async fn get_user(admin: Data<AdminState>, query: Json<GetUser>) -> Answer<Vec<NamespaceCredentials>> {
    if query.all {
        return Ok(Json(admin.users.all_of(&query.subject).await?));
    }
    let found = admin.users.get(&query.subject, query.namespace.as_deref()).await?;
    Ok(Json(vec![found]))
}

async fn rotate(admin: Data<AdminState>, which: Json<RotateKey>) -> Answer<NamespaceCredentials> {
    Ok(Json(admin.users.rotate(&which.subject, which.namespace.as_deref()).await?))
}

async fn whois(admin: Data<AdminState>, query: Json<Whois>) -> Answer<IdentityEntry> {
    Ok(Json(admin.users.whois(&query.credentials).await?))
}

async fn list(admin: Data<AdminState>, query: Json<ListUsers>) -> Answer<Vec<IdentityEntry>> {
    Ok(Json(admin.users.list(&query.namespace, query.pick).await?))
}

async fn delete_limits(admin: Data<AdminState>, query: Json<OfNamespace>) -> Answer<Done> {
    admin.users.delete_limits(&query.namespace).await?;
    Ok(Json(Done {}))
}
