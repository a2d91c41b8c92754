//! `whisp package`.

mod feeds;

use serde_json::{Value, json};
use whisp_public_api::{bodies::dependents::Effect, settings::Annotated};

use super::{
    entity::{Definition, Entity, Target, Write},
    listing::List,
    summary,
    update::{self, Removals},
    values::{Annotations, Assignments, Parameters, pairs},
};
use crate::{
    Collection, Connection, Error, Method, Name, Scope,
    dependents::{Findings, Safeguard},
    name::DEFAULT_NAMESPACE,
    output::{self, bold, clean},
    platform,
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a package
    Create(Put),
    /// Change a package, or create it if it does not exist
    Update {
        #[command(flatten)]
        put: Put,
        #[command(flatten)]
        removals: Removals,
        /// Remove an annotation
        #[arg(long, value_name = "KEY")]
        del_annotation: Vec<String>,
    },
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
        safeguard: Safeguard,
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
        safeguard: Safeguard,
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
        Command::Create(put) => put.run(Write::Create, &Removals::default(), Vec::new()),
        Command::Update { put, removals, del_annotation } => put.run(Write::Update, &removals, del_annotation),
        Command::Bind { package, name, contents, overwrite, safeguard, connection } => {
            let (package, target) = (Name::parse(&package)?, target(&connection, &name)?);
            let binding = Some(json!({ "namespace": package.namespace, "name": package.relative() }));
            let route = target.name.route(Collection::Packages).query("overwrite", overwrite);
            let definition = Definition { binding, ..contents.definition(Annotated::Binding)? };
            if !permits_binding(&target, &package, overwrite, safeguard)? {
                return Ok(());
            }
            let reply = target.client.put(&route, &definition);
            let meant = || super::suggest::entity(&target.client, Collection::Packages, &package);
            let reply =
                reply.map_err(|error| super::suggest::add_to(error, meant).context("Binding creation failed"))?;
            if let Some(given) = definition.parameters.as_ref().filter(|_| overwrite) {
                feeds::apply(&target, &reply, given, false)?;
            }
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
        Command::Delete { name, safeguard, connection } => delete(&target(&connection, &name)?, safeguard),
        Command::List(list) => list.run(Collection::Packages),
        Command::Refresh { namespace, connection } => refresh(&connection, namespace.as_deref()),
    }
}

impl Put {
    fn run(self, write: Write, removals: &Removals, del_annotations: Vec<String>) -> Result<(), Error> {
        let target = Target::new(&self.connection, Collection::Packages, &self.name)?;
        let publish = self.shared.map(|shared| shared == Shared::Yes);
        // An update may be that of a binding.
        let entity = if write == Write::Create { Annotated::Package } else { Annotated::Binding };
        let definition = Definition { publish, del_annotations, ..self.contents.definition(entity)? };
        let given = definition.parameters.clone();
        removals.check(&target, &definition)?;
        let reply = removals.put(&target, write, definition)?;
        if given.is_some() || !removals.is_empty() {
            feeds::apply(&target, &reply, &given.unwrap_or_default(), !removals.is_empty())?;
        }
        target.written(write, &reply)
    }
}

impl Contents {
    fn definition(&self, entity: Annotated) -> Result<Definition, Error> {
        let parameters = update::given(pairs(self.parameters.read()?));
        Ok(Definition { parameters, ..Definition::default() }.with_annotations(self.annotations.read_for(entity)?))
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

/// Work that was accepted through a binding fails if the binding then leads to another `package`.
fn permits_binding(target: &Target, package: &Name, overwrite: bool, safeguard: Safeguard) -> Result<bool, Error> {
    let stored = match (overwrite && !platform::is_wsk()).then(|| target.find()) {
        // The binding's provider is private or purged, so its work fails already.
        Some(Err(error)) if error.status() == Some(403) => None,
        found => found.transpose()?.flatten(),
    };
    let is_redirected = stored.is_some_and(|stored| {
        let namespace = if package.namespace == DEFAULT_NAMESPACE { &stored.namespace } else { &package.namespace };
        stored.binding["name"].is_string()
            && (stored.binding["name"] != package.relative() || stored.binding["namespace"] != *namespace)
    });
    if is_redirected {
        return target.permits(safeguard, "redirect", target.change(Effect::Recreate));
    }
    safeguard.decide(&Findings::default(), &format!("bind {package} as {}", target.name.relative()), target.json)
}

fn delete(target: &Target, safeguard: Safeguard) -> Result<(), Error> {
    // The host refuses to delete a package with actions, even with --force, and says so itself.
    let has_actions =
        |stored: Entity| !stored.binding["name"].is_string() && stored.actions.len() + stored.feeds.len() > 0;
    let is_kept = !platform::is_wsk() && target.find().is_ok_and(|stored| stored.is_some_and(has_actions));
    match (is_kept, safeguard.dry_run) {
        (true, true) => Err(target.unable("delete")(Error::Failed("it has actions; delete them first".to_owned()))),
        (false, _) if !target.permits_deletion(safeguard)? => Ok(()),
        _ => target.delete(),
    }
}

fn refresh(connection: &Connection, namespace: Option<&str>) -> Result<(), Error> {
    let scope = Scope::parse_namespace(namespace)?;
    let changes: Value = connection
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
