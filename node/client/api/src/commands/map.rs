//! `whisp map`, and `whisp action map`.
//!
//! | Module | Job |
//! | --- | --- |
//! | `inputs` | Checks a file of inputs, and spools it |
//! | `start` | Uploads the inputs and starts the map, or reruns one |
//! | `results` | Writes the results, in input order or as they come |
//! | `stall` | Says what a map waits for while it is followed |
//! | `items` | What the commands for activations need to know about maps |
//! | `reducer` | Waits for the action of `--then` |
//! | `failure` | The first failed input in the summary |
//! | `status` | A map's status as text |
//! | `api` | The requests, which are repeated while the host is unavailable |
//! | `interrupt` | What Ctrl-C prints |

mod api;
mod failure;
mod inputs;
mod interrupt;
pub(super) mod items;
mod reducer;
mod results;
mod stall;
mod start;
mod status;

pub(super) use self::start::Start;
use protocol::map::MapState;

use self::{api::Maps, interrupt::Interrupt, results::Line, status::Status};
use super::table::print_table;
use crate::{Connection, Error, output};

/// The exit codes of `whisp action invoke` for the same outcomes.
const FAILED: u8 = 246;
const UNFINISHED: u8 = 202;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Run an action on each of many inputs; the same as `whisp action map`
    Start(Box<Start>),
    /// List the maps, newest first
    List {
        /// List at most N; 0 lists all
        #[arg(short, long, value_name = "N", default_value_t = 30)]
        limit: usize,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show a map's progress and settings, and what it waits for
    #[command(aliases = ["get", "show"])]
    Status(Selected),
    /// Print the results as JSON Lines, in the order of the inputs
    Results {
        #[command(flatten)]
        selection: results::Selection,
        #[command(flatten)]
        map: Selected,
    },
    /// Stop a map, and keep the results that it has
    Cancel(Selected),
    /// Run the failed and skipped inputs on the action's current version, or a failed reducer, and print all results
    Rerun(start::Rerun),
    /// Delete maps with their inputs and results
    Delete {
        /// The maps' IDs
        #[arg(value_name = "ID", value_parser = parse_id, required = true)]
        ids: Vec<String>,
        #[command(flatten)]
        connection: Connection,
    },
}

/// One map on a host.
#[derive(Debug, clap::Args)]
pub struct Selected {
    /// The map's ID
    #[arg(value_parser = parse_id)]
    id: String,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Start(start) => start.run(),
        Command::List { limit, connection } => list(&connection, limit),
        Command::Status(map) => show(&map),
        Command::Results { selection, map } => {
            let maps = Maps::new(map.connection.client()?);
            results::write(&maps, &map.id, selection, Line::of(&map.connection), &Interrupt::listen()?)
        }
        Command::Cancel(map) => cancel(&map),
        Command::Rerun(rerun) => rerun.run(),
        Command::Delete { ids, connection } => delete(&connection, &ids),
    }
}

fn list(connection: &Connection, limit: usize) -> Result<(), Error> {
    let limit = if limit == 0 { usize::MAX } else { limit };
    let listed = Maps::new(connection.client()?).list(limit);
    let listed = listed.map_err(|error| error.context("Unable to list the maps"))?;
    if connection.json {
        return output::json(&listed);
    }
    print_table(&Status::COLUMNS, listed.iter().map(Status::row))
}

fn show(Selected { id, connection }: &Selected) -> Result<(), Error> {
    let maps = Maps::new(connection.client()?);
    let status = maps.status(id).map_err(unable("get", id))?;
    if connection.json {
        return output::json(&status);
    }
    let invoked = status.reducer().zip(status.reducer_activation());
    let outcome = invoked.map(|(name, first)| reducer::describe(&maps, &name, &first)).transpose();
    output::line(&status.details(outcome.map_err(unable("get the reducer of", id))?))
}

fn cancel(Selected { id, connection }: &Selected) -> Result<(), Error> {
    let status = Maps::new(connection.client()?).cancel(id).map_err(unable("cancel", id))?;
    match status.state {
        _ if connection.json => output::json(&status),
        MapState::Succeeded | MapState::Failed => {
            output::ok(format_args!("map {id} had already ended: {}", status.counts()))
        }
        _ => output::ok(format_args!("cancelled map {id}")),
    }
}

/// A map that is missing or running does not keep the others from being deleted.
fn delete(connection: &Connection, ids: &[String]) -> Result<(), Error> {
    let maps = Maps::new(connection.client()?);
    let mut deleted = Vec::new();
    let mut outcome = Ok(());
    for id in ids {
        match maps.delete(id).map_err(unable("delete", id)) {
            Ok(status) => deleted.push(status),
            Err(error) => {
                error.report();
                outcome = Err(Error::Reported(error.exit_code()));
                if !matches!(error.status(), Some(404 | 409)) {
                    break;
                }
            }
        }
    }
    if connection.json {
        return outcome.and(output::json(&deleted));
    }
    let confirm = |status: &Status| output::ok(format_args!("deleted map {}", output::clean(&status.id)));
    outcome.and(deleted.iter().try_for_each(confirm))
}

fn unable(verb: &str, id: &str) -> impl Fn(Error) -> Error + use<> {
    let context = format!("Unable to {verb} map {id}");
    move |error| error.context(&context)
}

fn parse_id(text: &str) -> Result<String, &'static str> {
    super::dlq::parse_id(text.trim()).map_err(|_| "expected a map's ID of 32 hexadecimal digits; see `whisp map list`")
}
