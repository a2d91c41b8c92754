//! What a plan depends on besides the files.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    app::{
        App, Form,
        processes::{AppProcesses, RELEASE},
    },
    entity::{Action, Exec, Parameters},
};
use serde::{Deserialize, Serialize};

use crate::PlanRefusal;

/// The client's annotation with the user's [`PlanSettings`]. It describes only the code that it is sent with.
pub const ANNOTATION: &str = "whisp-plan";
/// The user's annotation that names a build command.
pub const BUILD_ANNOTATION: &str = "whisp-build";
/// The command in [`BUILD_ANNOTATION`] that turns the project's own build off.
pub const NO_BUILD: &str = ":";
/// The language of executables, static sites and images.
pub const NATIVE: &str = "native";

const MAX_COMMAND_BYTES: usize = 4096;
const MAX_BUILD_SECRETS: usize = 100;

/// The fields up to `build_secrets` are the user's flags. A node fills in the others itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct PlanSettings {
    /// A language such as `go`, or a kind such as `nodejs:20`.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub form: Option<Form>,
    #[serde(skip_serializing_if = "is_default")]
    pub command: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub no_web: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub entry: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub port: Option<u16>,
    #[serde(skip_serializing_if = "is_default")]
    pub probe: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub sticky: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub no_sticky: bool,
    #[serde(rename = "static", skip_serializing_if = "is_default")]
    pub files: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub spa: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub no_spa: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub build: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub no_build: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub release: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub no_release: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub workers: BTreeMap<String, String>,
    /// The Procfile's workers that are left out.
    #[serde(skip_serializing_if = "is_default")]
    pub no_workers: BTreeSet<String>,
    /// Packages of conda-forge.
    #[serde(skip_serializing_if = "is_default")]
    pub programs: Vec<String>,
    /// The names of the secrets that the build may read.
    #[serde(skip_serializing_if = "is_default")]
    pub build_secrets: Vec<String>,

    /// The app in the action's annotation. The plan must yield exactly this one.
    #[serde(skip_serializing_if = "is_default")]
    pub app: Option<App>,
    /// The family of the action's kind, or [`NATIVE`].
    #[serde(skip_serializing_if = "is_default")]
    pub stored_family: Option<String>,
    /// Whether the flags were derived from the action, because the request had no [`ANNOTATION`].
    #[serde(skip_serializing_if = "is_default")]
    pub is_derived: bool,
    /// An action's `exec.main`.
    #[serde(skip_serializing_if = "is_default")]
    pub main: Option<String>,
    /// Whether an action's code is text. The tree then has it as [`crate::source_file_name`].
    #[serde(skip_serializing_if = "is_default")]
    pub is_single_file: bool,
    /// The name that a single file has for its author.
    #[serde(skip_serializing_if = "is_default")]
    pub source_file: Option<String>,
    /// Whether the host stores the upload as it is, because it cannot build or the client compiles the program. Containers
    /// then have only the host's toolchains, and get neither `run_env` nor `path`. Only a client sets it.
    #[serde(rename = "forOldNodes", skip_serializing_if = "is_default")]
    pub host_skips_build: bool,
    /// Whether a Java action gets exactly the release of its kind, which is otherwise a minimum.
    #[serde(skip_serializing_if = "is_default")]
    pub is_kind_exact: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl PlanSettings {
    /// The settings of `action`, whose code is still its source.
    ///
    /// # Errors
    /// A sentence that names the annotation that is not valid.
    pub fn of(action: &Action) -> Result<Self, PlanRefusal> {
        let app = App::of(action)?;
        let kind = if matches!(action.exec, Exec::Blackbox { .. }) { NATIVE } else { action.exec.kind() };
        let sent = Self::sent(&action.annotations)?;
        let is_derived = sent.is_none();
        let mut settings = sent.unwrap_or_default();
        if is_derived || app.is_none() {
            let command = build_command(&action.annotations)?;
            settings.kind = Some(kind.to_owned());
            settings.no_build = command.as_deref() == Some(NO_BUILD);
            settings.build = command.filter(|command| command != NO_BUILD);
        } else if settings.kind_version().is_some() && kind != NATIVE {
            // The node has resolved aliases such as `python:3`.
            settings.kind = Some(kind.to_owned());
        }
        if let Some(app) = app.as_ref().filter(|_| is_derived) {
            let processes = AppProcesses::of(action, app)?;
            (settings.release, settings.workers) = (processes.release, processes.workers);
        }
        Ok(Self {
            app,
            stored_family: kind.split(':').next().map(str::to_owned),
            is_derived,
            main: action.exec.main().map(str::to_owned),
            is_single_file: action.exec.code().is_some_and(|code| !code.binary),
            source_file: protocol::annotations::source_file(&action.annotations),
            host_skips_build: false,
            is_kind_exact: false,
            ..settings
        })
    }

    /// The value of [`ANNOTATION`].
    ///
    /// # Errors
    /// A sentence that says what is not valid.
    pub fn sent(annotations: &Parameters) -> Result<Option<Self>, PlanRefusal> {
        let Some(value) = annotations.get(ANNOTATION) else { return Ok(None) };
        let invalid =
            |cause: String| PlanRefusal::from(format!("The annotation '{ANNOTATION}' is not valid: {cause}."));
        if !value.as_str().starts_with('{') {
            return Err(invalid("it must be an object".to_owned()));
        }
        let settings: Self = value.read().map_err(|error| invalid(error.to_string()))?;
        settings.check().map_err(|refusal| invalid(refusal.message))?;
        Ok(Some(settings))
    }

    pub(crate) fn check(&self) -> Result<(), PlanRefusal> {
        match self.build.as_deref() {
            Some(command) if command.trim().is_empty() => refuse!("--build is empty; to build nothing, use --no-build"),
            Some(command) if !is_command(command) => {
                refuse!("--build takes at most {MAX_COMMAND_BYTES} bytes, and no NUL")
            }
            _ if self.build_secrets.len() > MAX_BUILD_SECRETS => {
                refuse!("a build takes at most {MAX_BUILD_SECRETS} secrets")
            }
            _ => crate::programs::check(&self.programs),
        }
    }

    /// The `nodejs` of `nodejs:20`.
    pub fn family(&self) -> Option<&str> {
        self.kind.as_deref().map(family)
    }

    /// The `20` of `nodejs:20`. `nodejs:default` has none.
    pub fn kind_version(&self) -> Option<&str> {
        self.kind.as_deref()?.split_once(':').map(|(_, version)| version).filter(|version| *version != "default")
    }

    /// Whether a setting gives the server's command, or says that there is no server.
    pub(crate) fn decides_command(&self) -> bool {
        self.command.is_some() || self.no_web
    }

    /// The form that is given, or that a command or `no_web` implies.
    pub fn implied_form(&self) -> Option<Form> {
        self.form.or(self.decides_command().then_some(Form::Server))
    }

    /// Whether the app may have `form`.
    pub fn allows(&self, form: Form) -> bool {
        self.implied_form().is_none_or(|given| given == form)
    }

    /// Whether a setting gives or removes the process `name`.
    pub fn decides_process(&self, name: &str) -> bool {
        match name {
            RELEASE => self.release.is_some() || self.no_release,
            _ => self.workers.contains_key(name) || self.no_workers.contains(name),
        }
    }

    /// The command of `--build`, or else the project's `own` unless `--no-build` is given.
    pub fn build_or(&self, own: Option<String>) -> Option<String> {
        self.build.clone().or(own.filter(|_| !self.no_build))
    }
}

/// The command in [`BUILD_ANNOTATION`].
///
/// # Errors
/// A sentence that shows a valid annotation.
pub fn build_command(annotations: &Parameters) -> Result<Option<String>, PlanRefusal> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Annotation {
        command: String,
    }

    let Some(value) = annotations.get(BUILD_ANNOTATION) else { return Ok(None) };
    match value.read() {
        Ok(Annotation { command }) if value.as_str().starts_with('{') && is_command(&command) => Ok(Some(command)),
        _ => refuse!(
            r#"The annotation '{BUILD_ANNOTATION}' must be like {{"command": "npm run build"}}, with 1 to {MAX_COMMAND_BYTES} bytes."#
        ),
    }
}

fn is_command(text: &str) -> bool {
    !text.trim().is_empty() && text.len() <= MAX_COMMAND_BYTES && !text.contains('\0')
}

/// The `nodejs` of the kind `nodejs:20`.
pub fn family(kind: &str) -> &str {
    kind.split_once(':').map_or(kind, |(family, _)| family)
}
