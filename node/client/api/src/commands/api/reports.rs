//! `api usage` and `api logs`.

use serde_json::Value;

use crate::{Connection, DEFAULT_NAMESPACE, Error, Route, commands::activation::time, output};

#[derive(Debug, clap::Args)]
pub struct Usage {
    #[command(flatten)]
    filter: Filter,
    /// Length of a period; without --since the report covers 60 minutes, 24 hours or 30 days
    #[arg(long, default_value = "hour", value_parser = ["minute", "hour", "day"])]
    interval: String,
    /// Give each API, operation or key its own rows
    #[arg(long, value_name = "PART,...", value_delimiter = ',', default_value = "api", value_parser = ["api", "operation", "key"])]
    group: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Logs {
    #[command(flatten)]
    filter: Filter,
    /// Only this status, such as 404, or this class, such as 5xx
    #[arg(long)]
    status: Option<String>,
    /// Print at most this many responses, up to 1000
    #[arg(short, long, value_name = "N", default_value_t = 50)]
    limit: u32,
}

#[derive(Debug, clap::Args)]
struct Filter {
    /// Only the API with this base path or name
    api: Option<String>,
    /// Only this operation, such as 'GET /books/{id}'
    #[arg(long)]
    operation: Option<String>,
    /// Only calls with this API key
    #[arg(long, value_name = "ID")]
    key_id: Option<String>,
    /// Begin this long ago, such as 10m or 7d
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration)]
    since: Option<u64>,
    #[command(flatten)]
    connection: Connection,
}

impl Filter {
    fn get(&self, report: &str, query: [(&str, Option<String>); 2]) -> Result<Value, Error> {
        let filters = [
            ("api", self.api.clone()),
            ("operation", self.operation.clone()),
            ("key", self.key_id.clone()),
            ("since", self.since.map(|ms| time::ago(ms).to_string())),
        ];
        let given = filters.into_iter().chain(query).filter_map(|(name, value)| Some((name, value?)));
        let route = Route::new(["namespaces", DEFAULT_NAMESPACE, report]);
        let route = given.fold(route, |route, (name, value)| route.query(name, value));
        self.connection.client()?.get(&route).map_err(|error| error.context("Unable to get the report"))
    }
}

impl Usage {
    pub(super) fn run(self) -> Result<(), Error> {
        let group: Vec<_> = self.group.iter().map(|part| part.to_lowercase()).collect();
        let query = [("interval", Some(self.interval.to_lowercase())), ("group", Some(group.join(",")))];
        let report = self.filter.get("apiusage", query)?;
        if self.filter.connection.json {
            return output::json(&report);
        }
        let row = |row: &Value| {
            let statuses = row["statuses"].as_object().into_iter().flatten();
            let statuses: Vec<_> = statuses.map(|(status, calls)| format!("{status}:{calls}")).collect();
            let mut cells = vec![time_cell(&row["start"])];
            cells.extend(group.iter().map(|part| cell(&row[part])));
            cells.extend([&row["calls"], &row["latencyMs"]["p50"], &row["latencyMs"]["p99"]].map(cell));
            cells.push(cell(&statuses.join(" ").into()));
            cells
        };
        let parts: Vec<_> = group.iter().map(|part| part.to_uppercase()).collect();
        let parts: Vec<_> = parts.iter().map(String::as_str).collect();
        let header = [&["PERIOD"][..], &parts, &["CALLS", "P50 MS", "P99 MS", "STATUSES"]].concat();
        print_table(&header, report["rows"].as_array().into_iter().flatten().map(row))
    }
}

impl Logs {
    pub(super) fn run(self) -> Result<(), Error> {
        let responses =
            self.filter.get("apilogs", [("status", self.status), ("limit", Some(self.limit.to_string()))])?;
        if self.filter.connection.json {
            return output::json(&responses);
        }
        let row = |response: &Value| {
            let cells =
                ["status", "latencyMs", "request", "key", "activationId", "error"].map(|it| cell(&response[it]));
            [time_cell(&response["time"])].into_iter().chain(cells).collect()
        };
        let header = ["TIME", "STATUS", "MS", "REQUEST", "KEY", "ACTIVATION", "ERROR"];
        print_table(&header, responses.as_array().into_iter().flatten().map(row))
    }
}

/// `value` as text that is safe for a terminal. An absent one is a dash.
pub(in crate::commands) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => output::clean(text).into_owned(),
        other => output::clean(&other.to_string()).into_owned(),
    }
}

pub(in crate::commands) fn time_cell(unix_ms: &Value) -> String {
    unix_ms.as_u64().map_or_else(|| cell(unix_ms), time::local)
}

pub(in crate::commands) fn print_table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Result<(), Error> {
    output::line(&crate::commands::table::render(header, rows))
}
