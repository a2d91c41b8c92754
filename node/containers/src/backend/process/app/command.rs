//! The command line and environment of an app that is not an image. No I/O.

use std::path::PathBuf;

use protocol::{ByteSize, app::Form, toolchain::Tool};

use crate::{
    app::Launch,
    backend::{
        CreateError,
        interpreters::{Interpreter, Language},
        process::{built::LoadedBuild, launch::node_options, modules, text},
    },
};

/// Runs its arguments in the directory `$0`.
const ENTER: &str = r#"cd "$0" && exec "$@""#;
/// Makes `python` and `python3` name the kind's interpreter, which is `$1`. A host may have only `python3.11`.
const LINK_PYTHON: &str = r#"mkdir "$TMPDIR/.bin" && ln -s "$1" "$TMPDIR/.bin/python" &&
    ln -s "$1" "$TMPDIR/.bin/python3" && PATH="$TMPDIR/.bin:$PATH" && shift"#;

/// What the host provides. Paths are as the container sees them.
pub(super) struct Host {
    /// The kind's. `None` for an executable, and if a build has pinned another.
    pub interpreter: Option<Interpreter>,
    /// The directory of the unpacked archive.
    pub code: String,
    /// The directory of the launchers.
    pub launchers: PathBuf,
    pub memory: ByteSize,
    /// The environment of actions of the same kind.
    pub env: Vec<(String, String)>,
}

pub(super) fn in_shell(command: &str) -> Vec<String> {
    ["/bin/sh", "-c", command].map(str::to_owned).into()
}

impl Host {
    fn interpreter<'a>(&'a self, build: &'a LoadedBuild) -> Option<&'a Interpreter> {
        build.interpreter.as_ref().or(self.interpreter.as_ref())
    }

    /// The command line of the shell `command`, or else of the app's server.
    pub fn command(
        &self,
        launch: &Launch,
        command: Option<&str>,
        build: &LoadedBuild,
    ) -> Result<Vec<String>, CreateError> {
        let command = match (command, launch.app.form, launch.app.command.as_deref()) {
            (Some(command), ..) | (None, Form::Server, Some(command)) => in_shell(command),
            _ => self.launcher(launch, build)?,
        };
        let python = self.interpreter(build).filter(|found| found.language == Language::Python);
        let enter = match python.filter(|_| build.virtual_env().is_none()) {
            Some(python) => {
                [in_shell(&format!("{LINK_PYTHON} && {ENTER}")), vec![self.code.clone(), text(&python.program)?]]
            }
            None => [in_shell(ENTER), vec![self.code.clone()]],
        };
        Ok([enter.concat(), command].concat())
    }

    /// The command line of a form whose server is one of the launchers.
    fn launcher(&self, launch: &Launch, build: &LoadedBuild) -> Result<Vec<String>, CreateError> {
        let Launch { app, concurrency, .. } = launch;
        let unsupported = || CreateError::Developer(format!("The form {} cannot run here.", app.form.as_str()));
        let (interpreter, entry) = self.interpreter(build).zip(app.entry.clone()).ok_or_else(unsupported)?;
        let (script, arguments) = match (app.form, interpreter.language) {
            (Form::Fetch, Language::Node) => ("fetch.js", vec![entry]),
            (Form::Lambda, Language::Node) => ("lambda.js", vec![entry]),
            (Form::Lambda, Language::Python) => ("whisp_lambda.py", vec![entry]),
            (Form::Asgi, Language::Python) => ("whisp_asgi.py", vec![entry]),
            (Form::Wsgi, Language::Python) => ("whisp_wsgi.py", vec![concurrency.to_string(), entry]),
            _ => return Err(unsupported()),
        };
        let mut command = match (interpreter.language, build.virtual_env()) {
            (Language::Python, Some(virtual_env)) => vec![format!("{virtual_env}/bin/python")],
            _ => vec![text(&interpreter.program)?],
        };
        if interpreter.language == Language::Python {
            // Bytecode files would count as the container's memory.
            command.push("-B".to_owned());
        }
        command.push(text(&self.launchers.join(script))?);
        Ok([command, arguments].concat())
    }

    /// The defaults, which the app's own variables replace. A later entry replaces an earlier one.
    pub fn environment(&self, launch: &Launch, build: &LoadedBuild) -> Vec<(String, String)> {
        let (code, mut env) = (&self.code, self.env.clone());
        let inherited = |name: &str| self.env.iter().find(|(other, _)| other == name).map(|(_, value)| value.clone());
        let mut set = |name: &str, value: String| env.push((name.to_owned(), value));
        let joined =
            |own: String, name: &str| [Some(own), inherited(name)].into_iter().flatten().collect::<Vec<_>>().join(":");
        match self.interpreter(build) {
            None => {}
            Some(node) if node.language == Language::Node => {
                let own = node.program.parent().unwrap_or(&node.program).display();
                set("PATH", joined(format!("{code}/node_modules/.bin:{own}"), "PATH"));
                set("NODE_ENV", "production".to_owned());
                let heap = node_options(self.memory).into_iter().filter(|option| option.starts_with("--max-"));
                let reset = format!("--require={:?}", self.launchers.join("v8-flags.js"));
                set("NODE_OPTIONS", heap.chain([reset]).collect::<Vec<_>>().join(" "));
            }
            Some(_) if build.virtual_env().is_some() => {
                set("PYTHONPATH", self.launchers.join(modules::PYTHON_PATH).display().to_string());
                set("PYTHONUNBUFFERED", "1".to_owned());
            }
            Some(_) => {
                set("PATH", joined(format!("{code}/.whisp-packages/bin"), "PATH"));
                let packages = joined(format!("{code}/.whisp-packages"), "__WHISP_LIBRARIES");
                set("PYTHONPATH", format!("{packages}:{}", self.launchers.join(modules::PYTHON_PATH).display()));
                set("PYTHONUNBUFFERED", "1".to_owned());
            }
        }
        if build.has_tool(Tool::Java) {
            // A JVM cannot see the sandbox's limit, and would size its heap for the host.
            set("JAVA_TOOL_OPTIONS", format!("-XX:MaxRAM={}m -XX:MaxRAMPercentage=50", self.memory.as_mib()));
        }
        if launch.app.form == Form::Lambda {
            set("AWS_LAMBDA_FUNCTION_NAME", launch.name.clone());
            set("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", self.memory.as_mib().to_string());
            set("AWS_LAMBDA_FUNCTION_VERSION", "$LATEST".to_owned());
            set("AWS_LAMBDA_LOG_GROUP_NAME", format!("/aws/lambda/{}", launch.name));
            set("AWS_LAMBDA_LOG_STREAM_NAME", "$LATEST".to_owned());
            set("LAMBDA_TASK_ROOT", code.clone());
        }
        let built = build.environment(code, &env);
        [env, built].concat()
    }
}
