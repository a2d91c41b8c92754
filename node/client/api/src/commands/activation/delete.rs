//! `activation delete`, and what it shares with the operator's command.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use clap::builder::NonEmptyStringValueParser;
use serde_json::json;
use whisp_public_api::bodies::activations::DeletedRecords;

use super::time;
use crate::{Connection, DEFAULT_NAMESPACE, Error, Name, Route, commands::logs::parse_until, confirm, output, signals};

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
    pub upto: u64,
    /// Count the records, and delete none
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation on a terminal
    #[arg(long)]
    yes: bool,
}

impl RecordSelection {
    /// Whether [`Self::approve`] needs the number of the records.
    pub fn shows_count(&self) -> bool {
        self.dry_run || !self.yes && confirm::is_possible()
    }

    /// Whether to delete the records, of which there are `count`. False after a dry run, whose result is printed.
    pub fn approve(&self, count: Option<u64>, json: bool) -> Result<bool, Error> {
        match self.dry_run {
            true if json => output::json(&json!({ "records": count }))?,
            true => output::line(&format!("would delete {}", self.records(count)))?,
            false if self.yes || count == Some(0) => {}
            false => confirm::on_terminal(&format!("Delete {}?", self.records(count)))?,
        }
        Ok(!self.dry_run)
    }

    /// Repeats `request`, which takes the latest start, until no record is left. Returns the sum. After Ctrl-C, the
    /// process ends with the current request, so that it can say how many records are gone.
    pub fn delete<E>(&self, request: impl Fn(u64) -> Result<DeletedRecords, E>) -> Result<DeletedRecords, E> {
        let is_interrupted = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_interrupted);
        let listening = signals::on_stop(move || {
            // A second signal does not wait for a host that hangs.
            if flag.swap(true, Ordering::SeqCst) {
                std::process::exit(signals::INTERRUPTED);
            }
        });
        if let Err(error) = listening {
            output::warning(format_args!("Ctrl-C will not say what was deleted: {error}"));
        }
        let mut sum = DeletedRecords { deleted: 0, next: Some(self.upto) };
        while let Some(upto) = sum.next {
            if is_interrupted.load(Ordering::SeqCst) {
                output::stderr_line(&format!(
                    "interrupted: deleted {}, the newest first; the others stay",
                    self.records(Some(sum.deleted))
                ));
                std::process::exit(signals::INTERRUPTED);
            }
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
        let hint = if done.deleted == 0 { "; newer records stay, and `--older-than 0s` deletes all" } else { "" };
        format!("deleted {}{hint}", self.records(Some(done.deleted)))
    }

    fn records(&self, count: Option<u64>) -> String {
        let records = match count {
            None => "the records".to_owned(),
            Some(1) => "1 record".to_owned(),
            Some(count) => format!("{count} records"),
        };
        let scope = self.name.as_ref().map(|name| format!(" of {}", output::clean(name))).unwrap_or_default();
        format!("{records}{scope} that started up to {}", time::local(self.upto))
    }
}

impl Delete {
    pub fn run(self) -> Result<(), Error> {
        let client = self.connection.client()?;
        let name = self.selection.name.as_deref().map(Name::parse).transpose()?;
        let route_of = |collection| match &name {
            Some(name) => Route::new(["namespaces", &name.namespace, collection]).query("name", name.relative()),
            None => Route::new(["namespaces", DEFAULT_NAMESPACE, collection]),
        };
        let count = || {
            let counted = client.get(&route_of("activations").query("upto", self.selection.upto).query("count", true));
            counted.map_err(|error| error.context("Unable to count the records"))
        };
        let count = self.selection.shows_count().then(count).transpose()?.and_then(|body| body["activations"].as_u64());
        if !self.selection.approve(count, self.connection.json)? {
            return Ok(());
        }
        let route = route_of("records");
        let done = self.selection.delete(|upto| client.delete(&route.clone().query("upto", upto))?.json());
        let done = done.map_err(|error| error.context("Unable to delete the records"))?;
        if self.connection.json { output::json(&done) } else { output::ok(self.selection.describe(done)) }
    }
}
