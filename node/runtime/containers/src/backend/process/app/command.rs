//! The command line and environment of an app that is not an image. No I/O.

use std::path::{Path, PathBuf};

use protocol::{ByteSize, app::Form, toolchain::Tool};
use whisp_sandbox::{DirectCommand, SpawnOptions};

use super::simple_command::{self, value_of};
use crate::{
    app::{Launch, distinct},
    backend::{
        CreateError,
        host_cas::HOST_CAS,
        interpreters::{Interpreter, Language},
        process::{
            built::LoadedBuild,
            launch::{go_memory_limit, node_options},
            modules, text,
        },
    },
};

/// How to start a process of the app.
pub(super) struct SpawnPlan {
    pub argv: Vec<String>,
    pub env: Vec<(String, String)>,
    pub options: SpawnOptions,
}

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

    /// Plans the shell `command`, or else the app's server. `own` are the app's variables.
    pub fn plan(
        &self,
        launch: &Launch,
        command: Option<&str>,
        build: &LoadedBuild,
        own: Vec<(String, String)>,
        temp_dir: &Path,
    ) -> Result<SpawnPlan, CreateError> {
        let mut env = [self.environment(launch, build), own].concat();
        if command.is_none() && value_of("WHISP_COMPILE_CACHE", &env) == Some("1") {
            let (others, script) =
                (value_of("NODE_OPTIONS", &env).unwrap_or_default(), self.launchers.join("compile-cache.js"));
            let options = format!("{others} --require={script:?}");
            env.push(("NODE_OPTIONS".to_owned(), options));
        }
        env.push(("PWD".to_owned(), self.code.clone()));
        let mut options = SpawnOptions { work_dir: Some(self.code.clone()), ..SpawnOptions::default() };
        let python = self.interpreter(build).filter(|found| found.language == Language::Python);
        if let Some(python) = python.filter(|_| build.virtual_env().is_none()) {
            // Both names must mean the kind's interpreter. A host may have only `python3.11`.
            let directory = temp_dir.join(".bin");
            options.links = ["python", "python3"].map(|name| (directory.join(name), python.program.clone())).into();
            let path = format!("{}:{}", text(&directory)?, value_of("PATH", &env).unwrap_or_default());
            env.push(("PATH".to_owned(), path));
        }
        let argv = match (command, launch.app.form, launch.app.command.as_deref()) {
            (Some(command), ..) | (None, Form::Server, Some(command)) => {
                options.direct = simple_command::parse(command, &env);
                in_shell(command)
            }
            _ => {
                let argv = self.launcher(launch, build)?;
                options.direct = Some(DirectCommand { argv: argv.clone(), env: Vec::new() });
                // If the build has broken its interpreter, the shell says so in the app's log.
                [in_shell(r#"exec "$0" "$@""#), argv].concat()
            }
        };
        Ok(SpawnPlan { argv, env: distinct(env), options })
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
    fn environment(&self, launch: &Launch, build: &LoadedBuild) -> Vec<(String, String)> {
        let (code, mut env) = (&self.code, self.env.clone());
        env.extend(HOST_CAS.node_variable());
        let inherited = |name: &str| self.env.iter().find(|(other, _)| other == name).map(|(_, value)| value.clone());
        let mut set = |name: &str, value: String| env.push((name.to_owned(), value));
        let joined =
            |own: String, name: &str| [Some(own), inherited(name)].into_iter().flatten().collect::<Vec<_>>().join(":");
        match self.interpreter(build) {
            None => set("GOMEMLIMIT", go_memory_limit(self.memory)),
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
