//! `whisp dlq`: the dead letters of the key's namespace.

mod filters;
mod redrive_all;

use std::{thread, time::Duration};

use serde_json::{Value, json, value::RawValue};
use whisp_public_api::bodies::{
    activations::AcceptedActivation,
    dead_letters::{DeadLetterCount, DeadLetterDocument, PurgedDeadLetters},
};

use self::{filters::Filters, redrive_all::redrive_all};
use super::table::{cell, print_table, time_cell};
use crate::{Client, Connection, DEFAULT_NAMESPACE, Error, Route, output};

/// The most characters of an error in a table.
const MAX_ERROR_CHARS: usize = 60;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the dead letters, oldest first
    List {
        /// List at most N; 0 lists all
        #[arg(short, long, value_name = "N", default_value_t = 0)]
        limit: u32,
        /// Begin after this dead letter
        #[arg(long, value_name = "ID", value_parser = parse_id)]
        after: Option<String>,
        #[command(flatten)]
        filters: Filters,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show a dead letter with its payload
    Show {
        /// The activation ID of its first attempt
        #[arg(value_parser = parse_id)]
        id: String,
        #[command(flatten)]
        connection: Connection,
    },
    /// Run the work of dead letters again, and remove them from the list
    Redrive(Selection),
    /// Delete dead letters with their payloads
    Purge(Selection),
}

#[derive(Debug, clap::Args)]
pub struct Selection {
    /// The activation IDs of their first attempts
    #[arg(value_name = "ID", value_parser = parse_id, required_unless_present_any = ["all", "filters"], conflicts_with = "filters")]
    ids: Vec<String>,
    /// All dead letters of the namespace, unless other flags select some
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    #[command(flatten)]
    filters: Filters,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::List { limit, after, filters, connection } => list(&connection, &filters, limit, after.as_deref()),
        Command::Show { id, connection } => {
            let letter = connection.client()?.get_as::<Box<RawValue>>(&route().join(&id));
            output::json(&letter.map_err(|error| error.context(format!("Unable to get dead letter {id}")))?)
        }
        Command::Redrive(selection) => selection.redrive(),
        Command::Purge(selection) => selection.purge(),
    }
}

fn list(connection: &Connection, filters: &Filters, limit: u32, after: Option<&str>) -> Result<(), Error> {
    let client = connection.client()?;
    let page =
        after.into_iter().fold(filters.route(&client)?.query("limit", limit), |route, id| route.query("after", id));
    if connection.json {
        return output::json(&client.get_as::<Box<RawValue>>(&page).map_err(unable_to_list)?);
    }
    let row = |row: DeadLetterDocument| {
        // A JavaScript exception is stored as an object.
        let exception: Value = serde_json::from_str(&row.error).unwrap_or_default();
        let error: String = exception["message"].as_str().unwrap_or(&row.error).chars().take(MAX_ERROR_CHARS).collect();
        vec![cell(&row.activation_id), time_cell(row.failed), cell(&row.action), cell(&row.attempts), cell(&error)]
    };
    let rows: Vec<DeadLetterDocument> = client.get_as(&page).map_err(unable_to_list)?;
    print_table(&["ID", "FAILED", "ACTION", "ATTEMPTS", "ERROR"], rows.into_iter().map(row))?;
    warn_of_limits(client.get_as(&route().query("count", true)).map_err(unable_to_list)?);
    Ok(())
}

fn warn_of_limits(count: DeadLetterCount) {
    if count.full && count.functions.is_none() {
        output::warning("The list is full, so new retryable work is refused; redrive or purge dead letters");
    }
    for function in count.functions.into_iter().flatten().filter(|it| it.full || it.dropped > 0) {
        let consequence = match (function.expires, function.full) {
            (false, _) => "is at its limit of dead letters, so its new work is refused".to_owned(),
            (true, true) if function.dropped == 0 => {
                "is at its limit of dead letters, so it keeps no further input".to_owned()
            }
            (true, _) => format!(
                "has lost the input of {} at its limit of dead letters",
                output::counted(function.dropped, "failed call")
            ),
        };
        output::warning(format_args!("{} {consequence}; redrive or purge them", cell(&function.name)));
    }
}

impl Selection {
    fn redrive(self) -> Result<(), Error> {
        let client = self.connection.client()?;
        // Listed once, so that work that fails again is not redriven forever.
        let letters: Vec<DeadLetterDocument> = if self.ids.is_empty() {
            client.get_as(&self.filters.route(&client)?.query("orderingKeys", true)).map_err(unable_to_list)?
        } else {
            Vec::new()
        };
        let mut redriven = Vec::new();
        let mut has_waited = false;
        let wait = |refusal: &Error, delay: Duration| {
            if !has_waited {
                output::warning(format_args!("waiting until the host accepts more work: {}", refusal.root()));
                has_waited = true;
            }
            thread::sleep(delay);
        };
        let mut outcome = Ok(());
        let mut redrive = |id: &str| {
            for_letter("redrive", id, &mut outcome, || {
                let new: AcceptedActivation = client.post(&route().join(id).join("redrive"), &json!({}))?.json()?;
                redriven.push(json!({ "deadLetter": id, "activationId": new.activation_id }));
                self.say(&format!("redrove {id} with id {}", cell(&new.activation_id)))
            })
        };
        let ended = if self.ids.is_empty() {
            redrive_all(&letters, redrive, wait)
        } else {
            self.ids.iter().try_for_each(|id| redrive(id))
        };
        if self.connection.json {
            output::json(&redriven)?;
        } else if self.ids.is_empty() && letters.is_empty() {
            output::ok(if self.filters.is_empty() { "there are no dead letters" } else { "no dead letter matches" })?;
        }
        ended.and(outcome)
    }

    fn purge(self) -> Result<(), Error> {
        let client = self.connection.client()?;
        let mut purged = if self.ids.is_empty() { purge_all(&client, &self.filters)? } else { 0 };
        let mut outcome = Ok(());
        let ended = self.ids.iter().try_for_each(|id| {
            for_letter("purge", id, &mut outcome, || {
                client.delete(&route().join(id))?;
                purged += 1;
                self.say(&format!("purged {id}"))
            })
        });
        if self.connection.json {
            output::json(&PurgedDeadLetters { purged })?;
        } else if self.ids.is_empty() {
            output::ok(format!("purged {}", output::counted(purged, "dead letter")))?;
        }
        ended.and(outcome)
    }

    fn say(&self, message: &str) -> Result<(), Error> {
        if self.connection.json { Ok(()) } else { output::ok(message) }
    }
}

/// Reports an error that concerns only the letter `id`, and leaves its exit code in `outcome`. Returns any other error.
fn for_letter(
    verb: &str,
    id: &str,
    outcome: &mut Result<(), Error>,
    act: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    match act().map_err(|error| error.context(format!("Unable to {verb} dead letter {id}"))) {
        Err(error) if matches!(error.status(), Some(403 | 404 | 409)) => {
            error.report();
            *outcome = Err(Error::Reported(error.exit_code()));
            Ok(())
        }
        other => other,
    }
}

fn purge_all(client: &Client, filters: &Filters) -> Result<u64, Error> {
    let reply =
        client.delete(&filters.route(client)?).map_err(|error| error.context("Unable to purge the dead letters"))?;
    Ok(reply.json::<PurgedDeadLetters>()?.purged)
}

fn route() -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "dead-letters"])
}

fn unable_to_list(error: Error) -> Error {
    error.context("Unable to list the dead letters")
}

/// Also keeps `.` from turning the path of one letter into that of all.
pub(super) fn parse_id(text: &str) -> Result<String, &'static str> {
    let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then(|| text.to_ascii_lowercase()).ok_or("expected an activation ID of 32 hexadecimal digits")
}
