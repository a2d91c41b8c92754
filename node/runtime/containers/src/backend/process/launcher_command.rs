//! The command line that starts an action's launcher. No I/O.

use protocol::ByteSize;

use super::{Launchers, launch::node_options, text};
use crate::{
    backend::{
        CreateError,
        host_cas::HOST_CAS,
        interpreters::{Interpreter, Language},
    },
    runtime::zygote::PYTHON_OPTIONS,
};

/// What the command line depends on, apart from the interpreter.
pub(super) struct LauncherCommand {
    pub launchers: Launchers,
    pub memory: ByteSize,
    pub is_concurrent: bool,
    /// Whether an executable is started for each activation.
    pub is_skeleton: bool,
}

impl LauncherCommand {
    /// Without an `interpreter`, the action is an executable.
    pub fn argv(&self, interpreter: Option<&Interpreter>) -> Result<Vec<String>, CreateError> {
        let whisp = text(&self.launchers.program)?;
        let Some(interpreter) = interpreter else {
            let mode = if self.is_skeleton { "skeleton" } else { "loop" };
            return Ok(vec![whisp, "launch-exec".to_owned(), mode.to_owned()]);
        };
        let mut argv = vec![text(&interpreter.program)?];
        match interpreter.language {
            Language::Node => {
                argv.extend(HOST_CAS.node_flag());
                argv.extend(node_options(self.memory));
                argv.extend([text(&self.launchers.node)?, whisp]);
                argv.extend(self.is_concurrent.then(|| "listen".to_owned()));
            }
            Language::Python => {
                argv.extend(PYTHON_OPTIONS.map(str::to_owned));
                argv.extend([text(&self.launchers.python)?, whisp]);
            }
        }
        Ok(argv)
    }
}
