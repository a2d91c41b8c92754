//! `whisp namespace` and `whisp list`.

use std::collections::BTreeMap;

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
