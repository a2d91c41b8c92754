//! What planning produces. Paths are relative to the top of the file tree.

use std::collections::BTreeMap;

use protocol::{
    app::{App, Form, StaticFiles},
    toolchain::Tool,
};
use serde::{Deserialize, Serialize};

use crate::{PlanSettings, paths::normalized, programs::Programs, version::VersionRange};

/// How a project is installed, built and started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BuildPlan {
    /// The name of the provider, which is also a value of `--kind`.
    pub language: String,
    /// The web process. An action has none.
    pub app: Option<App>,
    /// Why the app has this form. Each continues "because ...".
    pub reasons: Vec<String>,
    pub toolchains: Vec<ToolchainNeed>,
    #[serde(skip_serializing_if = "Programs::is_empty")]
    pub programs: Programs,
    /// The files and directories without which the project cannot run.
    pub needed: Vec<String>,
    pub install: InstallPhase,
    /// These steps see the whole project above the installed dependencies, and run in every build.
    pub build: Vec<BuildStep>,
    /// The project's main build command, for summaries. It is also one of the steps.
    pub build_command: Option<String>,
    /// Variables of all steps, which the user's own replace.
    pub build_env: BTreeMap<String, String>,
    /// Variables of the containers, which the user's own replace.
    pub run_env: BTreeMap<String, String>,
    /// Directories that begin `PATH`, in steps and in containers.
    pub path: Vec<String>,
    /// The release command and the workers.
    pub processes: Vec<DeclaredProcess>,
    pub warnings: Vec<String>,
    /// Where the plan departs from what the project asks for, each with the next step. A client refuses such an app.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deviations: Vec<String>,
    /// Directories with the output of builds on the user's machine, which are not uploaded.
    pub excluded: Vec<String>,
    pub local_build: Option<LocalBuild>,
    /// The requirements.txt that a host without builds needs in the archive, if the project has none.
    #[serde(rename = "oldNodeRequirements", skip_serializing_if = "Option::is_none")]
    pub generated_requirements: Option<String>,
}

/// How the client compiles a Go program itself where a node cannot. It then uploads the executable, and asks for no build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalBuild {
    /// The package of each executable, by its path in the archive. A package is written as `go build` takes it.
    pub packages: BTreeMap<String, String>,
    /// The modules that a build downloads. A node cannot get private ones.
    pub modules: Vec<String>,
    /// Set if the files alone show that no node can compile the program. Continues "because ...".
    pub required_because: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ToolchainNeed {
    pub tool: Tool,
    pub range: VersionRange,
    /// Whether containers need it too.
    pub at_runtime: bool,
    pub if_unmet: IfUnmet,
    /// Continues "because ...".
    pub reason: String,
}

/// What a node does if neither the host nor the channel has a version in the range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IfUnmet {
    Refuse,
    /// It takes another version of the same series, such as Node.js 22 or Python 3.13, and warns.
    SameSeries,
    /// It takes the closest version, and warns.
    Warn,
    /// It builds without the tool.
    Skip,
}

impl IfUnmet {
    /// For a compiler. A minimum needs no refusal, because the compiler checks it.
    pub(crate) fn of_compiler(pinned: Option<&(VersionRange, String)>) -> Self {
        if pinned.is_some() { Self::SameSeries } else { Self::Warn }
    }
}

/// The versions of Node.js or Python that a function's project asks for.
pub struct DeclaredRuntime {
    pub range: VersionRange,
    /// Such as ".nvmrc asks for 22".
    pub reason: String,
}

/// The installation of third-party packages. A later build with equal inputs reuses its result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstallPhase {
    /// The only files and directories of the project that the steps see.
    pub inputs: Vec<String>,
    pub steps: Vec<BuildStep>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildStep {
    #[serde(flatten)]
    pub operation: StepOperation,
    /// Continues "because ...".
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StepOperation {
    /// Runs `command` with `/bin/sh` in `dir`.
    Run { command: String, dir: String, env: BTreeMap<String, String> },
    /// Creates or replaces a file.
    Write { path: String, text: String, executable: bool },
    /// Removes those of the files and directories that exist.
    Remove { paths: Vec<String> },
    /// Removes everything else.
    KeepOnly { paths: Vec<String> },
    /// Fails with `message` unless `path` exists.
    Expect { path: String, message: String },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredProcess {
    pub name: String,
    pub command: String,
}

/// Why a project has no plan. Only the message is serialized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(from = "String", into = "String")]
#[error("{message}")]
pub struct PlanRefusal {
    pub kind: RefusalKind,
    /// The cause, and what works instead.
    pub message: String,
}

/// The refusals that callers tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// The project has no sign of an app. The message offers its Dockerfile, if it has one.
    NoApp,
    /// No provider builds the project's language. The message offers `--dockerfile`.
    NeedsDockerfile,
    Other,
}

impl From<String> for PlanRefusal {
    fn from(message: String) -> Self {
        Self { kind: RefusalKind::Other, message }
    }
}

impl From<PlanRefusal> for String {
    fn from(refusal: PlanRefusal) -> Self {
        refusal.message
    }
}

impl BuildPlan {
    /// An action's plan without steps.
    pub fn action(language: &str) -> Self {
        Self { language: language.to_owned(), ..Self::default() }
    }

    /// An app's plan without steps.
    pub fn new(app: App, language: &str, reason: impl Into<String>) -> Self {
        Self { app: Some(app), reasons: vec![reason.into()], ..Self::action(language) }
    }

    pub fn server(language: &str, command: &str, reason: impl Into<String>) -> Self {
        Self::new(App { command: Some(command.to_owned()), ..App::new(Form::Server) }, language, reason)
    }

    pub fn loading(form: Form, language: &str, entry: &str, reason: impl Into<String>) -> Self {
        Self::new(App { entry: Some(entry.to_owned()), ..App::new(form) }, language, reason)
    }

    pub fn site(language: &str, dir: &str, reason: impl Into<String>) -> Self {
        let files = Some(StaticFiles { dir: normalized(dir), fallback: None });
        Self::new(App { files, ..App::new(Form::Static) }, language, reason)
    }

    pub fn form(&self) -> Option<Form> {
        self.app.as_ref().map(|app| app.form)
    }

    /// The command that starts the server.
    pub fn command(&self) -> Option<&str> {
        self.app.as_ref()?.command.as_deref()
    }

    /// Whether the app has only workers and tasks.
    pub fn is_without_web(&self) -> bool {
        self.app.as_ref().is_some_and(|app| app.no_web)
    }

    /// The commands of the server and of the other processes.
    pub fn commands(&self) -> impl Iterator<Item = &str> {
        self.command().into_iter().chain(self.processes.iter().map(|process| process.command.as_str()))
    }

    pub fn static_files(&self) -> Option<&StaticFiles> {
        self.app.as_ref()?.files.as_ref()
    }

    /// Whether it is a static site although the user has not said so. It must then pass [`crate::check_detected_site`].
    pub fn is_detected_site(&self, settings: &PlanSettings) -> bool {
        self.form() == Some(Form::Static) && settings.form.is_none() && settings.files.is_none()
    }

    /// A plan without an app gets a server.
    pub fn app_mut(&mut self) -> &mut App {
        self.app.get_or_insert(App::new(Form::Server))
    }

    /// Takes the port that the server's code has as a constant, unless the user has given one.
    pub fn listen_on(&mut self, (port, file): (u16, String)) {
        if self.app_mut().port.is_none() {
            self.app_mut().port = Some(port);
            self.reasons.push(format!("{file} listens on port {port} instead of $PORT"));
        }
    }

    /// Appends the project's main build command to the steps.
    pub fn add_build_command(&mut self, command: &str, reason: impl Into<String>) {
        self.build_command = Some(command.to_owned());
        self.build.push(BuildStep::run(command, reason));
    }

    /// Whether a node has anything to do or record. Without a build, a container has the runtime of its kind.
    pub fn needs_build(&self) -> bool {
        let comes_with_kind =
            |need: &ToolchainNeed| matches!(need.tool, Tool::NodeJs | Tool::Python) && need.range == VersionRange::Any;
        let has_steps = !self.install.steps.is_empty() || !self.build.is_empty();
        let has_tools = !self.toolchains.iter().all(comes_with_kind) || !self.programs.is_empty();
        has_steps || has_tools || !self.run_env.is_empty() || !self.path.is_empty()
    }
}

impl BuildStep {
    pub fn new(operation: StepOperation, reason: impl Into<String>) -> Self {
        Self { operation, reason: reason.into() }
    }

    /// Runs `command` at the top of the project.
    pub fn run(command: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::run_in(".", command, reason)
    }

    pub fn run_in(dir: &str, command: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::new(StepOperation::Run { command: command.into(), dir: dir.to_owned(), env: BTreeMap::new() }, reason)
    }
}
