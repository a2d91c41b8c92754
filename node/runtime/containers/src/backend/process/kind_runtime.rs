//! What the containers of a kind run on: the host's interpreter, or the download that replaces it.

use super::{ProcessBackend, code::Launcher};
use crate::backend::{ContainerRequest, CreateError, interpreters::Interpreter};

pub(super) struct KindRuntime {
    /// `None` for executables, and if a build pins the interpreter.
    pub interpreter: Option<Interpreter>,
    /// Whether the interpreter also runs outside a sandbox, as a zygote does.
    pub is_on_host: bool,
    pub env: Vec<(String, String)>,
}

impl KindRuntime {
    /// Fails if `request` needs the interpreter of its kind, which was removed and has no replacement.
    pub fn of(backend: &ProcessBackend, request: &ContainerRequest) -> Result<Self, CreateError> {
        let ProcessBackend { runtimes, toolchains, .. } = backend;
        if request.has_own_runtime {
            return Ok(Self { interpreter: None, is_on_host: true, env: runtimes.environment(None) });
        }
        let kind = request.spec.kind.as_str();
        let replacement = toolchains.replacements.interpreter(kind);
        let is_on_host = replacement.is_none();
        if is_on_host {
            runtimes.check(kind)?;
        }
        let found = replacement.or_else(|| runtimes.found().iter().find(|it| it.interpreter.kind == kind).cloned());
        let env = runtimes.environment(found.as_ref());
        Ok(Self { interpreter: found.map(|found| found.interpreter), is_on_host, env })
    }

    pub fn launcher(&self) -> Launcher {
        self.interpreter.as_ref().map_or(Launcher::Executable, Launcher::of)
    }
}
