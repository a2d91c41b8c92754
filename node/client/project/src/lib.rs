//! Projects: a manifest in wskdeploy's format, and the commands that work on one.
//!
//! A module uses only those above it in this table, and a test checks that.
//!
//! | Module | Job |
//! | --- | --- |
//! | `problem` | Each [`Problem`] with its line |
//! | `error` | [`Error`] |
//! | `yaml` | Reads and writes YAML |
//! | `text_file` | Names and reads the files of a project |
//! | `dotenv` | `.env` files, and the names of variables |
//! | `marker` | The annotation that a deployment leaves for the next one |
//! | `stage` | Selects a stage's context, and refuses other clusters |
//! | `host_name` | Labels and domains |
//! | `bundle` | Plans an app and zips it, without a host |
//! | `project` | [`Project`]: the entities that a manifest declares |
//! | `host` | Reads the entities of a host |
//! | `feed` | Reads its feeds |
//! | `swagger` | Reads its APIs |
//! | `rolled_back` | Warns of a deployment that undoes a rollback |
//! | `function_schedule` | The entities of a function's `schedule` |
//! | `settings` | Checks the settings of entities |
//! | `init` | `whisp init` |
//! | `manifest` | Parses and validates a manifest |
//! | `files` | [`ProjectFiles`]: finds a project's files and loads it |
//! | `stage_context` | `--stage` for the commands that read no manifest |
//! | `app` | `whisp app`, and what deploys a manifest's apps |
//! | `schedule` | `whisp schedule` |
//! | `secret` | `whisp secret` |
//! | `deploy` | `whisp deploy` and `undeploy`, and the [`Deployer`] |
//! | `export` | `whisp export` |
//! | `dev` | `whisp dev` |

mod app;
mod bundle;
mod deploy;
mod dev;
mod dotenv;
mod error;
mod export;
mod feed;
mod files;
mod function_schedule;
mod host;
mod host_name;
mod init;
#[cfg(test)]
mod layering;
mod manifest;
mod marker;
mod problem;
mod project;
mod rolled_back;
mod schedule;
mod secret;
mod settings;
mod stage;
mod stage_context;
mod swagger;
mod text_file;
mod yaml;

pub use self::{
    app::AppCommand,
    dev::{LocalNode, ReadState, SavedKey, signals::on_stop},
    init::MANIFEST_SCHEMA,
    schedule::ScheduleCommand,
    secret::SecretCommand,
    stage_context::select_stage_context,
};
pub use self::{
    deploy::{Change, Deployer, Endpoint, Operation, Report},
    error::Error,
    files::ProjectFiles,
    problem::Problem,
    project::{ActionSummary, EntityKind, Project},
};

/// The project commands of `whisp`.
#[derive(clap::Subcommand)]
pub enum Command {
    /// Create a project from a template
    Init(init::Arguments),
    /// Run a project on a temporary node or your host, redeploy it on save, and show its logs
    Dev(dev::Arguments),
    /// Create or update what a project's manifest.yaml declares
    ///
    /// The whole project is validated before anything changes, and only what differs from the host is written. The
    /// manifest has the format of wskdeploy.
    Deploy(deploy::command::DeployArguments),
    /// Restore the functions and apps that a project's last deployment has replaced
    ///
    /// Everything is checked before anything changes. A deployment that has changed anything else needs --force, and
    /// those changes stay.
    Rollback(deploy::rollback::RollbackArguments),
    /// Delete what a project's manifest.yaml declares
    ///
    /// A package that holds other actions is kept, and so is an entity that another project deployed last.
    Undeploy(deploy::command::UndeployArguments),
    /// Write a namespace of any OpenWhisk-compatible host as a project
    ///
    /// It fails if the project would lack something, unless --omit accepts that. The manifest only names secrets and the
    /// credentials of feeds.
    Export(export::ExportArguments),
}

impl Command {
    /// Runs the command. It blocks, so do not call it in an async task. Without `local_node`, `whisp dev` works only with
    /// `--remote`.
    ///
    /// # Errors
    /// Print one with [`Error::report`], and exit with [`Error::exit_code`].
    pub fn run(self, local_node: Option<LocalNode>) -> Result<(), Error> {
        match self {
            Self::Init(arguments) => init::run(arguments),
            Self::Dev(arguments) => dev::run(arguments, local_node),
            Self::Deploy(arguments) => deploy::command::deploy(arguments),
            Self::Rollback(arguments) => deploy::rollback::run(arguments),
            Self::Undeploy(arguments) => deploy::command::undeploy(arguments),
            Self::Export(arguments) => export::run(arguments),
        }
    }
}
