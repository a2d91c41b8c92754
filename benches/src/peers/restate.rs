//! One Restate server, with a Node.js service and a virtual object whose handler does nothing.
//!
//! The server asks GitHub for its latest release whatever its configuration, so both run in a network namespace of their
//! own and are reached through Unix sockets.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;

use super::{START_TIMEOUT, version};
use crate::{
    endpoint::Target,
    http::{self, Address, Client},
    process::{Owned, clean_command, find_program},
};

const PROGRAM: &str = "restate-server";
/// Every other setting has its default, which syncs the log before a call is acknowledged.
const CONFIG: &str = "base-dir = 'data'\nnode-name = 'n'\ndisable-telemetry = true\nlog-filter = 'warn'\n";
/// Arguments: Node.js, the directory of the SDK, and the server.
const SCRIPT: &str = r#"ip link set lo up || exit
RESTATE_LOGGING=WARN "$1" service.cjs "$2" &
exec "$3" --no-logo --config-file restate.toml"#;
const DEPLOYMENT: &[u8] = br#"{"uri":"http://127.0.0.1:9080"}"#;

/// Dropping it kills the server and the service.
pub(crate) struct Restate {
    process: Owned,
    folder: PathBuf,
    pub version: String,
}

impl Restate {
    /// Returns `None` if it is not installed.
    pub async fn start(folder: &Path) -> anyhow::Result<Option<Self>> {
        let (Some(server), Some(version)) = (find_program(PROGRAM), version(PROGRAM, "--version", folder)) else {
            return Ok(None);
        };
        // npm installs the server in `@restatedev/restate-server-PLATFORM/bin/`.
        let sdk = server.ancestors().nth(3).map(|scope| scope.join("restate-sdk")).filter(|sdk| sdk.exists());
        let sdk = sdk.with_context(|| format!("{} was not installed by npm beside its SDK", server.display()))?;
        // Several sections of a run start a server. The run removes the parent directory.
        let folder = tempfile::Builder::new().prefix("restate-").tempdir_in(folder)?.keep();
        fs::write(folder.join("restate.toml"), CONFIG)?;
        fs::write(folder.join("service.cjs"), include_str!("restate-service.cjs"))?;
        let log = File::create(folder.join("log"))?;
        let mut command = clean_command("unshare", &folder);
        command.args(["--map-root-user", "--net", "--pid", "--kill-child", "sh", "-c", SCRIPT, "sh"]);
        command.args([find_program("node").context("Node.js is not installed")?, sdk, server]);
        let process = Owned::spawn(command.stdout(log.try_clone()?).stderr(log), Signal::KILL);
        let mut restate = Self { process: process.context("cannot start unshare")?, folder, version };

        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(error) = restate.register_service().await {
            if restate.process.ended()?.is_some() || Instant::now() > deadline {
                bail!("Restate did not start: {error:#}\n{}", fs::read_to_string(restate.folder.join("log"))?);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(Some(restate))
    }

    /// Registers the service and the object, and calls each once to see its result.
    async fn register_service(&self) -> anyhow::Result<()> {
        self.post("data/n/admin.sock", "/deployments", DEPLOYMENT).await?;
        for path in ["/noop/run", "/keyed/trial/run"] {
            let result = self.post("data/n/ingress.sock", path, b"{}").await?;
            ensure!(result == r#"{"ok":true}"#, "{path} returned {result}");
        }
        Ok(())
    }

    pub fn one_way_calls(&self, arguments: &[u8]) -> Target {
        let request = http::request("POST", "/noop/run/send", None, arguments);
        Target::fixed(Address::Unix(self.folder.join("data/n/ingress.sock")), request, 202)
    }

    /// One-way calls of the virtual object's exclusive handler, with each of `keys` in turn.
    pub fn one_way_object_calls(&self, keys: impl Iterator<Item = String>) -> Target {
        let paths = keys.map(|key| format!("/keyed/{key}/run/send"));
        let requests = paths.map(|path| http::request("POST", &path, None, br#"{"name":"bench"}"#)).collect();
        Target::cycling(Address::Unix(self.folder.join("data/n/ingress.sock")), requests, 202)
    }

    /// How often the handler has run. The server may not have stored the last results yet.
    pub async fn executions(&self) -> anyhow::Result<u64> {
        Ok(self.post("count.sock", "/", b"").await?.parse()?)
    }

    async fn post(&self, socket: &str, path: &str, body: &[u8]) -> anyhow::Result<String> {
        let address = Address::Unix(self.folder.join(socket));
        let mut client = Client::open(&address).await.with_context(|| format!("cannot connect to {socket}"))?;
        let request = http::request("POST", path, None, body);
        let response = tokio::time::timeout(START_TIMEOUT, client.call(&request)).await??;
        let text = String::from_utf8_lossy(response.body).into_owned();
        ensure!((200..300).contains(&response.status), "{path}: {} {text}", response.status);
        Ok(text)
    }
}
