//! `whisp package`.

use serde_json::json;

use super::{
    entity::{Definition, Entity, Target, Write},
    listing::List,
    summary,
    values::{Annotations, Assignments, Parameters, pairs},
};
use crate::{
    Collection, Connection, Error, Method, Name, Scope,
    output::{self, bold, clean},
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a package
    Create(Put),
    /// Change a package, or create it if it does not exist
    Update(Put),
    /// Create a binding: another name for a package, with its own parameters
    Bind {
        /// The package to bind, as [/NAMESPACE/]NAME
        package: String,
        /// Name of the binding
        name: String,
        #[command(flatten)]
        contents: Contents,
        /// Replace the binding if it exists
        #[arg(short, long)]
        overwrite: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show a package and its actions
    Get {
        /// The package, as [/NAMESPACE/]NAME
        name: String,
        /// Print only this field, such as actions or parameters
        field: Option<String>,
        /// Print descriptions and parameters; * marks a bound parameter
        #[arg(short, long)]
        summary: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Delete an empty package, or a binding
    Delete {
        /// The package, as [/NAMESPACE/]NAME
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
    /// List the packages of a namespace
    List(List),
    /// Ask the host to refresh the bindings that it manages; Whisp and Apache OpenWhisk manage none
    Refresh {
        /// The namespace [default: the key's]
        #[arg(value_name = "/NAMESPACE")]
        namespace: Option<String>,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Debug, clap::Args)]
pub struct Put {
    /// The package, as [/NAMESPACE/]NAME
    name: String,
    #[command(flatten)]
    contents: Contents,
    /// Whether other namespaces can read and invoke the package
    #[arg(long, value_name = "YES_OR_NO", ignore_case = true)]
    shared: Option<Shared>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Contents {
    #[command(flatten)]
    parameters: Assignments<Parameters>,
    #[command(flatten)]
    annotations: Assignments<Annotations>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Shared {
    #[value(alias = "true")]
    Yes,
    #[value(alias = "false")]
    No,
}

pub fn run(command: Command) -> Result<(), Error> {
    let target = |connection: &Connection, name: &str| Target::new(connection, Collection::Packages, name);
    match command {
        Command::Create(put) => put.run(Write::Create),
        Command::Update(put) => put.run(Write::Update),
        Command::Bind { package, name, contents, overwrite, connection } => {
            let (package, target) = (Name::parse(&package)?, target(&connection, &name)?);
            let binding = Some(json!({ "namespace": package.namespace, "name": package.relative() }));
            let route = target.name.route(Collection::Packages).query("overwrite", overwrite);
            let reply = target.client.put(&route, &Definition { binding, ..contents.definition()? });
            let reply = reply.map_err(|error| error.context("Binding creation failed"))?;
            if target.json {
                target.done("create", &reply)
            } else {
                output::ok(format!("created binding {}", bold(&name)))
            }
        }
        Command::Get { name, field, summary, connection } => {
            let target = target(&connection, &name)?;
            let (field, reply) = (target.field(field.as_deref())?, target.get()?);
            if summary && !target.json { print_summary(&reply.json()?) } else { target.show(&reply, field) }
        }
        Command::Delete { name, connection } => target(&connection, &name)?.delete(),
        Command::List(list) => list.run(Collection::Packages),
        Command::Refresh { namespace, connection } => refresh(&connection, namespace.as_deref()),
    }
}

impl Put {
    fn run(self, write: Write) -> Result<(), Error> {
        let target = Target::new(&self.connection, Collection::Packages, &self.name)?;
        let publish = self.shared.map(|shared| shared == Shared::Yes);
        target.done(write.verb(), &target.put(write, &Definition { publish, ..self.contents.definition()? })?)
    }
}

impl Contents {
    fn definition(&self) -> Result<Definition, Error> {
        let (parameters, annotations) = (pairs(self.parameters.read()?), pairs(self.annotations.read()?));
        Ok(Definition { parameters, annotations, ..Definition::default() })
    }
}

fn print_summary(package: &Entity) -> Result<(), Error> {
    summary::print("package", &package.full_name(), package)?;
    for (label, members) in [(" action", &package.actions), (" feed  ", &package.feeds)] {
        for member in members {
            summary::print(label, &format!("{}/{}", package.full_name(), member.name), member)?;
        }
    }
    Ok(())
}

fn refresh(connection: &Connection, namespace: Option<&str>) -> Result<(), Error> {
    let scope = Scope::parse_namespace(namespace)?;
    let changes: serde_json::Value = connection
        .client()?
        .send(Method::POST, &scope.route(Collection::Packages).join("refresh"), None)
        .and_then(|reply| reply.success()?.json())
        .map_err(|error| error.context(format!("Package refresh for namespace '{}' failed", scope.namespace)))?;
    if connection.json {
        return output::json(&changes);
    }
    output::line(&format!("'{}' refreshed successfully", clean(&scope.namespace)))?;
    for (heading, member) in [("created", "added"), ("updated", "updated"), ("deleted", "deleted")] {
        output::line(&format!("{heading} bindings:"))?;
        for name in changes[member].as_array().into_iter().flatten() {
            output::line(&clean(name.as_str().unwrap_or_default()))?;
        }
    }
    Ok(())
}
