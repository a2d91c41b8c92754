//! `activation delete`, and what it shares with the operator's command.

use clap::builder::NonEmptyStringValueParser;
use whisp_public_api::bodies::activations::DeletedRecords;

use super::time;
use crate::{Connection, DEFAULT_NAMESPACE, Error, Name, Route, commands::logs::parse_until, output};

#[derive(Debug, clap::Args)]
pub struct Delete {
    #[command(flatten)]
    selection: RecordSelection,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("which").args(["name", "all"]).required(true))]
pub struct RecordSelection {
    /// Only the records of this action or trigger, even if it has been deleted
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub name: Option<String>,
    /// The records of all actions and triggers
    #[arg(long)]
    all: bool,
    /// Delete those that started at this time or earlier: an age such as 2h or 0s, or a time as in `activation list`
    #[arg(long, visible_alias = "older-than", value_name = "TIME", value_parser = parse_until)]
    upto: u64,
}

impl RecordSelection {
    /// Repeats `request`, which takes the latest start, until no record is left. Returns the sum.
    pub fn delete<E>(&self, request: impl Fn(u64) -> Result<DeletedRecords, E>) -> Result<DeletedRecords, E> {
        let mut sum = DeletedRecords { deleted: 0, next: Some(self.upto) };
        while let Some(upto) = sum.next {
            let step = request(upto).inspect_err(|_| {
                if sum.deleted > 0 {
                    output::warning(format_args!(
                        "{} records are deleted; run the command again for the rest",
                        sum.deleted
                    ));
                }
            })?;
            sum = DeletedRecords { deleted: sum.deleted + step.deleted, next: step.next };
        }
        Ok(sum)
    }

    pub fn describe(&self, done: DeletedRecords) -> String {
        let noun = if done.deleted == 1 { "record" } else { "records" };
        let scope = self.name.as_ref().map(|name| format!(" of {}", output::clean(name))).unwrap_or_default();
        let hint = if done.deleted == 0 { "; newer records stay, and `--older-than 0s` deletes all" } else { "" };
        format!("deleted {} {noun}{scope} that started up to {}{hint}", done.deleted, time::local(self.upto))
    }
}

impl Delete {
    pub fn run(self) -> Result<(), Error> {
        let client = self.connection.client()?;
        let route = match self.selection.name.as_deref().map(Name::parse).transpose()? {
            Some(name) => Route::new(["namespaces", &name.namespace, "records"]).query("name", name.relative()),
            None => Route::new(["namespaces", DEFAULT_NAMESPACE, "records"]),
        };
        let done = self.selection.delete(|upto| client.delete(&route.clone().query("upto", upto))?.json());
        let done = done.map_err(|error| error.context("Unable to delete the records"))?;
        if self.connection.json { output::json(&done) } else { output::ok(self.selection.describe(done)) }
    }
}
