//! Serves `whisp node remove` while a migration waits for a dead member.
//!
//! Scripts take the admin socket as the sign that a node has started, so this uses a socket of its own.

use std::{
    io,
    path::{Path, PathBuf},
};

use actix_web::{
    App, HttpServer,
    dev::ServerHandle,
    web::{Data, Json, post},
};
use whisp_admin_api::{RemovalAccepted, RemoveNode};
use whisp_cluster::{migration, raft::Groups};

use crate::admin::{NodesError, error::AdminError, nodes, socket};

pub(crate) const SOCKET: &str = "migration.sock";

pub(crate) struct RemovalServer {
    socket: PathBuf,
    server: ServerHandle,
}

impl RemovalServer {
    pub(super) fn start(data_dir: &Path, groups: Groups) -> io::Result<Self> {
        let app = move || App::new().app_data(Data::new(groups.clone())).route("/nodes/remove", post().to(remove));
        let server = HttpServer::new(app).workers(1).disable_signals().shutdown_timeout(2);
        let server = server.listen_uds(socket::listen_as(data_dir, SOCKET)?)?.run();
        let handle = server.handle();
        actix_web::rt::spawn(server);
        Ok(Self { socket: data_dir.join(SOCKET), server: handle })
    }

    pub async fn stop(self) {
        if let Err(error) = std::fs::remove_file(self.socket) {
            tracing::warn!(%error, "failed to remove the socket of the migration");
        }
        self.server.stop(true).await;
    }
}

async fn remove(groups: Data<Groups>, which: Json<RemoveNode>) -> Result<Json<RemovalAccepted>, AdminError> {
    let node = nodes::find(&groups, &which.node).map_err(|error| match error {
        NodesError::Unknown(name) => AdminError::refused(format!("there is no node {name}; see `whisp status`")),
        other => other.into(),
    })?;
    if migration::remove_silent(&groups, node).await.map_err(NodesError::from)? {
        return Ok(Json(RemovalAccepted { waits_for: Vec::new(), ended_settings: Vec::new() }));
    }
    Err(AdminError::refused(format!("node {} runs; remove it once the cluster serves", which.node)))
}
