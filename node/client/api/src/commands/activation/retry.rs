//! `activation retry`.

use serde_json::json;
use whisp_public_api::bodies::activations::AcceptedActivation;

use super::{
    cancel::{list_active, parse_id},
    record,
};
use crate::{
    ApiError, Client, Connection, Error, Name,
    output::{self, bold},
};

const HINT: &str = "`whisp activation active` shows what is in backoff, and `whisp dlq list` what has no retries left";

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  whisp activation retry --all copy")]
pub struct Retry {
    /// ID of any attempt of the activation
    #[arg(value_parser = parse_id, required_unless_present = "all")]
    id: Option<String>,
    /// Retry all activations of this action that are in backoff
    #[arg(long, value_name = "ACTION", conflicts_with = "id")]
    all: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl Retry {
    pub fn run(self) -> Result<(), Error> {
        match (&self.id, &self.all) {
            (Some(id), _) => self.retry_one(id),
            (None, Some(action)) => self.retry_all(action),
            (None, None) => unreachable!("clap requires one of the two"),
        }
    }

    fn retry_one(&self, id: &str) -> Result<(), Error> {
        let attempt = retry(&self.connection.client()?, id)?;
        if self.connection.json {
            return output::json(&attempt);
        }
        output::ok(format_args!("retrying activation {id} with id {}", bold(&attempt.activation_id)))
    }

    fn retry_all(&self, action: &str) -> Result<(), Error> {
        let client = self.connection.client()?;
        let active = list_active(&client, &Name::parse(action)?);
        let active = active.map_err(|error| error.context(format!("Unable to list the activations of '{action}'")))?;
        let mut attempts = Vec::new();
        for item in active.iter().filter(|item| item.due.is_some()) {
            match retry(&client, &item.activation_id) {
                // Its backoff has ended meanwhile.
                Err(error) if error.status() == Some(409) => {}
                attempt => attempts.push(attempt?),
            }
        }
        if attempts.is_empty() {
            return Err(Error::Failed(format!("'{action}' has nothing to retry; {HINT}")));
        }
        if self.connection.json {
            return output::json(&attempts);
        }
        output::ok(format_args!("retrying {} of {}", output::counted(attempts.len(), "activation"), bold(action)))
    }
}

fn retry(client: &Client, id: &str) -> Result<AcceptedActivation, Error> {
    let reply = client.post(&record::route().join(id).join("retry"), &json!({})).map_err(|mut error| {
        if let Error::Api(error @ ApiError { status: 404 | 409, .. }) = &mut error {
            error.hint = Some(HINT.to_owned());
        }
        error.context(format!("Unable to retry activation '{id}'"))
    });
    reply?.json()
}
