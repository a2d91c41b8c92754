//! `whisp action`.

mod build;
mod canary;
mod check;
mod declared_runtime;
mod deployment;
mod get;
mod history;
mod invoke;
mod limits;
mod parameters;
mod put;
mod restart;
mod stream;

use super::{
    entity::{Target, Write},
    listing::List,
    update::Removals,
};
use crate::{Collection, Connection, Error, dependents::Safeguard};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create an action from a file, an archive or a folder
    #[command(after_help = "Examples:
  whisp action create hello hello.js --web true
  whisp action create report ./report --memory 512
  whisp action create both --sequence hello,report")]
    Create(put::Put),
    /// Change an action, or create it if it does not exist
    Update {
        #[command(flatten)]
        put: put::Put,
        #[command(flatten)]
        removals: Removals,
        /// Remove an annotation
        #[arg(long, value_name = "KEY")]
        del_annotation: Vec<String>,
        /// Send only this percentage of invocations to the new version, until `whisp action canary promote`
        #[arg(long, value_name = "PERCENT", value_parser = crate::units::percentage, allow_negative_numbers = true)]
        canary: Option<u8>,
    },
    /// Run an action
    #[command(after_help = "Example:\n  whisp action invoke hello --param name you --result")]
    #[command(disable_version_flag = true)]
    Invoke(invoke::Invoke),
    /// Run an action on each of many inputs, and print the results in their order
    #[command(after_help = "Examples:
  whisp action map resize images.jsonl --param width 200 > results.jsonl
  whisp action map embed reviews.csv --batch 32 --retries 2
  whisp action map count pages.json --then total --detach

The map continues if this command ends. `whisp map` shows, cancels and reruns it.")]
    Map(super::map::Start),
    /// Call a web action and print its response as it arrives
    #[command(after_help = "Example:\n  whisp action stream countdown --param from 10")]
    Stream(stream::Stream),
    /// Show an action or its URL, or save its code
    #[command(disable_version_flag = true)]
    Get(get::Get),
    /// List the versions of an action with their errors and latency, or delete earlier ones
    #[command(
        after_help = "To choose how many earlier versions an action keeps:\n  whisp action update hello -a keep-versions 5"
    )]
    History(history::History),
    /// Make a copy of an earlier version the current one
    Rollback(history::Rollback),
    /// Split invocations between two versions
    #[command(subcommand)]
    Canary(canary::Command),
    /// Replace an action's containers on all nodes; running calls finish first
    Restart(restart::Restart),
    /// Delete an action
    Delete {
        /// The action, as [/NAMESPACE/][PACKAGE/]NAME
        name: String,
        #[command(flatten)]
        safeguard: Safeguard,
        #[command(flatten)]
        connection: Connection,
    },
    /// List the actions of a namespace or a package
    List(List),
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Create(put) => put.run(Write::Create, &Removals::default(), Vec::new(), None),
        Command::Update { put, removals, del_annotation, canary } => {
            put.run(Write::Update, &removals, del_annotation, canary)
        }
        Command::History(history) => history.run(),
        Command::Rollback(rollback) => rollback.run(),
        Command::Canary(command) => canary::run(command),
        Command::Restart(restart) => restart.run(),
        Command::Invoke(invoke) => invoke.run(),
        Command::Map(map) => map.run(),
        Command::Stream(stream) => stream.run(),
        Command::Get(get) => get.run(),
        Command::Delete { name, safeguard, connection } => {
            let target = Target::new(&connection, Collection::Actions, &name)?;
            if target.permits_deletion(safeguard)? { target.delete() } else { Ok(()) }
        }
        Command::List(list) => list.run(Collection::Actions),
    }
}
