//! Nodes under test: real processes of the release binary, each with a data folder and ports of its own.

use std::{
    io,
    net::SocketAddr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use rustix::process::Signal;
use serde_json::{Value, json};
use whisp_testkit::node_process::{self, NodeProcess};

use crate::{
    endpoint::Target,
    floor::Runtime,
    http::{self, Address, Client},
    process::signal_on_death,
};

/// The key that `whisp start --dev` accepts.
const GUEST: &str =
    "23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP";
/// So that the largest load finds a container for each client: the accounting, not use.
const MEMORY: &str = "64GB";

/// What runs the actions of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// Sandboxed processes: the whole product.
    Process,
    /// Docker containers.
    Docker,
    /// Answers made up inside the node: the platform without a runtime.
    Simulated,
}

impl Backend {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Backend::Process => "process",
            Backend::Docker => "docker",
            Backend::Simulated => "simulated",
        }
    }
}

/// How a node is set up beyond the defaults.
#[derive(Debug, Clone)]
pub struct Setup {
    pub backend: Backend,
    /// Kinds to keep a stem cell of; `None`: the default ones.
    pub prewarm: Option<Vec<String>>,
    /// Accepted and unfinished activations that are allowed.
    pub backlog: u32,
    /// Further lines of `[containers]`.
    pub containers: String,
    /// Further tables of the configuration file.
    pub tables: String,
    /// Further arguments of `whisp start`.
    pub arguments: Vec<String>,
}

impl Setup {
    #[must_use]
    pub fn new(backend: Backend) -> Setup {
        Setup {
            backend,
            prewarm: None,
            backlog: 1_000_000,
            containers: String::new(),
            tables: String::new(),
            arguments: Vec::new(),
        }
    }

    fn to_toml(&self) -> String {
        let cells = |kinds: &Vec<String>| {
            let cells: Vec<String> = kinds.iter().map(|kind| format!("{{ kind = {kind:?} }}")).collect();
            format!("prewarm = [{}]\n", cells.join(", "))
        };
        let mut containers = self.prewarm.as_ref().map(cells).unwrap_or_default() + &self.containers;
        if !containers.is_empty() {
            containers.insert_str(0, "[containers]\n");
        }
        format!("{containers}\n[activations]\nbacklog = {}\n{}", self.backlog, self.tables)
    }
}

/// A running node. Dropping it stops it too, so that a failed section leaves no containers; only its data remains.
pub struct Whisp {
    process: NodeProcess,
    command: Command,
    address: SocketAddr,
    folder: PathBuf,
    pub(crate) authorization: String,
}

impl Whisp {
    /// Starts `binary` with its data in `folder/name` and waits until it serves requests.
    ///
    /// # Errors
    /// If it ends or is not ready within a minute; the end of its log is part of the error.
    pub async fn start(binary: &Path, folder: &Path, name: &str, setup: Setup) -> anyhow::Result<Whisp> {
        let mut arguments = vec!["--backend".to_owned(), setup.backend.name().to_owned()];
        if !setup.arguments.iter().any(|argument| argument == "--memory") {
            arguments.extend(["--memory", MEMORY].map(str::to_owned));
        }
        arguments.extend_from_slice(&setup.arguments);
        Self::launch(binary, folder, name, &setup.to_toml(), &arguments, &[]).await
    }

    /// Like [`Whisp::start`], with no setting beyond the node's name, address and data directory.
    ///
    /// # Errors
    /// As [`Whisp::start`].
    pub async fn start_with_defaults(binary: &Path, folder: &Path, name: &str) -> anyhow::Result<Whisp> {
        Self::launch(binary, folder, name, "", &[], &[]).await
    }

    /// Starts a node with the configuration file `toml`.
    pub(crate) async fn launch(
        binary: &Path,
        folder: &Path,
        name: &str,
        toml: &str,
        arguments: &[String],
        environment: &[(&str, String)],
    ) -> anyhow::Result<Whisp> {
        let folder = folder.join(name);
        std::fs::create_dir(&folder)?;
        let config = folder.join("whisp.toml");
        std::fs::write(&config, toml)?;
        let address = whisp_testkit::free_address();
        let mut command = Command::new(binary);
        // These would override the configuration file.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"WHISP_")) {
            command.env_remove(name);
        }
        command.envs(environment.iter().cloned());
        command.arg("start").arg("--dev").arg("--config").arg(&config);
        command.arg("--data-dir").arg(folder.join("data"));
        command.args(["--node-name", name, "--api-addr", &address.to_string()]);
        command.args(arguments);
        // SIGTERM, because a killed node cannot remove its containers and their network.
        signal_on_death(&mut command, Signal::TERM);
        let process = NodeProcess::spawn(&mut command, &folder.join("log"))
            .with_context(|| format!("cannot start {}; `./dev build` makes it", binary.display()))?;
        let authorization = format!("Basic {}", STANDARD.encode(GUEST));
        let mut node = Whisp { process, command, address, folder, authorization };
        node.wait_until_ready().await.with_context(|| format!("the node {name} did not start"))?;
        Ok(node)
    }

    /// Kills the node and starts it again on its data. Returns the time from the start until it serves requests.
    ///
    /// # Errors
    /// If it ends or is not ready within a minute; the end of its log is part of the error.
    pub async fn kill_and_restart(&mut self) -> anyhow::Result<Duration> {
        self.kill();
        self.start_again().await
    }

    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Stops the node as an operator would, and keeps its data.
    pub(crate) fn terminate(&mut self) -> anyhow::Result<()> {
        self.process.terminate()?;
        Ok(())
    }

    /// Starts a node that has ended. Returns the time until it serves requests.
    pub(crate) async fn start_again(&mut self) -> anyhow::Result<Duration> {
        let start = Instant::now();
        self.process = NodeProcess::spawn(&mut self.command, &self.folder.join("log"))?;
        self.wait_until_ready().await.context("a node did not start again")?;
        Ok(start.elapsed())
    }

    async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let since = Instant::now();
        let ready = http::request("GET", "/ready", None, b"");
        loop {
            self.process.check_starting(since)?;
            if let Ok(mut client) = Client::open(&self.address()).await
                && client.call(&ready).await.is_ok_and(|answer| answer.status == 200)
            {
                return Ok(());
            }
            tokio::time::sleep(node_process::POLL_INTERVAL).await;
        }
    }

    /// Stops the node as an operator would, and removes its data.
    ///
    /// # Errors
    /// If it had to be killed, or its data cannot be removed.
    pub fn stop(mut self) -> anyhow::Result<()> {
        self.process.terminate()?;
        std::fs::remove_dir_all(&self.folder).context("a node's data cannot be removed")
    }

    /// What `whisp status --json` says.
    ///
    /// # Errors
    /// If it fails.
    pub fn status(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.command(&["status", "--json"])?)?)
    }

    /// What the command line says when it is asked with `words`.
    ///
    /// # Errors
    /// If it fails.
    pub fn command(&self, words: &[&str]) -> anyhow::Result<Vec<u8>> {
        let mut command = Command::new(self.command.get_program());
        let output = command.args(words).arg("--data-dir").arg(self.folder.join("data")).output()?;
        if !output.status.success() {
            bail!("whisp {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr));
        }
        Ok(output.stdout)
    }

    /// The command line as a user of this node has it.
    pub(crate) fn client(&self) -> Command {
        let mut command = Command::new(self.command.get_program());
        command.env("WSK_CONFIG_FILE", "").env("WHISK_AUTH", GUEST);
        command.env("WHISK_APIHOST", format!("http://{}", self.address));
        command
    }

    /// Bytes of the code that the node stores in files.
    pub(crate) fn blob_bytes(&self) -> anyhow::Result<u64> {
        disk_bytes(&self.folder.join("data/blobs")).context("a node's code cannot be read")
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// The label that the node's Docker containers have.
    ///
    /// # Errors
    /// If its folder cannot be read.
    pub fn containers_label(&self) -> anyhow::Result<String> {
        let data = self.folder.join("data").canonicalize()?;
        Ok(format!("whisp.owner={}:{}", data.metadata()?.ino(), data.display()))
    }

    /// Bytes of the node's data on the disk.
    ///
    /// # Errors
    /// If its folder cannot be read.
    pub fn disk_bytes(&self) -> anyhow::Result<u64> {
        disk_bytes(&self.folder.join("data")).context("a node's data cannot be read")
    }

    #[must_use]
    pub fn address(&self) -> Address {
        Address::Tcp(self.address)
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.folder.join("log")).unwrap_or_default()
    }

    /// The bytes of an authenticated request to `path` below the default namespace, such as `/actions/noop`.
    #[must_use]
    pub fn request(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        http::request(method, &format!("/api/v1/namespaces/_{path}"), Some(&self.authorization), body)
    }

    /// The bytes of an authenticated request to the whole `path`, such as one in another namespace.
    #[must_use]
    pub fn absolute_request(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        http::request(method, path, Some(&self.authorization), body)
    }

    /// An invocation of `action` that waits for the result, with the parameter that a direct call has too.
    #[must_use]
    pub fn blocking_invoke(&self, action: &str) -> Vec<u8> {
        self.request("POST", &format!("/actions/{action}?blocking=true&result=true"), br#"{"name":"bench"}"#)
    }

    /// An endpoint whose calls are blocking invocations of `action`.
    #[must_use]
    pub fn blocking_calls(&self, action: &str) -> Target {
        Target::fixed(self.address(), self.blocking_invoke(action), 200)
    }

    /// An invocation of `action` that is answered with 202.
    #[must_use]
    pub fn accepted_invoke(&self, action: &str) -> Vec<u8> {
        self.request("POST", &format!("/actions/{action}"), br#"{"name":"bench"}"#)
    }

    /// Sends one request on a new connection.
    ///
    /// # Errors
    /// If the answer's status is not 2xx.
    pub async fn call(&self, request: &[u8]) -> anyhow::Result<Value> {
        let mut client = Client::open(&self.address()).await?;
        let answer = client.call(request).await?;
        if !(200..300).contains(&answer.status) {
            let line = request.split(|byte| *byte == b'\r').next().unwrap_or_default();
            let (line, body) = (String::from_utf8_lossy(line), String::from_utf8_lossy(answer.body));
            bail!("{line}: {} {body}", answer.status);
        }
        Ok(serde_json::from_slice(answer.body)?)
    }

    /// Stores a no-op action of `kind`, such as `nodejs:default`, with OpenWhisk's default limits.
    ///
    /// # Errors
    /// If the node refuses it.
    pub async fn put_noop(&self, name: &str, runtime: Runtime, kind: &str) -> anyhow::Result<()> {
        self.put_action(name, &json!({ "exec": { "kind": kind, "code": runtime.noop() } })).await
    }

    /// Creates or replaces an action.
    ///
    /// # Errors
    /// If the node refuses it.
    pub async fn put_action(&self, name: &str, action: &Value) -> anyhow::Result<()> {
        let request = self.request("PUT", &format!("/actions/{name}?overwrite=true"), action.to_string().as_bytes());
        self.call(&request).await.map(drop)
    }

    /// Times one blocking invocation of `action`, from request to result.
    ///
    /// # Errors
    /// If it fails.
    pub async fn time_invocation(&self, action: &str) -> anyhow::Result<Duration> {
        let mut client = Client::open(&self.address()).await?;
        // The node accepts the connection before the clock starts.
        client.call(&http::request("GET", "/ping", None, b"")).await?;
        let request = self.blocking_invoke(action);
        let start = Instant::now();
        let response = client.call(&request).await?;
        let took = start.elapsed();
        ensure!(response.status == 200, "{action}: {} {}", response.status, String::from_utf8_lossy(response.body));
        Ok(took)
    }

    /// # Errors
    /// If there is no such action.
    pub async fn delete(&self, name: &str) -> anyhow::Result<()> {
        self.call(&self.request("DELETE", &format!("/actions/{name}"), b"")).await?;
        Ok(())
    }

    /// How many activation records the namespace has.
    ///
    /// # Errors
    /// If the node does not answer.
    pub async fn recorded(&self) -> anyhow::Result<u64> {
        let answer = self.call(&self.request("GET", "/activations?count=true", b"")).await?;
        answer["activations"].as_u64().with_context(|| format!("no count in {answer}"))
    }
}

impl Drop for Whisp {
    fn drop(&mut self) {
        // A node that does not stop is killed.
        let _ = self.process.terminate();
    }
}

/// Bytes of blocks that the files below `folder` take. Files that go meanwhile do not count.
fn disk_bytes(folder: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let size = if metadata.is_dir() { disk_bytes(&entry.path()) } else { Ok(metadata.blocks() * 512) };
        bytes += match size {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            size => size?,
        };
    }
    Ok(bytes)
}

/// An unused loopback port, outside the range of outgoing connections.
///
/// # Errors
/// None at present.
pub fn free_port() -> anyhow::Result<u16> {
    Ok(whisp_testkit::free_address().port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setup_names_its_stem_cells() {
        let mut setup = Setup::new(Backend::Process);
        assert_eq!(setup.to_toml(), "\n[activations]\nbacklog = 1000000\n");
        setup.prewarm = Some(vec!["nodejs:20".to_owned(), "python:3.11".to_owned()]);
        let expected = r#"prewarm = [{ kind = "nodejs:20" }, { kind = "python:3.11" }]"#;
        assert!(setup.to_toml().starts_with(&format!("[containers]\n{expected}\n")), "{}", setup.to_toml());
    }
}
