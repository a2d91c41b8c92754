//! workerd, the runtime of Cloudflare Workers, serving the function of the bare servers.

use std::{fs, path::Path};

use super::{Server, version};
use crate::process::clean_command;

/// Starts workerd with `worker.mjs`, and returns it with its version.
///
/// # Errors
/// If it is installed but does not start.
pub async fn start(folder: &Path) -> anyhow::Result<Option<(Server, String)>> {
    start_worker(folder, include_str!("worker.mjs")).await
}

/// Like [`start`], with the module `source`.
pub(crate) async fn start_worker(folder: &Path, source: &str) -> anyhow::Result<Option<(Server, String)>> {
    let Some(version) = version("workerd", "--version", folder) else { return Ok(None) };
    let address = whisp_testkit::free_address();
    let config = format!(
        r#"using Workerd = import "/workerd/workerd.capnp";
        const config :Workerd.Config = (
            services = [(name = "noop", worker = (
                modules = [(name = "worker.mjs", esModule = embed "worker.mjs")],
                compatibilityDate = "2025-01-01"
            ))],
            sockets = [(name = "http", address = "{address}", http = (), service = "noop")]
        );"#
    );
    fs::write(folder.join("workerd.capnp"), config)?;
    fs::write(folder.join("worker.mjs"), source)?;
    let mut command = clean_command("workerd", folder);
    command.args(["serve", "workerd.capnp"]);
    Ok(Some((Server::start(command, address, &folder.join("workerd.log")).await?, version)))
}
