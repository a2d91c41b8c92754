//! `api key create|list|revoke`.

use clap::Subcommand;
use whisp_public_api::bodies::{
    Received,
    apis::{ApiKey, NewApiKey},
    dependents::{Dependent, Kind, Reason},
};

use crate::commands::table::{cell, print_table, time_cell};
use crate::{Client, Connection, DEFAULT_NAMESPACE, Error, Route, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Issue a key and print it; it cannot be shown again
    Create {
        #[command(flatten)]
        of: KeysOf,
        /// Label that tells the key from others
        #[arg(short, long, default_value = "", hide_default_value = true)]
        name: String,
    },
    /// List the IDs and labels of keys
    List(KeysOf),
    /// Revoke a key
    Revoke {
        #[command(flatten)]
        of: KeysOf,
        /// ID of the key, from `api key list`
        #[arg(value_parser = parse_id)]
        id: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct KeysOf {
    /// Base path or name of the API
    api: String,
    /// Namespace that shares the API with yours [default: your own]
    #[arg(long, value_name = "NAMESPACE")]
    owner: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl KeysOf {
    fn route(&self) -> Route {
        let route = Route::new(["namespaces", DEFAULT_NAMESPACE, "apikeys"]).query("api", &self.api);
        self.owner.iter().fold(route, |route, owner| route.query("owner", owner))
    }
}

/// What the deletion of `api` does to its keys, which cannot be issued again.
pub(super) fn loss(client: &Client, api: &str) -> Option<Dependent> {
    let route = Route::new(["namespaces", DEFAULT_NAMESPACE, "apikeys"]).query("api", api);
    match client.list_all(&route).map(|keys| keys.len()) {
        Ok(0) => None,
        Ok(count) => {
            let text = format!("{} would stop working for good", output::counted(count, "key"));
            let loss = Dependent::loss(Kind::Api, api, Reason::References, text).with_count(count as u64);
            Some(loss.with_remedy(format!("see `whisp api key list {api}`")))
        }
        // The host has no keys, or the deletion fails for the same reason.
        Err(error) if matches!(error.status(), Some(400..=405)) => None,
        Err(error) => {
            Some(Dependent::loss(Kind::Api, api, Reason::Unchecked, format!("its keys cannot be read: {error}")))
        }
    }
}

/// Keeps anything else, such as `..`, out of the request's path.
fn parse_id(text: &str) -> Result<String, &'static str> {
    let is_id = !text.is_empty() && text.chars().all(|c| c.is_ascii_hexdigit());
    is_id.then(|| text.to_owned()).ok_or("expected the hexadecimal ID from `whisp api key list`")
}

pub(super) fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Create { of, name } => {
            let issued = of.connection.client()?.post(&of.route(), &NewApiKey { name });
            let key: Received<ApiKey> = issued.map_err(|error| error.context("Unable to create the key"))?.json()?;
            if of.connection.json { output::json(&key) } else { output::line(&cell(&key.key)) }
        }
        Command::List(of) => {
            let keys = of.connection.client()?.list(&of.route(), 0, 0);
            let keys: Vec<Received<ApiKey>> = keys.map_err(|error| error.context("Unable to list the keys"))?;
            if of.connection.json {
                return output::json(&keys);
            }
            let row = |key: &Received<ApiKey>| {
                vec![cell(&key.id), time_cell(key.created), cell(&key.namespace), cell(&key.enabled), cell(&key.name)]
            };
            print_table(&["ID", "CREATED", "NAMESPACE", "ENABLED", "NAME"], keys.iter().map(row))
        }
        Command::Revoke { of, id } => {
            let revoked = of.connection.client()?.delete(&of.route().join(&id));
            let key: Received<ApiKey> = revoked.map_err(|error| error.context("Unable to revoke the key"))?.json()?;
            if of.connection.json { output::json(&key) } else { output::ok(format_args!("revoked key {id}")) }
        }
    }
}
