//! A container whose root is an image. Its runtime listens on a TCP port in the sandbox's network namespace.

use std::{
    convert::Infallible,
    fs::{DirBuilder, File},
    io,
    net::{Ipv4Addr, SocketAddr, TcpStream},
    os::{fd::OwnedFd, unix::fs::DirBuilderExt},
    path::Path,
    sync::Arc,
    time::Duration,
};

use protocol::{ActivationId, ActivationStatus, ByteSize};
use tokio::{
    net::TcpSocket,
    time::{self, Instant},
};
use whisp_base::task::boxed;
use whisp_sandbox::{
    CodeMount, ImageProcess, ImageStartError, Mounted, Payload, Sandbox, SandboxError, SandboxHost, SandboxSpec,
};

use super::store::Cached;
use crate::{
    backend::{
        CollectedLogs, Connection, Container, ContainerSpec, CreateError, Footprint, IdleWatch, LogRequest, Loss,
        ResourceGauges,
        docker::images::Image,
        process::{
            container::note_memory_kill,
            output::Output,
            platform, sandbox_spec,
            supervision::{self, Supervision, killed_for_memory},
        },
    },
    cpu_meter::CpuMeter,
    logs::{LogMask, LogWatcher},
    runtime::Endpoint,
};

/// Where the action proxy of every image listens.
const PORT: u16 = 8080;

/// Timeout of one connection attempt, which takes microseconds unless the runtime's backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long and how often one call polls a starting runtime. The caller retries too, but with long pauses.
const LISTEN_TIMEOUT: Duration = Duration::from_millis(250);
const LISTEN_POLL: Duration = Duration::from_millis(2);

const PROBE_MEMORY: ByteSize = ByteSize::mib(64);

/// Starts containers from cached images.
pub(super) struct Starter {
    pub host: Arc<SandboxHost>,
    pub log_capacity: ByteSize,
}

impl Starter {
    pub async fn sandbox(&self, spec: &ContainerSpec, cached: &Cached) -> Result<Sandbox, CreateError> {
        let mut sandbox = self.host.create(sandbox_spec(spec)).await.map_err(platform)?;
        if mount(&mut sandbox, cached.files.path()).await.map_err(platform)? == Mounted::Foreign {
            cached.files.make_world_writable().await.map_err(platform)?;
        }
        Ok(sandbox)
    }

    pub async fn start(
        &self,
        spec: &ContainerSpec,
        image: &Image,
        cached: Cached,
    ) -> Result<ImageContainer, CreateError> {
        let mut sandbox = self.sandbox(spec, &cached).await?;
        let (output, writers) = Output::new(self.log_capacity).map_err(platform)?;
        let config = &cached.record.config;
        let payload = Payload {
            argv: config.argv.clone(),
            env: config.environment(&spec.env),
            stdin: null().map_err(platform)?,
            stdout: writers.stdout,
            stderr: writers.stderr,
            connection: null().map_err(platform)?,
        };
        let process = ImageProcess { user: config.user.clone(), work_dir: config.work_dir.clone() };
        sandbox.spawn_in_image(payload, process).await.map_err(|error| match error {
            ImageStartError::Invalid(cause) if image.is_user_image => CreateError::Developer(format!(
                "Failed to start container image '{}'. Cause: {cause:.500}.",
                image.name
            )),
            error => CreateError::Platform(format!("cannot start {}: {error}", image.name)),
        })?;
        Ok(ImageContainer {
            cpu_meter: Arc::new(CpuMeter::new(sandbox.root_processes(), None)),
            name: spec.name.clone(),
            sandbox,
            output,
            image: cached,
            sentinelled: image.sentinelled,
            is_user_image: image.is_user_image,
            was_reached: false,
            supervision: None,
        })
    }

    /// Starts the empty image `directory`. If this host can run images, that fails only for want of a program.
    pub async fn probe(&self, directory: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let spec = SandboxSpec { name: "image_probe".to_owned(), memory: PROBE_MEMORY, cpu_shares: None };
        let mut sandbox = self.host.create(spec).await.map_err(io::Error::other)?;
        mount(&mut sandbox, &directory.canonicalize()?).await?;
        let (argv, env) = (vec!["/missing".to_owned()], Vec::new());
        let payload = Payload { argv, env, stdin: null()?, stdout: null()?, stderr: null()?, connection: null()? };
        let process = ImageProcess { user: String::new(), work_dir: "/".to_owned() };
        let started = sandbox.spawn_in_image(payload, process).await;
        sandbox.destroy().await;
        match started {
            Err(ImageStartError::Sandbox(error)) => Err(io::Error::other(error)),
            Err(ImageStartError::Invalid(_)) | Ok(()) => Ok(()),
        }
    }
}

async fn mount(sandbox: &mut Sandbox, root: &Path) -> io::Result<Mounted> {
    match sandbox.mount_code(CodeMount::Image(root.to_owned())).await.map_err(io::Error::other)? {
        Mounted::Unsupported(reason) => Err(io::Error::other(format!(
            "overlay mounts fail ({reason}): load the `overlay` kernel module and keep the data directory on ext4, XFS \
             or Btrfs"
        ))),
        mounted => Ok(mounted),
    }
}

fn null() -> io::Result<OwnedFd> {
    File::open("/dev/null").map(OwnedFd::from)
}

/// Dropping it kills its processes.
pub(super) struct ImageContainer {
    name: String,
    sandbox: Sandbox,
    cpu_meter: Arc<CpuMeter>,
    output: Output,
    /// Held to protect it from eviction.
    image: Cached,
    sentinelled: bool,
    /// The image is user-supplied, so its failures are developer errors.
    is_user_image: bool,
    /// The runtime has accepted a connection, so it is no longer starting.
    was_reached: bool,
    supervision: Option<Supervision>,
}

/// Connects to the runtime, retrying until `deadline` while it refuses. `None` if the container has exited.
async fn connect(sandbox: &Sandbox, deadline: Instant) -> io::Result<Option<TcpStream>> {
    loop {
        let socket = match sandbox.tcp_socket().await {
            Ok(socket) => TcpSocket::from_std_stream(socket.into()),
            Err(error) if matches!(error, SandboxError::Gone) || !sandbox.is_alive() => return Ok(None),
            Err(error) => return Err(io::Error::other(error)),
        };
        match time::timeout(CONNECT_TIMEOUT, socket.connect(SocketAddr::from((Ipv4Addr::LOCALHOST, PORT)))).await? {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && Instant::now() < deadline => {
                time::sleep(LISTEN_POLL).await;
            }
            connected => return connected?.into_std().map(Some),
        }
    }
}

#[boxed]
impl Container for ImageContainer {
    fn name(&self) -> &str {
        &self.name
    }

    fn cpu_meter(&self) -> Option<&Arc<CpuMeter>> {
        Some(&self.cpu_meter)
    }

    fn source_address(&self) -> Option<std::net::IpAddr> {
        self.sandbox.source_address()
    }

    fn gauges(&self) -> Option<ResourceGauges> {
        Some(self.sandbox.gauges())
    }

    async fn watch_idle(&mut self, watch: IdleWatch) {
        self.supervision = Some(Supervision::start(&self.sandbox, &mut self.output, watch));
    }

    fn begin_activation(&mut self, _: ActivationId) {
        self.output.begin_call();
    }

    async fn close_idle_log(&mut self, last_line: Option<String>) {
        self.output.close(last_line.as_deref());
    }

    async fn exit_cause(&mut self) -> Option<String> {
        supervision::exit_cause(&self.sandbox, &mut self.output, self.sandbox.exit_code())
    }

    async fn terminate(&mut self) {
        supervision::terminate(&self.sandbox, self.image.record.config.stop_signal.unwrap_or(libc::SIGTERM)).await;
    }

    async fn connect(&mut self) -> io::Result<Connection> {
        self.sandbox.reserve_scratch().await?;
        let deadline = Instant::now() + if self.was_reached { Duration::ZERO } else { LISTEN_TIMEOUT };
        // A runtime that fills its pipes while starting would never listen.
        let stream = tokio::select! {
            stream = connect(&self.sandbox, deadline) => stream?,
            never = self.output.drain() => match never {},
        };
        let exited = if self.is_user_image { io::ErrorKind::ConnectionAborted } else { io::ErrorKind::NotConnected };
        let stream = stream.ok_or_else(|| io::Error::new(exited, "container has exited"))?;
        self.was_reached = true;
        Ok(Connection::Tcp(stream))
    }

    async fn connect_beside(&mut self) -> io::Result<Connection> {
        self.connect().await
    }

    async fn discard_logs(&mut self) -> Infallible {
        self.output.discard().await
    }

    fn watch_logs(&mut self, watcher: Arc<dyn LogWatcher>) {
        self.output.watcher = Some(watcher);
    }

    async fn mask_logs(&mut self, mask: &Arc<LogMask>) {
        self.output.set_mask(mask);
    }

    async fn drain_logs(&mut self) -> Infallible {
        self.output.drain().await
    }

    async fn collect_logs(&mut self, request: LogRequest) -> CollectedLogs {
        let wait_for_sentinels = request.wait_for_sentinels && self.sentinelled;
        let mut logs = self.output.collect(LogRequest { wait_for_sentinels, ..request }).await;
        note_memory_kill(&self.sandbox, request, &mut logs);
        logs
    }

    async fn why_lost(&mut self, _: Endpoint) -> Loss {
        if killed_for_memory(&self.sandbox).await { Loss::OutOfMemory } else { Loss::Unexplained }
    }

    async fn had_memory_kill(&mut self, _: ActivationStatus) -> bool {
        self.sandbox.killed_for_memory()
    }

    async fn rest(&mut self) -> io::Result<()> {
        self.sandbox.release_scratch();
        Ok(())
    }

    async fn pause(&mut self) -> io::Result<()> {
        self.sandbox.freeze().await
    }

    async fn resume(&mut self) -> io::Result<()> {
        self.sandbox.thaw().await
    }

    async fn footprint(&mut self) -> io::Result<Footprint> {
        crate::backend::process::container::footprint(&self.sandbox).await
    }

    async fn set_memory_limit(&mut self, bytes: u64) -> io::Result<()> {
        self.sandbox.set_memory_limit(bytes)
    }

    async fn destroy(self: Box<Self>) {
        let Self { sandbox, image, supervision, .. } = *self;
        drop(supervision);
        sandbox.destroy().await;
        drop(image);
    }
}
