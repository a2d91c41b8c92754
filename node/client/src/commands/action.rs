//! `whisp action`.

mod get;
mod invoke;
mod put;

use super::{
    entity::{Target, Write},
    listing::List,
};
use crate::{Collection, Connection, Error};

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
        /// Remove an annotation
        #[arg(long, value_name = "KEY")]
        del_annotation: Vec<String>,
    },
    /// Run an action
    #[command(after_help = "Example:\n  whisp action invoke hello --param name you --result")]
    Invoke(invoke::Invoke),
    /// Show an action or its URL, or save its code
    Get(get::Get),
    /// Delete an action
    Delete {
        /// The action, as [/NAMESPACE/][PACKAGE/]NAME
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
    /// List the actions of a namespace or a package
    List(List),
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Create(put) => put.run(Write::Create, Vec::new()),
        Command::Update { put, del_annotation } => put.run(Write::Update, del_annotation),
        Command::Invoke(invoke) => invoke.run(),
        Command::Get(get) => get.run(),
        Command::Delete { name, connection } => Target::new(&connection, Collection::Actions, &name)?.delete(),
        Command::List(list) => list.run(Collection::Actions),
    }
}
