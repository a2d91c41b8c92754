//! Apps: from a folder to a URL. `whisp app deploy` and a manifest's `apps` share every step.
//!
//! | Module | Job |
//! | --- | --- |
//! | `settings`, `environment` | What the user says about the app, and its variables |
//! | `upload` | Which files go into the archive |
//! | `bundle` | Plans with `whisp-plan` and zips, without a host |
//! | `fit`, `local_go` | Adapt a bundle to a host that cannot execute its plan |
//! | `describe` | Prints a plan |
//! | `hosts` | The namespace's host names, and `whisp app host` |
//! | `release` | Stores a version and puts it into service |
//! | `deploy`, `manage` | `whisp app deploy`; `list`, `get` and `delete` |

pub(crate) mod bundle;
mod deploy;
mod describe;
mod environment;
mod fit;
pub(crate) mod hosts;
mod local_go;
mod manage;
pub(crate) mod release;
pub(crate) mod settings;
#[cfg(test)]
mod tests;
mod upload;

use protocol::app::ANNOTATION;
use whisp_client::{Connection, DEFAULT_NAMESPACE, Name, Route, commands::logs};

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
  whisp app deploy whoami --image traefik/whoami --port 8080")]
    Deploy(Box<deploy::Arguments>),
    /// List the apps of the namespace with their URLs
    List(Connection),
    /// Show an app with its requests of the last hour
    Get(manage::Target),
    /// Show, follow or search what an app writes to stdout and stderr
    Logs(Box<logs::AppArguments>),
    /// Delete an app; its host names stay reserved unless they are released
    Delete(manage::Delete),
    /// List, add and remove the host names of apps
    #[command(subcommand)]
    Host(hosts::Command),
}

impl AppCommand {
    /// Runs the command. It blocks, so do not call it in an async task.
    pub fn run(self) -> Result<(), Error> {
        match self {
            Self::Deploy(arguments) => arguments.run(),
            Self::List(connection) => manage::list(&connection),
            Self::Get(target) => manage::get(&target),
            Self::Logs(arguments) => Ok(arguments.run()?),
            Self::Delete(arguments) => arguments.run(),
            Self::Host(command) => command.run(),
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
    listed.map_err(|error| match error.status() {
        Some(404 | 405) => whisp_client::Error::Failed(format!(
            "{} does not run apps; they need a newer release of Whisp on every node, and `whisp cluster finalize`",
            host.client.host()
        )),
        _ => error.context(format_args!("cannot list the {collection}")),
    })
}
