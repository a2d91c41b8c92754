//! `whisp rule`.

use serde::Serialize;
use serde_json::json;

use super::{
    entity::{Entity, Target, Write},
    listing::List,
    values::{self, Annotations, Assignments, Pair},
};
use crate::{
    Collection, Connection, Error, Name,
    output::{self, bold, clean},
};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a rule that invokes an action whenever a trigger fires
    Create(Put),
    /// Change a rule, or create it if it does not exist
    Update(Put),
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
        /// Print only the name and the status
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
    #[command(flatten)]
    annotations: Assignments<Annotations>,
}

/// The body of a PUT. The host keeps the stored annotations if there are none.
#[derive(Serialize)]
struct Definition {
    trigger: String,
    action: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    annotations: Vec<Pair>,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Create(put) => put.run(Write::Create),
        Command::Update(put) => put.run(Write::Update),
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
            output::line(&format!("   ({}: {})", bold("status"), clean(&rule.status)))
        }
        Command::Delete { rule, disable } => {
            let target = rule.target()?;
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
    fn run(self, write: Write) -> Result<(), Error> {
        let target = self.rule.target()?;
        let (trigger, action) = (Name::parse(&self.trigger)?.to_string(), Name::parse(&self.action)?.to_string());
        let annotations = values::pairs(self.annotations.read()?);
        target.done(write.verb(), &target.put(write, &Definition { trigger, action, annotations })?)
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
