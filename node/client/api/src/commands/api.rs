//! `api`: the routes of the API gateway.
//!
//! | file | job |
//! | --- | --- |
//! | `api/management.rs` | the calls to `/whisk.system/apimgmt`, and the operations in their documents |
//! | `api/create.rs`, `api/list.rs` | `create` and `list` |
//! | `api/keys.rs`, `api/reports.rs` | `key`, `usage` and `logs`, which only a Whisp host has |
//! | `api/closed.rs` | the actions that policies close, for the commands that print URLs |

mod closed;
mod create;
mod keys;
mod list;
mod management;
pub(super) mod reports;

use clap::{Subcommand, ValueEnum};
use serde_json::{Value, json};

pub use self::closed::closed_actions;
use self::management::{Selection, general};
use crate::{
    Client, Connection, Error, Method,
    dependents::{Findings, Safeguard},
    output, platform,
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Route a path and method to a web action or an app, or import a Swagger file
    Create(create::Arguments),
    /// Print the Swagger document of an API
    Get(Get),
    /// List the operations of APIs with their URLs
    List(list::Arguments),
    /// Delete an API, one of its paths or one operation
    Delete(Delete),
    /// Issue, list and revoke the keys of an API
    #[command(subcommand)]
    Key(keys::Command),
    /// Report calls, statuses and latency
    Usage(reports::Usage),
    /// List recent responses, the newest first
    Logs(reports::Logs),
}

#[derive(Debug, clap::Args)]
pub struct Get {
    /// Base path or name of the API
    api: String,
    /// Also print the API's URL and state
    #[arg(short, long)]
    full: bool,
    /// Format of the output
    #[arg(long, value_name = "TYPE", default_value = "json", ignore_case = true)]
    format: Format,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
    Yaml,
}

#[derive(Debug, clap::Args)]
pub struct Delete {
    /// Base path or name of the API
    api: String,
    /// Delete only this path, such as /books
    path: Option<String>,
    /// Delete only this method of the path
    verb: Option<String>,
    #[command(flatten)]
    safeguard: Safeguard,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Create(arguments) => arguments.run(),
        Command::Get(arguments) => arguments.run(),
        Command::List(arguments) => arguments.run(),
        Command::Delete(arguments) => arguments.run(),
        Command::Key(command) => keys::run(command),
        Command::Usage(arguments) => arguments.run(),
        Command::Logs(arguments) => arguments.run(),
    }
}

impl Get {
    fn run(self) -> Result<(), Error> {
        let (selection, client) = (Selection::new(Some(&self.api), None, None)?, self.connection.client()?);
        let apis = management::get(&client, &selection.query());
        let apis = apis.map_err(|error| general(format!("Unable to get API '{}'", self.api), error))?;
        let missing = || Error::Failed(format!("API does not exist for basepath {}; see `whisp api list`", self.api));
        let api = apis.first().ok_or_else(missing)?;
        let shown: &Value = if self.full { api } else { &api["apidoc"] };
        if self.format == Format::Json || self.connection.json {
            return output::json(shown);
        }
        let yaml = serde_saphyr::to_string(shown);
        let yaml = yaml.map_err(|error| Error::Failed(format!("Unable to convert API into YAML: {error}")))?;
        output::line(&output::clean_lines(&yaml))
    }
}

impl Delete {
    /// Only the deletion of a whole API deletes its keys.
    fn is_permitted(&self, client: &Client, selection: &Selection<'_>) -> Result<bool, Error> {
        if self.safeguard.dry_run {
            let apis = management::get(client, &selection.query())?;
            if !apis.iter().any(|api| selection.path.is_none() || !selection.operations(api).is_empty()) {
                return Err(Error::Failed("Nothing matches; see `whisp api list`".to_owned()));
            }
        }
        let is_checked = selection.path.is_none() && !platform::is_wsk();
        let keys = if is_checked { keys::loss(client, &self.api) } else { None };
        let parts: Vec<&str> = [selection.api, selection.path, selection.verb].into_iter().flatten().collect();
        self.safeguard.decide(
            &Findings::from_iter(keys),
            &format!("delete API {}", parts.join(" ")),
            self.connection.json,
        )
    }

    fn run(self) -> Result<(), Error> {
        let selection = Selection::new(Some(&self.api), self.path.as_deref(), self.verb.as_deref())?;
        let (client, unable) = (self.connection.client()?, |error| general("Unable to delete API", error));
        if !self.is_permitted(&client, &selection).map_err(unable)? {
            return Ok(());
        }
        let deleted =
            management::call(&client, Method::DELETE, "deleteApi", &selection.query(), None).map_err(unable)?;
        deleted["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str).for_each(output::warning);
        let (api, Selection { path, verb, .. }) = (&self.api, selection);
        if self.connection.json {
            return output::json(&json!({ "deleted": { "api": api, "path": path, "verb": verb } }));
        }
        output::ok(output::clean(&match (path, verb) {
            (None, _) => format!("deleted API {api}"),
            (Some(path), None) => format!("deleted {path} from {api}"),
            (Some(path), Some(verb)) => format!("deleted {path} {verb} from {api}"),
        }))
    }
}
