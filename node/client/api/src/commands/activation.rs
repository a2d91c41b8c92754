//! `activation list|get|logs|result|poll|active|delayed|cancel|retry|delete`.

mod active;
mod cancel;
pub(crate) mod delayed;
pub mod delete;
pub(crate) mod exception;
pub(crate) mod fire;
mod job_notes;
mod ordering_keys;
pub(crate) mod record;
mod retry;
mod search;
pub(crate) mod steps;
pub mod time;

use std::time::Duration;

use clap::Subcommand;
use protocol::{rule_log::REFUSED_RULES, task::annotation::SKIPPED};
use serde_json::{json, value::RawValue};

use self::record::{Activation, strip_prefix};
use super::{
    logs::{self, Follower},
    property::program,
    suggest,
    table::{is_interactive, print_table},
};
use crate::{Client, Connection, Error, Scope, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List activations, the newest first
    List(List),
    /// Show the record of an activation
    Get {
        #[command(flatten)]
        which: Which,
        /// Print only this member of the record, such as response
        field: Option<String>,
        /// Print the status and the result
        #[arg(short, long)]
        summary: bool,
        /// Print the logs, without timestamps and stream names
        #[arg(short = 'g', long)]
        logs: bool,
    },
    /// Print the logs of an activation
    Logs {
        #[command(flatten)]
        which: Which,
        /// Remove timestamps and stream names
        #[arg(short = 'r', long)]
        strip: bool,
    },
    /// Print the result of an activation
    Result(Which),
    /// Print the logs of activations as they finish; `whisp logs -f` is easier to read
    Poll(Poll),
    /// List queued and running activations or their ordering keys, the oldest first
    Active(active::Active),
    /// Cancel a delayed, queued or running activation, or all of an action
    Cancel(cancel::Cancel),
    /// Start the next attempt of a failed activation now, instead of after its backoff
    Retry(retry::Retry),
    /// Delete records with their logs before they expire, which frees their disk space
    Delete(delete::Delete),
    /// List the delayed calls that wait for their time, the earliest first
    Delayed(delayed::Delayed),
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// Only activations of this action or trigger
    name: Option<String>,
    /// Print at most this many; 0 means 200
    #[arg(short, long, value_name = "N", default_value_t = 30)]
    limit: usize,
    /// Leave out the newest N
    #[arg(short, long, value_name = "N", default_value_t = 0)]
    skip: usize,
    /// Print whole records, with logs and results
    #[arg(short, long)]
    full: bool,
    #[command(flatten)]
    filters: search::Filters,
    /// Only activations that started at this time or later: an age such as 2h, a local time such as
    /// "2030-01-31 12:00", a time in RFC 3339, or milliseconds since the epoch
    #[arg(long, value_name = "TIME", value_parser = time::parse_time)]
    since: Option<u64>,
    /// Only activations that started at this time or earlier, written as for --since
    #[arg(long, visible_alias = "until", value_name = "TIME", value_parser = time::parse_end)]
    upto: Option<u64>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Which {
    /// ID of the activation, or of the request that it has answered
    #[arg(required_unless_present = "last")]
    id: Option<String>,
    /// Use the activation that started last, in place of an ID
    #[arg(short, long)]
    last: bool,
    /// Wait until the job has ended, and use its last attempt
    #[arg(short, long)]
    wait: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Poll {
    /// Only activations of this action or trigger
    name: Option<String>,
    /// Stop after this time, such as 5m; a bare number is in seconds, and 0 means never
    #[arg(short, long, value_name = "DURATION", value_parser = crate::units::seconds, default_value_t = 0)]
    exit: u64,
    /// Begin this long ago, such as 10m or 2h
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration)]
    since: Option<u64>,
    /// Begin this many seconds ago; the --since flags add up
    #[arg(long, value_name = "N")]
    since_seconds: Option<u32>,
    /// Begin this many minutes ago
    #[arg(long, value_name = "N")]
    since_minutes: Option<u32>,
    /// Begin this many hours ago
    #[arg(long, value_name = "N")]
    since_hours: Option<u32>,
    /// Begin this many days ago
    #[arg(long, value_name = "N")]
    since_days: Option<u32>,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::List(list) => list.run(),
        Command::Get { mut which, field, summary, logs } => {
            // After --last, the only positional argument is the field.
            let field = field.or_else(|| which.id.take_if(|_| which.last));
            get(&which, field.as_deref(), summary, logs)
        }
        Command::Logs { which, strip } => {
            let client = which.connection.client()?;
            print_logs(&client, &which.fetch(&client, "logs for ")?, strip, which.connection.json)
        }
        Command::Result(which) => {
            let activation = which.fetch(&which.connection.client()?, "result for ")?;
            output::line(&output::pretty(activation.result_json()))
        }
        Command::Poll(poll) => poll.run(),
        Command::Active(active) => active.run(),
        Command::Delayed(delayed) => delayed.run(),
        Command::Cancel(cancel) => cancel.run(),
        Command::Retry(retry) => retry.run(),
        Command::Delete(delete) => delete.run(),
    }
}

/// The `name` filter of a listing, for `[/NAMESPACE/][PACKAGE/]NAME`. A namespace alone filters nothing.
pub(crate) fn name_filter(text: Option<&str>) -> Result<Option<String>, Error> {
    match text.filter(|text| !text.is_empty()) {
        Some(text) if Scope::parse_namespace(Some(text)).is_err() => Ok(Some(crate::Name::parse(text)?.relative())),
        _ => Ok(None),
    }
}

impl List {
    fn run(self) -> Result<(), Error> {
        let is_search = !self.filters.is_empty();
        let mut route = if is_search { self.filters.route() } else { record::route() };
        let name = name_filter(self.name.as_deref())?;
        if let Some(name) = &name {
            route = route.query("name", name);
        }
        for (key, time) in [("since", self.since), ("upto", self.upto)] {
            if let Some(time) = time.filter(|time| *time > 0) {
                route = route.query(key, time);
            }
        }
        if self.full && !is_search {
            route = route.query("docs", true);
        }
        let client = self.connection.client()?;
        // As with wsk, 0 means one page, not a namespace's whole history.
        let records: Result<Vec<Box<RawValue>>, _> = match self.limit {
            limit if is_search => self
                .filters
                .list(&client, &route, self.skip, limit)
                .and_then(|found| if self.full { search::records(&client, &found) } else { Ok(found) }),
            0 => client.get_as(&route.query("limit", 0).query("skip", self.skip)),
            limit => client.list(&route, self.skip, limit),
        };
        let records = records.map_err(|error| error.context("Unable to obtain the list of activations"))?;
        if self.connection.json {
            return output::json(&records);
        }
        let activations = records.iter().map(|json| Activation::parse(json)).collect::<Result<Vec<_>, _>>()?;
        if let Some(name) = name.filter(|_| activations.is_empty()) {
            suggest::warn_of_filter(&client, &name);
        }
        if !self.full {
            let has_table = is_interactive() || (self.filters.concern_http() && !activations.is_empty());
            return if has_table { self.print(&activations) } else { output::line(&table(&activations)) };
        }
        output::line(&output::bold("activations"))?;
        activations.iter().try_for_each(|activation| output::line(&activation.pretty()))
    }

    fn print(&self, activations: &[Activation]) -> Result<(), Error> {
        if !activations.is_empty() {
            return print_list(activations);
        }
        output::line(match (self.since, self.upto) {
            (Some(since), Some(upto @ 1..)) if upto < since => {
                "No activation can match, because --upto is before --since."
            }
            (None, None) if self.filters.is_empty() => {
                "No finished activations were found. `whisp activation active` lists the unfinished ones."
            }
            _ => "No recorded activation matches.",
        })
    }
}

fn print_list(activations: &[Activation]) -> Result<(), Error> {
    const COLUMNS: [&str; 7] = ["STARTED", "ID", "NAME", "VERSION", "STATUS", "HTTP", "DURATION"];
    let has_http = activations.iter().any(|activation| activation.http_status().is_some());
    let is_shown = |column: &&str| has_http || *column != "HTTP";
    let row = |activation: &Activation| {
        let duration = time::duration(activation.duration);
        // The record of a trigger says nothing about the actions that it started.
        let (status, duration) = match activation.annotation("initTime") {
            _ if activation.annotation(REFUSED_RULES).is_some() => ("event dropped", "-".to_owned()),
            _ if activation.end == 0 && activation.annotation(SKIPPED).is_some() => ("skipped", "-".to_owned()),
            _ if activation.end == 0 && activation.status_code == 0 => ("fired", "-".to_owned()),
            Some(_) => (activation.short_status(), format!("{duration} (cold)")),
            None => (activation.short_status(), duration),
        };
        let Activation { start, activation_id, version, .. } = activation;
        let http = activation.http_status().map_or_else(|| "-".to_owned(), |status| status.to_string());
        let cells: [&str; 7] =
            [&time::local(*start), activation_id, activation.path(), version, status, &http, &duration];
        let shown = COLUMNS.iter().zip(cells).filter(|(column, _)| is_shown(column));
        shown.map(|(_, cell)| output::clean(cell).into_owned()).collect()
    };
    let columns: Vec<&str> = COLUMNS.into_iter().filter(is_shown).collect();
    print_table(&columns, activations.iter().map(row))
}

/// The columns of `wsk`, which scripts cut by position. Without activations it prints an empty line.
fn table(activations: &[Activation]) -> String {
    let kind = |activation: &Activation| output::clean(activation.kind().unwrap_or("unknown")).into_owned();
    let Some(kind_width) = activations.iter().map(|activation| kind(activation).len().max(4)).max() else {
        return String::new();
    };
    let status_width = activations.iter().map(|activation| activation.short_status().len()).max().unwrap_or(0);
    let line = |[time, id, kind, start, duration, status, entity]: [&str; 7]| {
        format!("{time:19} {id:32} {kind:kind_width$} {start:5} {duration:10} {status:status_width$} {entity}")
    };
    let mut text = output::bold(&line(["Datetime", "Activation ID", "Kind", "Start", "Duration", "Status", "Entity"]));
    for activation in activations {
        let Activation { start, end, duration, .. } = activation;
        text.push('\n');
        text.push_str(&output::clean(&line([
            &time::local(*start),
            &activation.activation_id,
            &kind(activation),
            if activation.annotation("initTime").is_some() { "cold" } else { "warm" },
            &time::duration(if *duration == 0 { 0 } else { end.saturating_sub(*start) }),
            activation.short_status(),
            &entity(activation),
        ])));
    }
    text
}

/// What ran, as `NAMESPACE/[PACKAGE/]NAME:VERSION`. `wsk` shows the caller's namespace instead, and no package.
fn entity(activation: &Activation) -> String {
    let Activation { namespace, name, version, .. } = activation;
    match activation.annotation("path").and_then(|path| path.as_str()) {
        Some(path) if program() != "wsk" => format!("{path}:{version}"),
        _ => format!("{}/{}:{}", shorten(namespace, 20), shorten(name, 30), shorten(version, 20)),
    }
}

/// Replaces the middle of `text` with `...` to fit it into `width`, an even number of characters.
fn shorten(text: &str, width: usize) -> String {
    let characters: Vec<char> = text.chars().collect();
    if characters.len() <= width {
        return text.to_owned();
    }
    characters[..width / 2].iter().chain(&['.'; 3]).chain(&characters[characters.len() - width / 2 + 3..]).collect()
}

impl Which {
    /// `part` names what the user asked for in an error, such as `logs for `.
    fn fetch(&self, client: &Client, part: &str) -> Result<Activation, Error> {
        let id = match (&self.id, self.last) {
            (Some(_), true) => return Err(Error::Failed("Give an activation ID or --last, not both".to_owned())),
            (Some(id), false) => id.trim().to_owned(),
            (None, _) => last_id(client).map_err(|error| error.context(format!("Unable to get {part}activation")))?,
        };
        if matches!(id.as_str(), "" | "." | "..") {
            // The request would go to the listing instead.
            return Err(Error::Failed(format!("'{id}' is not an activation ID; see `whisp activation list`")));
        }
        let record = if self.wait { job_notes::await_outcome(client, &id) } else { job_notes::fetch(client, &id) };
        record.map_err(|error| error.context(format!("Unable to get {part}activation '{id}'")))
    }
}

fn last_id(client: &Client) -> Result<String, Error> {
    let newest = client.list::<Activation>(&record::route(), 0, 1)?.pop();
    let none = || Error::Failed("Activation list does not contain any activations.".to_owned());
    Ok(newest.ok_or_else(none)?.activation_id)
}

fn get(which: &Which, field: Option<&str>, summary: bool, logs: bool) -> Result<(), Error> {
    let member = |activation: &Activation, field: &str| {
        activation.pretty_field(field).ok_or_else(|| Error::Failed(format!("Invalid field filter '{field}'.")))
    };
    // A wrong field is reported before any request.
    field.map(|field| member(&Activation::default(), field)).transpose()?;
    let client = which.connection.client()?;
    let (activation, json) = (which.fetch(&client, "")?, which.connection.json);
    let id = output::bold(&activation.activation_id);
    match field {
        _ if summary && json => output::line(&member(&activation, "response")?),
        _ if summary => {
            let Activation { namespace, name, response, end, .. } = &activation;
            let (status, time) = (&response.status, time::local_as(*end, "%Y-%m-%d %H:%M:%S %z %Z"));
            output::line(&output::clean(&format!("activation result for '/{namespace}/{name}' ({status} at {time})")))?;
            output::line(&output::pretty(activation.result_json()))?;
            steps::report_failure(&client, &activation);
            fire::explain(&activation);
            Ok(())
        }
        _ if logs => print_logs(&client, &activation, true, json),
        Some(field) => {
            if !json {
                output::ok(format_args!("got activation {id}, displaying field {}", output::bold(field)))?;
            }
            output::line(&member(&activation, field)?)
        }
        None if json => output::line(&output::pretty(&activation.json)),
        None => {
            output::ok(format_args!("got activation {id}"))?;
            output::line(&activation.pretty())?;
            fire::explain(&activation);
            Ok(())
        }
    }
}

fn print_logs(client: &Client, activation: &Activation, strip: bool, json: bool) -> Result<(), Error> {
    let mut lines = activation.logs.iter().map(|line| if strip { strip_prefix(line) } else { line });
    if json {
        return output::json(&json!({ "logs": lines.collect::<Vec<_>>() }));
    }
    if is_interactive() && !activation.steps().is_empty() {
        return steps::print_all(client, activation);
    }
    lines.try_for_each(|line| output::line(&output::stdout_log_text(line)))?;
    steps::report_failure(client, activation);
    if activation.steps().is_empty() && !crate::platform::is_wsk() {
        exception::lines(activation).iter().for_each(|line| output::stderr_line(&output::stderr_log_text(line)));
    }
    Ok(())
}

impl Poll {
    fn run(self) -> Result<(), Error> {
        let (client, name) = (self.connection.client()?, name_filter(self.name.as_deref())?);
        let units =
            [(self.since_seconds, 1), (self.since_minutes, 60), (self.since_hours, 3600), (self.since_days, 86_400)];
        let seconds: u64 = units.iter().map(|(count, seconds)| u64::from(count.unwrap_or(0)) * seconds).sum();
        let follower = match self.since.unwrap_or(0).saturating_add(seconds * 1000) {
            0 => Follower::from_now(&client, name.as_deref())?,
            ms => Follower::since(name.as_deref(), time::ago(ms)),
        };
        let limit = (self.exit > 0).then(|| Duration::from_secs(self.exit));
        if self.connection.json {
            return follower.follow(&client, limit, logs::print_json);
        }
        output::line("Enter Ctrl-c to exit.\nPolling for activation logs")?;
        follower.follow(&client, limit, |activation| {
            let (name, id) = (output::clean(&activation.name), output::clean(&activation.activation_id));
            output::line(&format!("\nActivation: '{name}' ({id})"))?;
            output::json(&activation.logs)
        })
    }
}
