//! Apps: from a folder to a URL. `whisp app deploy` and a manifest's `apps` share every step.
//!
//! | Module | Job |
//! | --- | --- |
//! | `environment` | The app's variables |
//! | `version_flags`, `losses` | The flags and the detected settings that a new version would lose |
//! | `fit`, `local_go` | Adapt a bundle to a host that cannot build it |
//! | `own_image` | The flags for a Dockerfile or an image archive |
//! | `recipe` | What a deployment of the source lacks of the Dockerfile |
//! | `completeness`, `database_variables` | Refuse an app that would lose its data, or lack what its project declares |
//! | `hosts` | The namespace's host names, and `whisp app host` |
//! | `certificates` | Waits for their certificates |
//! | `ingress` | Who may reach an app, and `whisp app access` |
//! | `declared_access` | Keeps `whisp app deploy` from publishing an app that a manifest restricts |
//! | `dependents` | What replacing or deleting an app would cost |
//! | `release`, `commit` | Store a version, with its Git commit |
//! | `rollout` | Watches the cluster put a version into service |
//! | `stopped_workers` | Says how to start the workers |
//! | `versions`, `env_command` | `whisp app versions`, `rollback`, `restart` and `abort`; `whisp app env` |
//! | `tasks` | `whisp app run`, `attach`, `tasks` and `cancel` |
//! | `deploy`, `manage` | `whisp app deploy`; `list`, `get` and `delete` |

pub(crate) mod certificates;
pub(crate) mod commit;
pub(crate) mod completeness;
mod database_variables;
mod declared_access;
pub(crate) mod dependents;
mod deploy;
mod env_command;
pub(crate) mod environment;
mod fit;
pub(crate) mod hosts;
pub(crate) mod ingress;
mod local_go;
mod losses;
mod manage;
mod own_image;
mod recipe;
pub(crate) mod release;
pub(crate) mod rollout;
pub(crate) mod scale;
pub(crate) mod schedule;
pub(crate) mod stopped_workers;
pub(crate) mod tasks;
pub(crate) mod version_flags;
mod versions;

use protocol::app::ANNOTATION;
use whisp_client::{Connection, DEFAULT_NAMESPACE, Name, Route, commands::logs, oldest_host};

use crate::{
    Error,
    host::{Host, Stored},
};

/// The verbs of `whisp app`.
#[derive(clap::Subcommand)]
pub enum AppCommand {
    /// Deploy a web project, an executable or an image, and print its URL
    ///
    /// The form is detected from the folder's files. A new version gets requests only once it has started.
    #[command(after_help = "Examples:
  whisp app deploy shop
  whisp app deploy api ./api --command 'gunicorn -b :$PORT app:app' --env-file .env
  whisp app deploy docs ./site --static dist --build 'npm run docs'
  whisp app deploy blog --dockerfile
  whisp app deploy whoami --image traefik/whoami --port 8080")]
    Deploy(Box<deploy::Arguments>),
    /// List the apps of the namespace with their health and URLs
    List(Connection),
    /// Show an app's health, settings, workers, tasks, and requests of the last hour
    Get(manage::Target),
    /// Show, follow or search what an app writes to stdout and stderr
    Logs(Box<logs::AppArguments>),
    /// Run a command with an app's code, variables and secrets, and exit with its code
    ///
    /// The command runs in a container of its own and gets no input. It continues after Ctrl-C or a lost connection.
    #[command(after_help = "Examples:
  whisp app run shop -- python manage.py clearsessions
  whisp app run shop -- 'node report.js | sort' > report.csv
  whisp app run shop --detach --timeout 6h --retries 2 -- node reindex.js")]
    Run(tasks::Run),
    /// List an app's tasks: releases, commands and scheduled runs
    Tasks(tasks::List),
    /// Print a task's output until it ends, and exit with its code
    Attach(tasks::Attach),
    /// Stop a task, with SIGTERM first
    Cancel(tasks::Cancel),
    /// Show or set how many workers an app runs
    #[command(after_help = "Examples:
  whisp app scale shop
  whisp app scale shop worker=2 clock=1")]
    Scale(scale::Scale),
    /// Show or set who may reach an app, and whether it redirects to HTTPS
    #[command(after_help = "Examples:
  whisp app access wiki team
  whisp app access shop --https-redirect")]
    Access(ingress::AccessArguments),
    /// List an app's versions, with who deployed them and their Git commits
    Versions(manage::Target),
    /// Serve an earlier version again, with its code, variables and settings
    ///
    /// The release command does not run, and no migration is undone.
    Rollback(versions::Rollback),
    /// Replace an app's containers and workers without failing a request
    Restart(manage::Target),
    /// End the rollout in progress, and keep the previous version
    Abort(manage::Target),
    /// List, set and remove an app's environment variables
    #[command(subcommand)]
    Env(env_command::Command),
    /// Delete an app; its host names stay reserved unless they are released
    Delete(manage::Delete),
    /// List, add and remove the host names of apps
    #[command(subcommand)]
    Host(hosts::Command),
    /// List, set and remove the commands that an app runs periodically
    #[command(subcommand)]
    Schedule(schedule::Command),
}

impl AppCommand {
    /// Runs the command. It blocks, so do not call it in an async task.
    pub fn run(self) -> Result<(), Error> {
        match self {
            Self::Deploy(arguments) => arguments.run(),
            Self::List(connection) => manage::list(&connection),
            Self::Get(target) => manage::get(&target),
            Self::Logs(arguments) => Ok(arguments.run()?),
            Self::Run(arguments) => arguments.run(),
            Self::Tasks(arguments) => arguments.run(),
            Self::Attach(arguments) => arguments.run(),
            Self::Cancel(arguments) => arguments.run(),
            Self::Scale(arguments) => arguments.run(),
            Self::Access(arguments) => arguments.run(),
            Self::Versions(target) => versions::list(&target),
            Self::Rollback(arguments) => arguments.run(),
            Self::Restart(target) => versions::restart(&target),
            Self::Abort(target) => versions::abort(&target),
            Self::Env(command) => command.run(),
            Self::Delete(arguments) => arguments.run(),
            Self::Host(command) => command.run(),
            Self::Schedule(command) => command.run(),
        }
    }
}

pub(crate) fn is_app(action: &Stored) -> bool {
    action.annotations.iter().any(|annotation| annotation.key == ANNOTATION)
}

/// The app that the user typed as `text`, as `[package/]name`.
fn own_name(host: &Host, text: &str) -> Result<String, Error> {
    let name = Name::parse(text)?;
    if ![DEFAULT_NAMESPACE, host.namespace.as_str()].contains(&name.namespace.as_str()) {
        let (other, own) = (&name.namespace, &host.namespace);
        return Err(Error::Failed(format!("`{text}` is in the namespace `{other}`, but the key is for `{own}`")));
    }
    Ok(host.own(&name.relative()).relative())
}

/// Every entry of the namespace's `apps` or `hosts`.
fn list<T: serde::de::DeserializeOwned>(host: &Host, collection: &str) -> Result<Vec<T>, whisp_client::Error> {
    let listed = host.client.get_as(&Route::new(["namespaces", &host.namespace, collection]));
    listed.map_err(|error| list_error(host, collection, error))
}

fn list_error(host: &Host, collection: &str, error: whisp_client::Error) -> whisp_client::Error {
    match error.status() {
        Some(404 | 405) => whisp_client::Error::Failed(format!(
            "{} does not run apps: {}",
            host.client.host(),
            oldest_host::needed_for("an app")
        )),
        _ => error.context(format_args!("cannot list the {collection}")),
    }
}
