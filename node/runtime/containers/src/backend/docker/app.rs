//! An app in a Docker container. The container is created only with its command and environment, which Docker cannot
//! change later.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, OnceLock},
};

use bollard::query_parameters::KillContainerOptionsBuilder;
use protocol::app::{DEFAULT_PORT, NATIVE_IMAGE};
use tokio::{net::TcpStream, sync::Mutex};
use whisp_base::task::{self, boxed};
use whisp_images::ExposedPort;
use whisp_sandbox::ResourceGauges;

use super::{
    Shared,
    attach::AttachedOutput,
    container::DockerContainer,
    create_failure::CreateFailure,
    engine::{Call, EngineError},
    images::Image,
    logs,
};
use crate::{
    app::{AppProcess, Launch, OutputSink, ProcessExit, distinct, without_shell},
    backend::{
        BinaryCode, Connection, Container, ContainerRequest, ContainerSpec, CreateError, Footprint, Loss, PreparedCode,
        app_container::AppContainer,
    },
    runtime::Endpoint,
};

/// The engine's DNS server listens here in each container.
const EMBEDDED_DNS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

const PORT: &str = "PORT";

pub(super) fn create(shared: Arc<Shared>, request: ContainerRequest) -> Result<Box<dyn Container>, CreateError> {
    if request.spec.image.as_deref().is_none_or(|image| image == NATIVE_IMAGE) {
        return Err(CreateError::Developer(
            "This node's Docker backend runs only apps that are images, because OpenWhisk's runtime images cannot \
             start a server. Deploy the app with --image, or use the process backend."
                .to_owned(),
        ));
    }
    let name = request.spec.name.clone();
    let app = DockerApp {
        shared,
        request,
        container: Mutex::default(),
        name: OnceLock::new(),
        stop_signal: OnceLock::new(),
        attached: Arc::default(),
    };
    Ok(AppContainer::boxed(name, app))
}

impl Shared {
    /// If the `spec` of an app has no port, takes the port from `image` and sets `$PORT`.
    pub(super) async fn choose_port(
        &self,
        spec: &mut ContainerSpec,
        image: &Image,
    ) -> Result<Option<u16>, CreateError> {
        if spec.env.iter().any(|(name, _)| name == PORT) {
            return Ok(None);
        }
        let failed = |error: EngineError| CreateError::Platform(error.to_string());
        let exposed = match self.exposed_port(image).await {
            Err(error) if error.is_not_found() && !image.always_pulled => {
                self.pulls.pull(&image.name).await.map_err(failed)?;
                self.exposed_port(image).await.map_err(failed)?
            }
            inspected => inspected.map_err(failed)?,
        };
        let port = exposed.unwrap_or_else(|| DEFAULT_PORT.into());
        spec.env.push((PORT.to_owned(), port.variable));
        Ok(Some(port.number))
    }

    async fn exposed_port(&self, image: &Image) -> Result<Option<ExposedPort>, EngineError> {
        let name = image.name.clone();
        let inspected = self.engine.call(Call::Inspect, |docker| async move { docker.inspect_image(&name).await });
        let config = inspected.await?.config.unwrap_or_default();
        Ok(ExposedPort::only(&config.exposed_ports.unwrap_or_default(), &config.env.unwrap_or_default()))
    }
}

/// The entry point of a container that runs the shell `command`.
fn entrypoint(command: &str) -> Vec<String> {
    ["/bin/sh", "-c", include_str!("init.sh"), "init", command].map(str::to_owned).into()
}

struct DockerApp {
    shared: Arc<Shared>,
    request: ContainerRequest,
    container: Mutex<Option<DockerContainer>>,
    /// The container's name in the engine.
    name: OnceLock<String>,
    /// An image's signal is meant for its own command. Any other gets SIGTERM.
    stop_signal: OnceLock<String>,
    /// Unused for a server.
    attached: Arc<AttachedOutput>,
}

fn absent() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the container does not exist")
}

impl DockerApp {
    async fn signal(&self, signal: &str) {
        let name = self.name.get().cloned().unwrap_or_default();
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        let kill = |docker: bollard::Docker| async move { docker.kill_container(&name, Some(options)).await };
        if let Err(error) = self.shared.engine.call(Call::Remove, kill).await {
            tracing::debug!(container = self.name.get(), signal, %error, "failed to send signal");
        }
    }
}

#[boxed]
impl AppProcess for DockerApp {
    async fn prepare_code(&self, _: BinaryCode<'_>) -> Result<PreparedCode, CreateError> {
        Ok(PreparedCode::Inline)
    }

    async fn spawn(&self, launch: &Launch, command: Option<&str>) -> Result<u16, CreateError> {
        let mut env = distinct([&self.request.spec.env[..], &launch.env].concat());
        env.retain(|(name, _)| name != PORT);
        // Otherwise `Shared::choose_port` sets it, once the engine has the image.
        env.extend(launch.app.port.map(|port| (PORT.to_owned(), port.to_string())));
        let mut request = self.request.clone();
        request.spec.env = env;
        let output = command.map(|_| Arc::clone(&self.attached));
        let command = command.or(launch.app.command.as_deref());
        let create = |entrypoint| Arc::clone(&self.shared).create_detached(request.clone(), entrypoint, output.clone());
        let container = match (create(command.map(entrypoint)).await, command) {
            // The missing program is the shell.
            (Err(CreateFailure::ProgramNotFound), Some(command)) => {
                create(Some(without_shell::arguments(command)?)).await?
            }
            (created, _) => created?,
        };
        let port = launch.app.port.unwrap_or(container.port);
        if command.is_none() {
            self.stop_signal.get_or_init(|| container.stop_signal.clone());
        }
        self.name.get_or_init(|| container.name().to_owned());
        *self.container.lock().await = Some(container);
        Ok(port)
    }

    fn emulates_users(&self) -> bool {
        self.request.spec.uploaded_image().is_some()
    }

    async fn run(&self, output: &mut OutputSink) -> ProcessExit {
        if !self.attached.forward(output).await {
            let mut entries = logs::follow(&self.shared.engine, self.name.get().cloned().unwrap_or_default());
            while let Some(Ok(entry)) = entries.recv().await {
                output(entry.stream, &entry.message);
            }
        }
        let mut container = self.container.lock().await;
        let Some(container) = container.as_mut() else { return ProcessExit::REMOVED };
        match (container.why_lost(Endpoint::Run).await, container.exit_code().await) {
            (Loss::OutOfMemory, _) => ProcessExit::OutOfMemory,
            (_, Some(code)) => ProcessExit::Code(code as i32),
            (_, None) => ProcessExit::Lost("was stopped because the Docker engine no longer sent its output"),
        }
    }

    async fn root_pid(&self) -> Option<i32> {
        self.container.lock().await.as_ref()?.root_pid
    }

    async fn gauges(&self) -> Option<ResourceGauges> {
        self.container.lock().await.as_ref()?.gauges()
    }

    async fn listeners(&self) -> Vec<SocketAddr> {
        let Some(pid) = self.root_pid().await else {
            // The node cannot list the sockets. It can still name the port of a server whose image exposes the wrong one.
            let usual = SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT));
            return if self.connect(usual).await.is_ok() { vec![usual] } else { Vec::new() };
        };
        let mut listeners = task::blocking(move || whisp_sandbox::listeners_of(pid)).await.unwrap_or_default();
        listeners.retain(|listener| listener.ip() != EMBEDDED_DNS);
        listeners
    }

    /// Takes only the port of `address`, because the container is reached through its network.
    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let mut container = self.container.lock().await;
        let container = container.as_mut().ok_or_else(absent)?;
        container.port = address.port();
        match container.connect().await? {
            Connection::Tcp(stream) => TcpStream::from_std(stream),
            Connection::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    async fn set_paused(&self, is_paused: bool) -> io::Result<()> {
        let mut container = self.container.lock().await;
        let container = container.as_mut().ok_or_else(absent)?;
        if is_paused { container.pause().await } else { container.resume().await }
    }

    async fn footprint(&self) -> io::Result<Footprint> {
        let mut container = self.container.lock().await;
        container.as_mut().ok_or_else(absent)?.footprint().await
    }

    async fn set_memory_limit(&self, bytes: u64) -> io::Result<()> {
        let mut container = self.container.lock().await;
        container.as_mut().ok_or_else(absent)?.set_memory_limit(bytes).await
    }

    async fn terminate(&self) {
        self.signal(self.stop_signal.get().map_or("SIGTERM", String::as_str)).await;
    }

    async fn kill(&self) {
        self.signal("SIGKILL").await;
    }

    async fn remove(&self) {
        let container = self.container.lock().await.take();
        if let Some(container) = container {
            Box::new(container).destroy().await;
        }
    }
}
