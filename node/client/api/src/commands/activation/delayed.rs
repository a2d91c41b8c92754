//! `activation delayed`, and what other commands need of delayed calls.

use protocol::delay::MAX_KEY_BYTES;
use serde_json::{Value, value::RawValue};
use whisp_public_api::bodies::activations::{CancelledBatch, CancelledByKey, WaitingCall};

use super::{name_filter, time};
use crate::{
    Client, Connection, DEFAULT_NAMESPACE, Error, Name, Route,
    commands::table::{cell, print_table},
    oldest_host, output,
};

#[derive(Debug, clap::Args)]
pub struct Delayed {
    /// Only calls of this action
    name: Option<String>,
    /// Print at most this many; 0 means 200
    #[arg(short, long, value_name = "N", default_value_t = 30)]
    limit: usize,
    /// Leave out the earliest N
    #[arg(short, long, value_name = "N", default_value_t = 0)]
    skip: usize,
    #[command(flatten)]
    connection: Connection,
}

impl Delayed {
    pub fn run(self) -> Result<(), Error> {
        let limit: usize = if self.limit == 0 { 200 } else { self.limit };
        let name: Option<String> = name_filter(self.name.as_deref())?;
        let route = name.iter().fold(route(DEFAULT_NAMESPACE), |route, name| route.query("name", name));
        let client = self.connection.client()?;
        let unable = |error: Error| explain(error).context("Unable to obtain the list of delayed calls");
        if self.connection.json {
            return output::json(&client.list::<Box<RawValue>>(&route, self.skip, limit).map_err(unable)?);
        }
        let calls: Vec<WaitingCall> = client.list(&route, self.skip, limit).map_err(unable)?;
        if calls.is_empty() {
            return output::line("No delayed call is waiting. `whisp action invoke NAME --delay 3h` makes one.");
        }
        let row = |call: &WaitingCall| {
            vec![time::with_zone(call.due), cell(&call.activation_id), cell(&call.name), time::with_zone(call.created)]
        };
        print_table(&["DUE", "ID", "NAME", "CREATED"], calls.iter().map(row))?;
        if calls.len() == limit {
            output::stderr_line(&format!("The list ends after {limit} calls; --limit or --skip shows any others."));
        }
        Ok(())
    }
}

/// Fails unless the host has the routes of delayed calls. For one that it lacks, its 404 would blame the action.
pub(crate) fn require_support(client: &Client) -> Result<(), Error> {
    client.get(&route(DEFAULT_NAMESPACE).query("count", true)).map(drop).map_err(explain)
}

/// The number of waiting calls of `action`. It serves hints, so an error is none.
pub(super) fn count(client: &Client, action: &Name) -> u64 {
    let counted = client.get(&route(&action.namespace).query("name", action.relative()).query("count", true));
    counted.ok().as_ref().and_then(|body| body.get("activations")).and_then(Value::as_u64).unwrap_or(0)
}

/// Cancels all waiting calls of `action`, and adds their number to `cancelled`.
pub(super) fn cancel_all(client: &Client, action: &Name, cancelled: &mut u64) -> Result<(), Error> {
    require_support(client)?;
    let first = route(&action.namespace).query("name", action.relative());
    let mut next: Option<Route> = Some(first.clone());
    while let Some(route) = next {
        let batch: CancelledBatch = client.delete(&route)?.json()?;
        *cancelled += batch.cancelled;
        next = batch.next.map(|cursor| first.clone().query("cursor", cursor));
    }
    Ok(())
}

/// Cancels the waiting call of `action` that has `key`, and adds it to `cancelled`.
pub(super) fn cancel_key(client: &Client, action: &Name, key: &str, cancelled: &mut u64) -> Result<(), Error> {
    client.require_flow_control("--delay-key")?;
    let answer: CancelledByKey = client.delete(&route_of(action).query("key", key))?.json()?;
    *cancelled += answer.cancelled;
    Ok(())
}

pub(crate) fn parse_key(key: &str) -> Result<String, String> {
    if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
        return Err(format!("expected 1 to {MAX_KEY_BYTES} bytes"));
    }
    Ok(key.to_owned())
}

/// The route on which a call of `action` is delayed.
pub(crate) fn route_of(action: &Name) -> Route {
    action.relative().split('/').fold(route(&action.namespace), Route::join)
}

fn route(namespace: &str) -> Route {
    Route::new(["namespaces", namespace, "delayed-calls"])
}

fn explain(error: Error) -> Error {
    match error.status() {
        Some(404 | 405) => Error::Failed(oldest_host::needed_for("a delayed call")),
        _ => error,
    }
}
