//! Starts workers. Their sandboxes are set up on first use, so a node without feeds pays nothing for them.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::{
        fs::{MetadataExt, PermissionsExt},
        net::UnixStream,
    },
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use protocol::ByteSize;
use rustix::pipe::PipeFlags;
use tokio::{
    net::unix::pipe,
    runtime::Handle,
    sync::{Mutex, Semaphore},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_sandbox::{NetworkOptions, Payload, ReadOnlyPath, SandboxConfig, SandboxError, SandboxHost, SandboxSpec};

use crate::{proxy::RELAY_VARIABLE, worker::Worker};

/// Where sandboxes see the `whisp` binary.
const PROGRAM: &str = "/whisp/whisp";

#[derive(Debug, Clone)]
pub struct EgressConfig {
    /// Its `state_dir` must differ from that of the actions' sandboxes.
    pub sandbox: SandboxConfig,
    pub network: NetworkOptions,
    /// The `whisp` binary.
    pub program: PathBuf,
    pub max_workers: usize,
}

#[derive(Debug, Clone)]
pub struct WorkerSpec {
    /// Begins the host name in its sandbox.
    pub name: String,
    /// A hidden subcommand of `whisp` that calls [`run_worker`](crate::run_worker).
    pub command: &'static str,
    pub memory: ByteSize,
}

/// Why a worker did not start.
#[derive(Debug, thiserror::Error)]
pub enum EgressError {
    #[error("cannot start a sandboxed worker: {0}")]
    Sandbox(#[from] SandboxError),
    #[error("cannot start a worker: {0}")]
    Io(#[from] io::Error),
    #[error("this node already runs its limit of {0} workers (egress.max_workers)")]
    Full(usize),
    #[error("the node is stopping")]
    Stopping,
}

/// The workers of one node. Cheap to clone.
#[derive(Clone)]
pub struct Egress(Arc<Inner>);

impl std::fmt::Debug for Egress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Egress").field(&self.0.config).finish()
    }
}

struct Inner {
    config: EgressConfig,
    runtime: Handle,
    host: Mutex<Option<Host>>,
    permits: Arc<Semaphore>,
    /// Makes the names of sandboxes unique.
    started: AtomicU64,
    stopping: CancellationToken,
    supervisors: TaskTracker,
}

#[derive(Clone)]
struct Host {
    sandboxes: Arc<SandboxHost>,
    /// The binary's path inside a sandbox.
    program: String,
}

impl Egress {
    /// Sandboxes are created and supervised on `runtime`.
    pub fn new(config: EgressConfig, runtime: Handle) -> Self {
        Self(Arc::new(Inner {
            permits: Arc::new(Semaphore::new(config.max_workers)),
            config,
            runtime,
            host: Mutex::default(),
            started: AtomicU64::new(0),
            stopping: CancellationToken::new(),
            supervisors: TaskTracker::new(),
        }))
    }

    /// Starts a worker and returns it with the node's end of its connection, which is non-blocking. Cancel safe.
    ///
    /// # Errors
    /// [`EgressError`].
    pub async fn spawn(&self, spec: WorkerSpec) -> Result<(Worker, UnixStream), EgressError> {
        let inner = Arc::clone(&self.0);
        let started = self.0.supervisors.spawn_on(async move { inner.spawn(spec).await }, &self.0.runtime);
        started.await.map_err(|_| EgressError::Stopping)?
    }

    /// Kills all workers and undoes the network setup.
    pub async fn shutdown(&self) {
        self.0.stopping.cancel();
        self.0.supervisors.close();
        self.0.supervisors.wait().await;
        let host = self.0.host.lock().await.take();
        if let Some(host) = host {
            host.sandboxes.shutdown().await;
        }
    }
}

impl Inner {
    async fn spawn(&self, spec: WorkerSpec) -> Result<(Worker, UnixStream), EgressError> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| EgressError::Full(self.config.max_workers))?;
        let Host { sandboxes, program } = self.host().await?;
        // Without a sandbox the name is also a file name, so it must be short.
        let label = spec.name.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        let name = format!("{label:.40}_{}", self.started.fetch_add(1, Ordering::Relaxed));
        let mut sandbox = sandboxes.create(SandboxSpec { name, memory: spec.memory, cpu_shares: None }).await?;
        sandbox.seal_mounts();
        let (connection, theirs) = UnixStream::pair()?;
        connection.set_nonblocking(true)?;
        let (output, stdout) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(io::Error::from)?;
        let output = pipe::Receiver::from_owned_fd(output)?;
        let relay = sandbox.proxy_relay().await?;
        let payload = Payload {
            argv: vec![program, spec.command.to_owned()],
            env: relay.iter().map(|relay| (RELAY_VARIABLE.to_owned(), relay.url().to_owned())).collect(),
            stdin: File::open("/dev/null")?.into(),
            stderr: stdout.try_clone()?,
            stdout,
            connection: theirs.into(),
        };
        sandbox.spawn(payload).await?;
        let (worker, supervisor) = Worker::supervise(sandbox, output, self.stopping.child_token());
        self.supervisors.spawn(async move {
            supervisor.await;
            drop((relay, permit));
        });
        Ok((worker, connection))
    }

    /// A failed setup is repeated by the next call, so fixing the machine needs no restart.
    async fn host(&self) -> Result<Host, EgressError> {
        let mut host = self.host.lock().await;
        if self.stopping.is_cancelled() {
            return Err(EgressError::Stopping);
        }
        if let Some(host) = &*host {
            return Ok(host.clone());
        }
        let EgressConfig { mut sandbox, network, program, .. } = self.config.clone();
        let state_dir = sandbox.state_dir.clone();
        let program = tokio::task::spawn_blocking(move || executable_by_all(&program, &state_dir));
        let program = program.await.map_err(io::Error::other)??;
        sandbox.read_only.push(ReadOnlyPath { host: program.clone(), inside: PROGRAM.into() });
        let sandboxes = SandboxHost::start_with(sandbox, network).await?;
        let program = sandboxes.visible(&program).to_string_lossy().into_owned();
        Ok(host.insert(Host { sandboxes, program }).clone())
    }
}

/// `program`, or a copy in `directory` if it was installed under a strict umask: workers run as other users.
fn executable_by_all(program: &Path, directory: &Path) -> io::Result<PathBuf> {
    if fs::metadata(program)?.mode() & 0o005 == 0o005 {
        return program.canonicalize();
    }
    fs::create_dir_all(directory)?;
    let (new, copy) = (directory.join("whisp.new"), directory.join("whisp"));
    fs::copy(program, &new)?;
    fs::set_permissions(&new, Permissions::from_mode(0o755))?;
    fs::rename(&new, &copy)?;
    copy.canonicalize()
}
