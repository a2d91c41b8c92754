//! An app's process in a sandbox, whose root is the host's or an image's. The node reaches its port through sockets of
//! the sandbox's own network namespace, so no firewall rule is needed.

mod command;
mod npm_script;
mod simple_command;

use std::{
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::app::{DEFAULT_PORT, NATIVE_IMAGE};
use tokio::{
    net::{TcpSocket, TcpStream},
    sync::RwLock,
};
use whisp_base::task::{self, boxed};
use whisp_images::ExposedPort;
use whisp_sandbox::{CODE_DIR, DirectCommand, ImageProcess, ImageStartError, Payload, ResourceGauges, Sandbox};

use self::command::{Host, SpawnPlan};
use super::{
    ProcessBackend,
    built::{LoadedBuild, Stores, VIRTUAL_ENV},
    cache::Layer,
    code::{CodeError, Launcher, unless_full},
    container::footprint,
    images::MountedImage,
    kind_runtime::KindRuntime,
    platform, sandbox_spec,
    supervision::killed_for_memory,
    text,
};
use crate::{
    app::{AppProcess, KILLED, Launch, OutputSink, ProcessExit, without_shell},
    backend::{
        BinaryCode, Container, ContainerRequest, CreateError, Footprint, PreparedCode, app_container::AppContainer,
        host_cas::HOST_CAS,
    },
    built::BuildOffer,
    logs::{Stream, pipes::Pipes},
    runtime::archive::{self, Format},
};

/// A sandbox on the host's network cannot listen on lower ports.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

impl ProcessBackend {
    pub(super) async fn create_app(&self, request: &ContainerRequest) -> Result<Box<dyn Container>, CreateError> {
        let spec = &request.spec;
        let (sandbox, root) = match spec.image.as_deref().filter(|image| *image != NATIVE_IMAGE) {
            Some(image) => {
                let needs_images = || {
                    CreateError::Developer(format!(
                        "The image '{image}' needs Docker or the [images] setting, and this node uses neither."
                    ))
                };
                let images = self.images.as_ref().filter(|it| it.accepts(image)).ok_or_else(needs_images)?;
                let (sandbox, image) = images.mount(request).await?;
                (sandbox, Root::Image(image))
            }
            None => self.on_host(request).await?,
        };
        let process = SandboxedApp {
            sandbox: RwLock::new(Some(sandbox)),
            root,
            env: spec.env.clone(),
            code: Mutex::default(),
            pipes: OnceLock::new(),
            is_paused: AtomicBool::new(false),
            terminating: tokio::sync::Mutex::default(),
            stop_signal: OnceLock::new(),
        };
        Ok(AppContainer::boxed(spec.name.clone(), process))
    }

    async fn on_host(&self, request: &ContainerRequest) -> Result<(Sandbox, Root), CreateError> {
        let spec = &request.spec;
        let runtime = KindRuntime::of(self, request)?;
        let launcher = runtime.launcher();
        let KindRuntime { interpreter, env, .. } = runtime;
        if interpreter.is_none() && spec.image.is_none() && !request.has_own_runtime {
            let kind = &spec.kind;
            return Err(CreateError::Developer(format!("This node has no interpreter for apps of the kind '{kind}'.")));
        }
        let sandbox = self.host.create(sandbox_spec(spec)).await.map_err(platform)?;
        let code = if self.code.is_some() { PathBuf::from(CODE_DIR) } else { sandbox.work_dir().join("app") };
        let launchers = self.launchers.node.with_file_name("");
        let host = Host { interpreter, code: text(&code)?, launchers, memory: spec.memory, env };
        Ok((sandbox, Root::Host { host: Box::new(host), launcher, stores: self.stores() }))
    }
}

enum Root {
    Host { host: Box<Host>, launcher: Launcher, stores: Stores },
    Image(MountedImage),
}

struct SandboxedApp {
    /// `None` after the removal.
    sandbox: RwLock<Option<Sandbox>>,
    root: Root,
    env: Vec<(String, String)>,
    code: Mutex<Code>,
    pipes: OnceLock<Pipes>,
    is_paused: AtomicBool,
    /// Held from SIGTERM until the last process has exited. Without a sandbox, the first one may exit earlier.
    terminating: tokio::sync::Mutex<()>,
    /// An image's signal is meant for its own command. Any other gets SIGTERM.
    stop_signal: OnceLock<i32>,
}

#[derive(Default)]
struct Code {
    /// The mounted layers, held to protect them from eviction.
    layers: Vec<Arc<Layer>>,
    /// A message that precedes the app's output.
    note: Option<String>,
    build: LoadedBuild,
}

fn removed() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the container was removed")
}

fn bad_archive(reason: impl std::fmt::Display) -> CreateError {
    CreateError::Developer(format!("The app's archive cannot be unpacked: {reason}"))
}

/// Unpacks an archive for a node without a sandbox, which has no cache.
async fn unpack(bytes: Bytes, directory: PathBuf) -> Result<(), CreateError> {
    let format = Format::of(&bytes).ok_or_else(|| bad_archive("it is not a zip"))?;
    let unpack = move || {
        std::fs::create_dir_all(&directory).map_err(platform)?;
        archive::unpack(format, io::Cursor::new(bytes), &directory, archive::Limits::default()).map_err(bad_archive)
    };
    task::blocking(unpack).await.map_err(platform)?
}

async fn load_without_sandbox(stores: &Stores, offer: BuildOffer, code: PathBuf) -> Result<LoadedBuild, CreateError> {
    // The programs of a virtual environment name paths of the sandbox. Its packages can be imported without them.
    let mut record = Arc::unwrap_or_clone(offer.record);
    record.env.remove(VIRTUAL_ENV);
    record.path.retain(|directory| !directory.starts_with('/'));
    let has_layer = record.layer.is_some();
    let mut build = stores.load_toolchains(Arc::new(record), &offer.kind).await?;
    build.layers = unless_full(stores.large_files.link_into(&code, &offer.files).await)?;
    if has_layer {
        unpack(offer.read_layer.await.map_err(platform)?, code.clone()).await?;
    }
    if offer.files.bulk().is_some() && build.layers.is_some() {
        let bulk = File::open(code.join(whisp_plan::large_code::BULK_FILE)).map_err(platform)?;
        let unpack = move || archive::unpack(Format::Zip, bulk, &code, archive::Limits::default());
        task::blocking(unpack).await.map_err(platform)?.map_err(bad_archive)?;
    }
    Ok(build)
}

/// Chooses the port of a sandbox that shares the host's network, where other processes listen too.
fn free_port(wanted: Option<u16>) -> Result<u16, CreateError> {
    let bind = || {
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, wanted.unwrap_or(0)))?.local_addr()?.port();
        // Other errors mean that the host has no IPv6.
        match TcpListener::bind((Ipv6Addr::LOCALHOST, port)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
            _ => Ok(port),
        }
    };
    bind().map_err(|error| match wanted {
        Some(port) => CreateError::Developer(format!(
            "Port {port} is not free ({error}), and this node's containers share the host's network. Make the app \
             listen on $PORT."
        )),
        None => platform(error),
    })
}

impl SandboxedApp {
    fn port(&self, sandbox: &Sandbox, launch: &Launch, command: Option<&str>) -> Result<ExposedPort, CreateError> {
        let exposed = match &self.root {
            Root::Image(image) if launch.app.port.is_none() => image.config().port.clone(),
            _ => None,
        };
        if sandbox.has_own_network() {
            return Ok(exposed.unwrap_or_else(|| launch.app.port.unwrap_or(DEFAULT_PORT).into()));
        }
        if command.is_some() {
            return free_port(None).map(ExposedPort::from);
        }
        match exposed {
            Some(port) if port.number >= FIRST_UNPRIVILEGED_PORT && free_port(Some(port.number)).is_ok() => Ok(port),
            _ => free_port(launch.app.port).map(ExposedPort::from),
        }
    }

    async fn without_npm(&self, plan: &SpawnPlan) -> Option<DirectCommand> {
        let npm = plan.options.direct.as_ref().filter(|direct| npm_script::name(direct).is_some())?;
        let layers: Vec<PathBuf> = self.code.lock().layers.iter().map(|layer| layer.path().to_owned()).collect();
        let manifest = task::blocking(move || npm_script::read_manifest(&layers)).await.ok()??;
        npm_script::resolve(npm, &manifest, &plan.env)
    }
}

async fn socket_in(sandbox: &Sandbox, address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = if address.is_ipv6() { sandbox.tcp_socket_v6().await } else { sandbox.tcp_socket().await };
    socket.map_err(io::Error::other)
}

#[boxed]
impl AppProcess for SandboxedApp {
    async fn mount_folders(&self, namespace: &str) -> Result<(), CreateError> {
        let Root::Host { stores, .. } = &self.root else { return Ok(()) };
        let mut sandbox = self.sandbox.write().await;
        let sandbox = sandbox.as_mut().ok_or_else(removed).map_err(platform)?;
        stores.host_folders.mount(sandbox, namespace).await
    }

    async fn prepare_build(&self, offer: BuildOffer) -> Result<(), CreateError> {
        let Root::Host { host, stores, .. } = &self.root else { return Ok(()) };
        let build = match stores.code {
            Some(_) => stores.load(offer).await?,
            None => load_without_sandbox(stores, offer, host.code.clone().into()).await?,
        };
        if build.layers.is_none() {
            return Err(CreateError::NeedsCache);
        }
        self.code.lock().build = build;
        Ok(())
    }

    async fn prepare_code(&self, code: BinaryCode<'_>) -> Result<PreparedCode, CreateError> {
        let Root::Host { host, launcher, stores } = &self.root else { return Ok(PreparedCode::Inline) };
        let Some(cache) = &stores.code else {
            let Some(bytes) = code.bytes else { return Ok(PreparedCode::NeedsBytes) };
            unpack(bytes.clone(), host.code.clone().into()).await?;
            return Ok(PreparedCode::Directory(CODE_DIR));
        };
        if code.bytes.is_some_and(|bytes| Format::of(bytes).is_none()) {
            return Err(bad_archive("it is not a zip"));
        }
        let mut sandbox = self.sandbox.write().await;
        let sandbox = sandbox.as_mut().ok_or_else(removed).map_err(platform)?;
        let lower_layers = self.code.lock().build.layers.clone().unwrap_or_default();
        match cache.provide(sandbox, launcher, code, lower_layers).await {
            Ok(provided) if provided.code == PreparedCode::Inline => Err(CreateError::NeedsCache),
            Ok(provided) => {
                let mut held = self.code.lock();
                held.layers = provided.layers;
                held.note = provided.note;
                Ok(provided.code)
            }
            Err(CodeError::Refused(reason)) => Err(bad_archive(reason)),
            Err(CodeError::Platform(reason)) => Err(CreateError::Platform(reason)),
        }
    }

    async fn spawn(&self, launch: &Launch, command: Option<&str>) -> Result<u16, CreateError> {
        let mut sandbox = self.sandbox.write().await;
        let sandbox = sandbox.as_mut().ok_or_else(removed).map_err(platform)?;
        sandbox.seal_mounts();
        let port = self.port(sandbox, launch, command)?;
        let own = [&self.env[..], &launch.env, &[("PORT".to_owned(), port.variable)]].concat();
        let (pipes, writers) = Pipes::new().map_err(platform)?;
        self.pipes.get_or_init(|| pipes);
        let null = || File::open("/dev/null").map(OwnedFd::from).map_err(platform);
        let (stdin, connection) = (null()?, null()?);
        let payload =
            |argv, env| Payload { argv, env, stdin, stdout: writers.stdout, stderr: writers.stderr, connection };
        match &self.root {
            Root::Host { host, .. } => {
                let mut plan = host.plan(launch, command, &self.code.lock().build, own, &sandbox.temp_dir())?;
                if command.is_none()
                    && let Some(script) = self.without_npm(&plan).await
                {
                    plan.options.direct = Some(script);
                }
                if let Some(direct) = &mut plan.options.direct {
                    HOST_CAS.defer_loading(direct, &plan.env);
                }
                sandbox.spawn_with(payload(plan.argv, plan.env), plan.options).await.map_err(platform)?;
            }
            Root::Image(image) => {
                let config = image.config();
                let argv = match command.or(launch.app.command.as_deref()) {
                    None => {
                        self.stop_signal.get_or_init(|| config.stop_signal.unwrap_or(libc::SIGTERM));
                        config.argv.clone()
                    }
                    Some(command) if image.has_shell() => command::in_shell(command),
                    Some(command) => without_shell::arguments(command)?,
                };
                let process = ImageProcess { user: config.user.clone(), work_dir: config.work_dir.clone() };
                sandbox.spawn_in_image(payload(argv, config.environment(&own)), process).await.map_err(|error| {
                    match error {
                        ImageStartError::Invalid(cause) => {
                            CreateError::Developer(format!("The app's image cannot be started: {cause:.500}."))
                        }
                        error => platform(error),
                    }
                })?;
            }
        }
        Ok(port.number)
    }

    fn emulates_users(&self) -> bool {
        matches!(self.root, Root::Image(_))
    }

    async fn run(&self, output: &mut OutputSink) -> ProcessExit {
        let sandbox = self.sandbox.read().await;
        let (Some(sandbox), Some(pipes)) = (sandbox.as_ref(), self.pipes.get()) else {
            return ProcessExit::REMOVED;
        };
        let note = self.code.lock().note.take();
        if let Some(note) = note {
            output(Stream::Stderr, format!("whisp: {note}\n").as_bytes());
        }
        let read = async {
            while pipes.readable().await.is_ok() {
                pipes.read_available(&mut *output);
                // The reader can be paused only while it is pending, and a flood keeps the pipes readable.
                tokio::task::yield_now().await;
            }
        };
        let exited = async {
            sandbox.exited().await;
            drop(self.terminating.lock().await);
        };
        tokio::select! {
            () = exited => {}
            // The app would block once its pipes are full.
            () = read => return ProcessExit::Lost("was stopped because its output could not be read"),
        }
        pipes.read_available(output);
        if killed_for_memory(sandbox).await {
            return ProcessExit::OutOfMemory;
        }
        ProcessExit::Code(sandbox.exit_code().unwrap_or(KILLED))
    }

    async fn root_pid(&self) -> Option<i32> {
        self.sandbox.read().await.as_ref()?.root_pid()
    }

    async fn gauges(&self) -> Option<ResourceGauges> {
        Some(self.sandbox.read().await.as_ref()?.gauges())
    }

    fn addresses(&self) -> &'static [IpAddr] {
        &[IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)]
    }

    async fn listeners(&self) -> Vec<SocketAddr> {
        match self.sandbox.read().await.as_ref() {
            Some(sandbox) => sandbox.listeners().await,
            None => Vec::new(),
        }
    }

    async fn loopback_socket(&self, address: SocketAddr) -> Option<OwnedFd> {
        let sandbox = self.sandbox.read().await;
        let sandbox = sandbox.as_ref().filter(|sandbox| sandbox.has_own_network())?;
        socket_in(sandbox, address).await.ok()
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        // A frozen init would not answer.
        if self.is_paused.load(Ordering::SeqCst) {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "the container is paused"));
        }
        let socket = match self.sandbox.read().await.as_ref().ok_or_else(removed)? {
            sandbox if sandbox.has_own_network() => {
                TcpSocket::from_std_stream(socket_in(sandbox, address).await?.into())
            }
            // Another process may have taken the port since.
            sandbox if !sandbox.is_alive() => return Err(removed()),
            _ if address.is_ipv6() => TcpSocket::new_v6()?,
            _ => TcpSocket::new_v4()?,
        };
        socket.connect(address).await
    }

    async fn set_paused(&self, is_paused: bool) -> io::Result<()> {
        let sandbox = self.sandbox.read().await;
        let sandbox = sandbox.as_ref().ok_or_else(removed)?;
        // Set first: a call that fails may have frozen some processes.
        self.is_paused.store(true, Ordering::SeqCst);
        if is_paused { sandbox.freeze().await } else { sandbox.thaw().await }?;
        self.is_paused.store(is_paused, Ordering::SeqCst);
        Ok(())
    }

    async fn resume_to_stop(&self) -> io::Result<()> {
        let sandbox = self.sandbox.read().await;
        sandbox.as_ref().ok_or_else(removed)?.thaw_to_stop().await
    }

    async fn footprint(&self) -> io::Result<Footprint> {
        let sandbox = self.sandbox.read().await;
        footprint(sandbox.as_ref().ok_or_else(removed)?).await
    }

    async fn set_memory_limit(&self, bytes: u64) -> io::Result<()> {
        let sandbox = self.sandbox.read().await;
        sandbox.as_ref().ok_or_else(removed)?.set_memory_limit(bytes)
    }

    async fn terminate(&self) {
        let _terminating = self.terminating.lock().await;
        if let Some(sandbox) = self.sandbox.read().await.as_ref() {
            sandbox.terminate(self.stop_signal.get().copied().unwrap_or(libc::SIGTERM)).await;
        }
    }

    async fn kill(&self) {
        if let Some(sandbox) = self.sandbox.read().await.as_ref() {
            sandbox.kill();
        }
    }

    async fn remove(&self) {
        let sandbox = self.sandbox.write().await.take();
        if let Some(sandbox) = sandbox {
            sandbox.destroy().await;
        }
        *self.code.lock() = Code::default();
    }
}
