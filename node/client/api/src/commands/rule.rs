//! `whisp rule`.

use protocol::{annotations::ORDERED, ordering::rule::KeyPointer};
use serde::Serialize;
use serde_json::{Value, json};
use whisp_public_api::settings::Annotated;

use super::{
    entity::{self, Entity, Target, Write},
    listing::List,
    update::{self, Removals},
    values::{self, Annotations, Assignments, Pair, Values},
};
use crate::{
    Collection, Connection, Error, Name,
    dependents::Safeguard,
    oldest_host,
    output::{self, bold, clean},
    platform,
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a rule that invokes an action whenever a trigger fires
    Create(Put),
    /// Change a rule, or create it if it does not exist
    Update {
        #[command(flatten)]
        put: Put,
        /// Remove an annotation
        #[arg(long, value_name = "KEY")]
        del_annotation: Vec<String>,
    },
    /// Make a rule active
    Enable(Rule),
    /// Make a rule inactive
    Disable(Rule),
    /// Print whether a rule is active
    Status(Rule),
    /// Show a rule
    Get {
        #[command(flatten)]
        rule: Rule,
        /// Print only this field, such as trigger or action
        field: Option<String>,
        /// Print only the name, the status and the ordering
        #[arg(short, long)]
        summary: bool,
    },
    /// Delete a rule
    Delete {
        #[command(flatten)]
        rule: Rule,
        /// Disable the rule first
        #[arg(long)]
        disable: bool,
        #[command(flatten)]
        safeguard: Safeguard,
    },
    /// List the rules of a namespace
    List(List),
}

#[derive(Debug, clap::Args)]
pub struct Rule {
    /// The rule, as [/NAMESPACE/]NAME
    name: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Put {
    #[command(flatten)]
    rule: Rule,
    /// The trigger, as [/NAMESPACE/]NAME
    trigger: String,
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    action: String,
    /// Run events with the same key one after another. The key is the source's, or the value at a JSON pointer such as
    /// /customer/id; --ordered=false turns it off
    #[arg(long, value_name = "POINTER", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = parse_ordered)]
    ordered: Option<Value>,
    #[command(flatten)]
    annotations: Assignments<Annotations>,
}

/// The body of a PUT. The host keeps the stored annotations if they are absent.
#[derive(Serialize)]
struct Definition {
    trigger: String,
    action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<Vec<Pair>>,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Create(put) => put.run(Write::Create, Vec::new()),
        Command::Update { put, del_annotation } => put.run(Write::Update, del_annotation),
        Command::Enable(rule) => switch(&rule.target()?, "enable", "active"),
        Command::Disable(rule) => switch(&rule.target()?, "disable", "inactive"),
        Command::Status(rule) => {
            let target = rule.target()?;
            let Entity { status, .. } = target.get_to("get status of")?.json()?;
            print_status(&target, &status, &format!("{} is {}", target.label(), bold(&status)))
        }
        Command::Get { rule, field, summary } => {
            let target = rule.target()?;
            let (field, reply) = (target.field(field.as_deref())?, target.get()?);
            if !summary || target.json {
                return target.show(&reply, field);
            }
            let rule: Entity = reply.json()?;
            output::line(&format!("{} {}", bold("rule"), clean(&rule.full_name())))?;
            output::line(&format!("   ({}: {})", bold("status"), clean(&rule.status)))?;
            let Some(ordering) = rule.ordering() else { return Ok(()) };
            output::line(&format!("   ({}: {})", bold("ordered"), clean(&ordering)))
        }
        Command::Delete { rule, disable, safeguard } => {
            let target = rule.target()?;
            if !target.permits_deletion(safeguard)? {
                return Ok(());
            }
            if disable {
                set_status(&target, "disable", "inactive")?;
            }
            target.delete()
        }
        Command::List(list) => list.run(Collection::Rules),
    }
}

impl Rule {
    fn target(&self) -> Result<Target, Error> {
        Target::new(&self.connection, Collection::Rules, &self.name)
    }
}

impl Put {
    fn run(self, write: Write, del_annotations: Vec<String>) -> Result<(), Error> {
        let target = self.rule.target()?;
        let (trigger, action) = (Name::parse(&self.trigger)?.to_string(), Name::parse(&self.action)?.to_string());
        let mut change = entity::Definition { del_annotations, ..entity::Definition::default() }
            .with_annotations(self.given_annotations(&target, write)?);
        Removals::default().check(&target, &change)?;
        let is_replacement = platform::is_wsk() && !self.annotations.is_empty() && change.del_annotations.is_empty();
        if self.ordered == Some(Value::Bool(false)) {
            change.del_annotations.push(ORDERED.to_owned());
        }
        if write == Write::Create || change.annotations.is_none() && change.del_annotations.is_empty() {
            let definition = Definition { trigger, action, annotations: change.annotations };
            return target.written(write, &target.put(write, &definition)?);
        }
        let given = change.annotations.unwrap_or_default();
        let mut definition = Definition { trigger, action, annotations: None };
        let reply = update::on_stored(&target, |route, stored| {
            let mut merged = update::merge_annotations(&stored.entity.annotations, &given, &change.del_annotations);
            if is_replacement {
                // Only the ordering survives, because events would overtake each other without it.
                merged.retain(|pair| pair.key == ORDERED || given.iter().any(|new| new.key == pair.key));
            }
            definition.annotations = Some(merged);
            target.client.put(&route, &definition)
        });
        target.written(write, &reply.map_err(target.unable(write.verb()))?)
    }

    /// Those of `--annotation` and `--ordered`.
    fn given_annotations(&self, target: &Target, write: Write) -> Result<Values, Error> {
        let mut annotations = self.annotations.read_for(Annotated::Rule)?;
        if annotations.contains_key(ORDERED) && self.ordered.is_some() {
            return Err(Error::Usage(format!("Use either --ordered or the annotation '{ORDERED}'")));
        }
        if let Some(ordered) = self.ordered.as_ref().filter(|ordered| **ordered != Value::Bool(false)) {
            require_ordering(target).map_err(target.unable(write.verb()))?;
            annotations.insert(ORDERED.to_owned(), values::raw(ordered.clone()));
        }
        Ok(annotations)
    }
}

fn require_ordering(target: &Target) -> Result<(), Error> {
    if target.client.supports_ordering()? {
        return Ok(());
    }
    Err(Error::Failed(format!("{}, and a key that may deploy", oldest_host::needed_for("--ordered"))))
}

/// The value of the annotation.
fn parse_ordered(text: &str) -> Result<Value, String> {
    match text.parse::<bool>() {
        Ok(is_ordered) => Ok(is_ordered.into()),
        Err(_) => KeyPointer::parse(text).map(|_| text.into()).map_err(|error| error.to_string()),
    }
}

fn switch(target: &Target, verb: &str, status: &str) -> Result<(), Error> {
    set_status(target, verb, status)?;
    print_status(target, status, &format!("{verb}d {}", target.label()))
}

fn set_status(target: &Target, verb: &str, status: &str) -> Result<(), Error> {
    let route = target.name.route(Collection::Rules);
    target.client.post(&route, &json!({ "status": status })).map(drop).map_err(target.unable(verb))
}

fn print_status(target: &Target, status: &str, message: &str) -> Result<(), Error> {
    if target.json {
        output::json(&json!({ "name": target.name.entity, "status": status }))
    } else {
        output::ok(message)
    }
}
