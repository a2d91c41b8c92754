//! The `list` verb of actions, packages, triggers and rules.

mod details;
mod tables;

use protocol::annotations::EXEC;
use serde::Serialize;
use serde_json::value::RawValue;

use self::details::{Details, PRIVATE};
use super::{entity::Entity, property::program, suggest, table::is_interactive};
use crate::{
    Client, Collection, Connection, DEFAULT_NAMESPACE, Error, Name, Scope,
    output::{self, bold, clean},
};

#[derive(Debug, clap::Args)]
pub struct List {
    /// Namespace to list; for actions also a package, as [/NAMESPACE/]PACKAGE [default: the key's namespace]
    #[arg(value_name = "/NAMESPACE")]
    scope: Option<String>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Selection {
    /// List at most N entries, most recently changed first; 0 lists all
    #[arg(short, long, value_name = "N", default_value_t = 30)]
    pub limit: usize,
    /// Leave out the first N entries
    #[arg(short, long, value_name = "N", default_value_t = 0)]
    pub skip: usize,
    /// Sort the listed entries by name
    #[arg(short, long)]
    pub name_sort: bool,
}

impl List {
    pub fn run(self, collection: Collection) -> Result<(), Error> {
        let scope = match collection {
            Collection::Actions => Scope::parse(self.scope.as_deref())?,
            _ => Scope::parse_namespace(self.scope.as_deref())?,
        };
        let client = self.connection.client()?;
        let entries = fetch(&client, collection, &scope, self.selection)?;
        if self.connection.json {
            return output::json(&entries);
        }
        print(&client, collection, &entries)?;
        if is_interactive() && !entries.is_empty() && entries.len() == self.selection.limit {
            output::line("There may be more; --limit 0 lists all.")?;
        }
        Ok(())
    }
}

/// An entry of a listing. It serializes as the host sent it.
#[derive(Serialize)]
#[serde(transparent)]
pub struct Entry {
    json: Box<RawValue>,
    #[serde(skip)]
    entity: Entity,
}

impl Entry {
    fn new(json: Box<RawValue>) -> Result<Self, Error> {
        let entity = serde_json::from_str(json.get());
        Ok(Self { entity: entity.map_err(|_| Error::Failed("An entry is not an entity".to_owned()))?, json })
    }
}

pub fn fetch(
    client: &Client,
    collection: Collection,
    scope: &Scope,
    selection: Selection,
) -> Result<Vec<Entry>, Error> {
    let mut entries = fetch_unsorted(client, collection, scope, selection).map_err(|error| {
        let name = |entity| Name { namespace: scope.namespace.clone(), package: None, entity };
        let error = suggest::explain(error, client, Collection::Packages, scope.package.clone().map(name).as_ref());
        let namespace = if scope.namespace == DEFAULT_NAMESPACE { "default" } else { &scope.namespace };
        error.context(format!("Unable to obtain the list of {} for namespace '{namespace}'", collection.plural()))
    })?;
    if selection.name_sort {
        entries.sort_by_cached_key(|entry| sort_key(collection, &entry.entity));
    }
    Ok(entries)
}

fn fetch_unsorted(
    client: &Client,
    collection: Collection,
    scope: &Scope,
    selection: Selection,
) -> Result<Vec<Entry>, Error> {
    let route = scope.route(collection);
    let mut entries = Vec::new();
    for json in client.list(&route, selection.skip, selection.limit)? {
        let entry = Entry::new(json)?;
        if collection != Collection::Rules {
            entries.push(entry);
            continue;
        }
        // A listing lacks the status of a rule.
        match client.get_as(&route.clone().join(&entry.entity.name)) {
            Ok(json) => entries.push(Entry::new(json)?),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(entries)
}

/// As in `wsk`, actions outside packages come first, and only their order is case-sensitive.
fn sort_key(collection: Collection, entity: &Entity) -> (bool, String) {
    if collection == Collection::Actions && !entity.namespace.contains('/') {
        (false, entity.name.clone())
    } else {
        (true, format!("{}{}", entity.namespace, entity.name).to_lowercase())
    }
}

/// Prints a table for a person, and otherwise the columns of `wsk`.
pub fn print(client: &Client, collection: Collection, entries: &[Entry]) -> Result<(), Error> {
    let details = Details::new(client, collection);
    if is_interactive() {
        return tables::print(&details, &client.namespace()?, collection, entries);
    }
    output::line(&bold(collection.plural()))?;
    for Entry { entity, .. } in entries {
        let mut columns = match collection {
            Collection::Actions => format!("private {}", entity.annotation::<String>(EXEC).unwrap_or_default()),
            Collection::Rules => match entity.ordering() {
                Some(ordering) => format!("{:20} {:8} ordered {ordering}", "private", entity.status),
                None => format!("{:20} {}", "private", entity.status),
            },
            Collection::Packages if entity.publish => "shared".to_owned(),
            _ => "private".to_owned(),
        };
        // To `wsk`, "private" only means that the entity is not a shared package.
        if let Some(access) = (program() != "wsk").then(|| details.access(entity)).filter(|access| *access != PRIVATE) {
            columns = format!("{columns} {access}");
        }
        output::line(&clean(&format!("{:70} {columns}", entity.full_name())))?;
    }
    Ok(())
}
