//! `whisp notify incidents` and `whisp notify dismiss`.

use protocol::incident::shorten;
use serde_json::Value;
use whisp_client::{
    Connection, DEFAULT_NAMESPACE, Error, Route,
    commands::table::{cell, print_table, time_cell},
    output,
};
use whisp_public_api::bodies::{Received, monitoring::IncidentSummary};

use super::apis::explain;

/// `--json` has the whole message.
const MAX_ERROR_BYTES: usize = 160;

pub(super) fn list(connection: &Connection) -> Result<(), Error> {
    let incidents = connection.client()?.get_as(&route());
    let incidents: Vec<Received<IncidentSummary>> =
        incidents.map_err(|error| explain("Unable to list the incidents", error))?;
    if connection.json {
        return output::json(&incidents);
    }
    if incidents.is_empty() {
        return output::line("There are no open incidents.");
    }
    print_table(&["NAME", "KIND", "COUNT", "SINCE", "ERROR"], incidents.iter().map(row))
}

pub(super) fn dismiss(connection: &Connection, name: &str) -> Result<(), Error> {
    let reply = connection.client()?.delete(&route().query("name", name));
    let dismissed: Value = reply.map_err(|error| error.context("Unable to dismiss the incident"))?.json()?;
    if connection.json {
        output::json(&dismissed)
    } else {
        output::ok(format_args!("dismissed the incidents of {name}"))
    }
}

fn route() -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "incidents"])
}

fn row(incident: &Received<IncidentSummary>) -> Vec<String> {
    let kind = incident.process.as_ref().filter(|_| incident.kind == "work").unwrap_or(&incident.kind);
    let error = shorten(&cell(&incident.message), MAX_ERROR_BYTES);
    vec![cell(&incident.name), cell(kind), cell(&incident.count), time_cell(incident.since), error]
}
