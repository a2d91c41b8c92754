//! `whisp dlq`: the dead letters of the key's namespace.

use std::{thread, time::Duration};

use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

use super::api::reports::{cell, print_table, time_cell};
use crate::{Client, Connection, DEFAULT_NAMESPACE, Error, Route, output};

/// The most characters of an error in a table.
const MAX_ERROR_CHARS: usize = 60;
/// How long `redrive --all` waits for one letter to be accepted. It outlasts a limit per minute.
const MAX_THROTTLED_WAIT: Duration = Duration::from_secs(90);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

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
    #[arg(value_name = "ID", value_parser = parse_id, required_unless_present = "all")]
    ids: Vec<String>,
    /// All dead letters of the namespace
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identified {
    activation_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedLetter {
    activation_id: String,
    /// Milliseconds since the epoch.
    failed: u64,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::List { limit, after, connection } => list(&connection, limit, after.as_deref()),
        Command::Show { id, connection } => {
            let letter = connection.client()?.get_as::<Box<RawValue>>(&route().join(&id));
            output::json(&letter.map_err(|error| error.context(format!("Unable to get dead letter {id}")))?)
        }
        Command::Redrive(selection) => selection.redrive(),
        Command::Purge(selection) => selection.purge(),
    }
}

fn list(connection: &Connection, limit: u32, after: Option<&str>) -> Result<(), Error> {
    let client = connection.client()?;
    let page = after.into_iter().fold(route().query("limit", limit), |route, id| route.query("after", id));
    if connection.json {
        return output::json(&client.get_as::<Box<RawValue>>(&page).map_err(unable_to_list)?);
    }
    // Without `payload`, which may be nested too deeply for a `Value`.
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Row {
        activation_id: Value,
        failed: Value,
        action: Value,
        attempts: Value,
        error: String,
    }
    let row = |row: Row| {
        let error: String = row.error.chars().take(MAX_ERROR_CHARS).collect();
        let cells = [row.action, row.attempts, error.into()].map(|value| cell(&value));
        [cell(&row.activation_id), time_cell(&row.failed)].into_iter().chain(cells).collect()
    };
    let rows: Vec<Row> = client.get_as(&page).map_err(unable_to_list)?;
    print_table(&["ID", "FAILED", "ACTION", "ATTEMPTS", "ERROR"], rows.into_iter().map(row))?;
    if client.get(&route().query("count", true)).map_err(unable_to_list)?["full"] == true {
        output::warning("The list is full, so new retryable work is refused; redrive or purge dead letters");
    }
    Ok(())
}

impl Selection {
    fn redrive(mut self) -> Result<(), Error> {
        let client = self.connection.client()?;
        if self.all {
            // Listed once, so that work that fails again is not redriven forever.
            let mut letters: Vec<ListedLetter> = client.get_as(&route()).map_err(unable_to_list)?;
            // The work of an ordering key fails in its order, whereas the IDs of one millisecond are in random order.
            letters.sort_by_key(|letter| letter.failed);
            self.ids = letters.into_iter().map(|letter| letter.activation_id).collect();
        }
        let mut redriven = Vec::new();
        let mut has_waited = false;
        let mut wait = |refusal: &Error, delay: Duration| {
            if !has_waited {
                output::warning(format_args!("waiting until the host accepts more work: {refusal}"));
                has_waited = true;
            }
            thread::sleep(delay);
        };
        let outcome = self.for_each("redrive", |id| {
            let post = || client.post(&route().join(id).join("redrive"), &json!({}));
            // Skipping a refused letter would let later ones of its ordering key overtake it.
            let reply = if self.all { retry_throttled(post, &mut wait) } else { post() };
            let new: Identified = reply?.json()?;
            redriven.push(json!({ "deadLetter": id, "activationId": new.activation_id }));
            self.say(&format!("redrove {id} with id {}", output::clean(&new.activation_id)))
        });
        if self.connection.json {
            output::json(&redriven)?;
        } else if self.ids.is_empty() {
            output::ok("there are no dead letters")?;
        }
        outcome
    }

    fn purge(self) -> Result<(), Error> {
        let client = self.connection.client()?;
        let mut purged = if self.all { purge_all(&client)? } else { 0 };
        let outcome = self.for_each("purge", |id| {
            client.delete(&route().join(id))?;
            purged += 1;
            self.say(&format!("purged {id}"))
        });
        if self.connection.json {
            output::json(&json!({ "purged": purged }))?;
        } else if self.all {
            output::ok(format!("purged {purged} dead letter{}", if purged == 1 { "" } else { "s" }))?;
        }
        outcome
    }

    /// Continues after an error that concerns only one letter, and then fails with its exit code.
    fn for_each(&self, verb: &str, mut act: impl FnMut(&str) -> Result<(), Error>) -> Result<(), Error> {
        let mut outcome = Ok(());
        for id in &self.ids {
            match act(id).map_err(|error| error.context(format!("Unable to {verb} dead letter {id}"))) {
                Err(error) if matches!(error.status(), Some(403 | 404 | 409)) => {
                    error.report();
                    outcome = Err(Error::Reported(error.exit_code()));
                }
                other => other?,
            }
        }
        outcome
    }

    fn say(&self, message: &str) -> Result<(), Error> {
        if self.connection.json { Ok(()) } else { output::ok(message) }
    }
}

/// Repeats `request` with exponential backoff while it gets 429, for at most [`MAX_THROTTLED_WAIT`].
fn retry_throttled<T>(
    request: impl Fn() -> Result<T, Error>,
    mut wait: impl FnMut(&Error, Duration),
) -> Result<T, Error> {
    let (mut delay, mut remaining) = (FIRST_RETRY_DELAY, MAX_THROTTLED_WAIT);
    loop {
        let refusal = match request() {
            Err(error) if error.status() == Some(429) => error,
            outcome => return outcome,
        };
        if remaining.is_zero() {
            let seconds = MAX_THROTTLED_WAIT.as_secs();
            return Err(refusal.context(format!("refused for {seconds} s, so it and the later ones stay in the list")));
        }
        wait(&refusal, delay);
        remaining -= delay;
        delay = (delay * 2).min(MAX_RETRY_DELAY).min(remaining);
    }
}

fn purge_all(client: &Client) -> Result<u64, Error> {
    let reply = client.delete(&route()).map_err(|error| error.context("Unable to purge the dead letters"))?;
    Ok(reply.json::<Value>()?["purged"].as_u64().unwrap_or(0))
}

fn route() -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "dead-letters"])
}

fn unable_to_list(error: Error) -> Error {
    error.context("Unable to list the dead letters")
}

/// Also keeps `.` from turning the path of one letter into that of all.
fn parse_id(text: &str) -> Result<String, &'static str> {
    let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then(|| text.to_ascii_lowercase()).ok_or("expected an activation ID of 32 hexadecimal digits")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ApiError;

    #[test]
    fn only_a_429_is_retried_and_not_forever() {
        for (status, expected) in [(429, MAX_THROTTLED_WAIT), (503, Duration::ZERO)] {
            let refuse = || Err::<(), Error>(ApiError { status, message: "No.".into(), code: None, hint: None }.into());
            let mut waited = Duration::ZERO;
            let error = retry_throttled(refuse, |_, delay| waited += delay).unwrap_err();
            assert_eq!((error.status(), waited), (Some(status), expected));
        }
    }
}
