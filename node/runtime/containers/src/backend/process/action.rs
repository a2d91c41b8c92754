//! Creates the container of an action that runs on one of the launchers.

use std::{fs::File, io, os::fd::OwnedFd};

use protocol::toolchain::Tool;
use whisp_sandbox::{Payload, Sandbox};

use super::{
    ProcessBackend, SKELETON_IMAGE, compiled_kinds,
    container::ProcessContainer,
    is_skeleton,
    kind_runtime::KindRuntime,
    launch,
    launcher_command::LauncherCommand,
    launcher_socket::LauncherSocket,
    output::Output,
    platform, sandbox_spec,
    zygotes::{self, Fork},
};
use crate::{
    backend::{ALLOW_CONCURRENT, Backend, Container, ContainerRequest, CreateError, interpreters::Language},
    built::interpreter_of,
};

/// Why an attempt to make a container failed.
pub(super) enum Failure {
    Final(CreateError),
    /// The zygote failed and was discarded before any action code ran.
    ZygoteBroke(io::Error),
}

impl From<CreateError> for Failure {
    fn from(error: CreateError) -> Self {
        Self::Final(error)
    }
}

pub(super) fn is_nodejs(kind: &str) -> bool {
    interpreter_of(kind) == Some(Tool::NodeJs)
}

impl ProcessBackend {
    pub(super) async fn create_action(&self, request: &ContainerRequest) -> Result<Box<dyn Container>, CreateError> {
        let runtime = KindRuntime::of(self, request)?;
        Self::check_runnable(request, &runtime)?;
        let created = match self.try_create(request, &runtime).await {
            // The broken zygote is gone; the next attempt starts another or does without.
            Err(Failure::ZygoteBroke(_)) => self.try_create(request, &runtime).await,
            other => other,
        };
        created.map_err(|failure| match failure {
            Failure::Final(error) => error,
            Failure::ZygoteBroke(error) => platform(error),
        })
    }

    fn check_runnable(request: &ContainerRequest, runtime: &KindRuntime) -> Result<(), CreateError> {
        let image = request.spec.image.as_deref().unwrap_or_default();
        match request.spec.kind.as_str() {
            _ if request.has_own_runtime => Ok(()),
            "blackbox" if is_skeleton(image) => Ok(()),
            "blackbox" => Err(CreateError::Developer(format!(
                "The image '{image}' needs Docker or the [images] setting, and this node uses neither. Without \
                 them, only '{SKELETON_IMAGE}' can run."
            ))),
            _ if runtime.interpreter.is_some() => Ok(()),
            kind if compiled_kinds().any(|compiled| compiled == kind) => Ok(()),
            kind => Err(CreateError::Developer(format!("The kind '{kind}' cannot run on this node."))),
        }
    }

    /// Whether the containers of `kind` that have no runtime of their own run the launcher for Node.js.
    pub(super) fn runs_on_node(&self, kind: &str) -> bool {
        let has_launcher =
            self.runtimes.interpreters().contains_key(kind) || self.toolchains.replacements.interpreter(kind).is_some();
        has_launcher && is_nodejs(kind)
    }

    /// Whether the container gets a listening socket and tags its output. Others keep the faster socket pair.
    fn is_concurrent(&self, request: &ContainerRequest) -> bool {
        let spec = &request.spec;
        if !spec.env.iter().any(|(name, value)| name == ALLOW_CONCURRENT && value == "true") {
            return false;
        }
        if request.has_own_runtime { self.overlaps_with_own_runtime(&spec.kind) } else { self.overlaps(&spec.kind) }
    }

    async fn try_create(
        &self,
        request: &ContainerRequest,
        runtime: &KindRuntime,
    ) -> Result<Box<dyn Container>, Failure> {
        let (spec, has_own_runtime) = (&request.spec, request.has_own_runtime);
        let is_concurrent = self.is_concurrent(request);
        let mut sandbox = self.host.create(sandbox_spec(spec)).await.map_err(platform)?;
        let (socket, connection) = match &self.socket_dir {
            Some(socket_dir) if is_concurrent => socket_dir.listener(),
            _ => LauncherSocket::pair(),
        }
        .map_err(platform)?;
        let new_output = if is_concurrent { Output::tagged } else { Output::new };
        let (output, writers) = new_output(self.log_capacity).map_err(platform)?;
        let stdin: OwnedFd = File::open("/dev/null").map_err(platform)?.into();

        let runs_on_node = if has_own_runtime { is_nodejs(&spec.kind) } else { self.runs_on_node(&spec.kind) };
        let may_inspect = self.inspect && runs_on_node;
        let mut env = [&runtime.env[..], &spec.env].concat();
        env.extend(may_inspect.then(|| (launch::MAY_INSPECT.to_owned(), "true".to_owned())));
        let is_executable = interpreter_of(&spec.kind).is_none();
        env.extend(is_executable.then(|| ("GOMEMLIMIT".to_owned(), launch::go_memory_limit(spec.memory))));
        // A JVM cannot see the sandbox's limit.
        env.extend(has_own_runtime.then(|| ("__WHISP_MEMORY_MB".to_owned(), spec.memory.as_mib().to_string())));
        let (stdout, stderr) = (writers.stdout, writers.stderr);
        let payload = Payload { argv: Vec::new(), env: env.clone(), stdin, stdout, stderr, connection };
        let command = LauncherCommand {
            launchers: self.launchers.clone(),
            memory: spec.memory,
            is_concurrent,
            is_skeleton: spec.image.is_some(),
        };

        let (mut deferred, mut fork) = (None, None);
        if has_own_runtime {
            deferred = Some((command, payload));
        } else {
            match self.start_launcher(&mut sandbox, runtime, &command, payload).await {
                Ok(started) => fork = started,
                Err(failure) => {
                    sandbox.destroy().await;
                    return Err(failure);
                }
            }
        }
        let launcher = runtime.launcher();
        let mut container =
            ProcessContainer::new(spec.name.clone(), sandbox, socket, output, launcher, self.stores(), env);
        container.deferred = deferred;
        container.fork = fork;
        container.may_inspect = may_inspect;
        container.is_python = interpreter_of(&spec.kind) == Some(Tool::Python);
        Ok(Box::new(container))
    }

    async fn start_launcher(
        &self,
        sandbox: &mut Sandbox,
        runtime: &KindRuntime,
        command: &LauncherCommand,
        payload: Payload,
    ) -> Result<Option<Fork>, Failure> {
        let interpreter = runtime.interpreter.as_ref();
        if let Some(python) = interpreter.filter(|found| runtime.is_on_host && found.language == Language::Python) {
            match self.zygotes.get(python).await {
                Ok(zygote) => return zygotes::fork(zygote, sandbox, payload).await.map(Some),
                // The zygote is only an optimization, so fall back to spawning.
                Err(error) => tracing::warn!(
                    kind = python.kind,
                    %error,
                    "failed to start Python zygote; spawning a new interpreter instead"
                ),
            }
        }
        let argv = command.argv(interpreter)?;
        sandbox.spawn(Payload { argv, ..payload }).await.map_err(platform)?;
        Ok(None)
    }
}
