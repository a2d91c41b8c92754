//! `whisp namespace` and `whisp list`.

use std::collections::BTreeMap;

use whisp_public_api::bodies::{Received, builds::UnusedUploads};

use super::{
    listing::{self, Selection},
    table::is_interactive,
};
use crate::{
    Collection, Connection, DEFAULT_NAMESPACE, Error, Route, Scope,
    output::{self, bold, clean},
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Print the name of the key's namespace
    List(Connection),
    /// List the packages, actions, triggers and rules of the namespace
    Get(Get),
    /// Show the uploads of large files that no version uses yet
    Uploads(Uploads),
}

#[derive(Debug, clap::Args)]
pub struct Uploads {
    /// Remove them, which also fails the deployments that are sending them
    #[arg(long)]
    discard: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Get {
    /// The namespace [default: the key's]
    #[arg(value_name = "/NAMESPACE")]
    namespace: Option<String>,
    /// Sort by name instead of by the last change
    #[arg(short, long)]
    name_sort: bool,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::List(connection) => list(&connection),
        Command::Get(get) => get.run(),
        Command::Uploads(uploads) => uploads.run(),
    }
}

fn list(connection: &Connection) -> Result<(), Error> {
    let names: Vec<String> = connection
        .client()?
        .get_as(&Route::new(["namespaces"]))
        .map_err(|error| error.context("Unable to obtain the list of available namespaces"))?;
    if connection.json {
        return output::json(&names);
    }
    output::line(&bold("namespaces"))?;
    names.iter().try_for_each(|name| output::line(&clean(name)))
}

impl Uploads {
    fn run(self) -> Result<(), Error> {
        let (client, route) = (self.connection.client()?, Route::new(["namespaces", DEFAULT_NAMESPACE, "uploads"]));
        let unused: Received<UnusedUploads> =
            client.get_as(&route).map_err(|error| error.context("Unable to get the uploads"))?;
        if self.discard {
            client.delete(&route).map_err(|error| error.context("Unable to discard the uploads"))?;
        }
        if self.connection.json {
            return output::json(&unused);
        }
        let megabytes = unused.bytes as f64 / f64::from(1 << 20);
        let summary = format!("{megabytes:.1} MB of unused uploads");
        if self.discard { output::ok(format_args!("discarded {summary}")) } else { output::line(&summary) }
    }
}

impl Get {
    pub fn run(self) -> Result<(), Error> {
        let (scope, client) = (Scope::parse_namespace(self.namespace.as_deref())?, self.connection.client()?);
        let all = Selection { limit: 0, skip: 0, name_sort: self.name_sort };
        let mut listings = Vec::new();
        for collection in [Collection::Packages, Collection::Actions, Collection::Triggers, Collection::Rules] {
            listings.push((collection, listing::fetch(&client, collection, &scope, all)?));
        }
        if self.connection.json {
            return output::json(&BTreeMap::from_iter(listings.iter().map(|(it, entries)| (it.plural(), entries))));
        }
        let namespace = if scope.namespace == DEFAULT_NAMESPACE { "default" } else { &scope.namespace };
        output::line(&format!("Entities in namespace: {}", bold(namespace)))?;
        for (collection, entries) in &listings {
            if is_interactive() {
                output::line(&format!("\n{}", bold(collection.plural())))?;
            }
            listing::print(&client, *collection, entries)?;
        }
        Ok(())
    }
}
