//! `api usage` and `api logs`.

use serde::de::DeserializeOwned;
use whisp_public_api::bodies::{
    Received,
    apis::{ApiResponse, ApiUsage, ApiUsageRow},
};

use crate::commands::table::{cell, print_table, time_cell};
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
    fn get<T: DeserializeOwned>(&self, report: &str, query: [(&str, Option<String>); 2]) -> Result<Received<T>, Error> {
        let filters = [
            ("api", self.api.clone()),
            ("operation", self.operation.clone()),
            ("key", self.key_id.clone()),
            ("since", self.since.map(|ms| time::ago(ms).to_string())),
        ];
        let given = filters.into_iter().chain(query).filter_map(|(name, value)| Some((name, value?)));
        let route = Route::new(["namespaces", DEFAULT_NAMESPACE, report]);
        let route = given.fold(route, |route, (name, value)| route.query(name, value));
        self.connection.client()?.get_as(&route).map_err(|error| error.context("Unable to get the report"))
    }
}

impl Usage {
    pub(super) fn run(self) -> Result<(), Error> {
        let group: Vec<_> = self.group.iter().map(|part| part.to_lowercase()).collect();
        let query = [("interval", Some(self.interval.to_lowercase())), ("group", Some(group.join(",")))];
        let report: Received<ApiUsage> = self.filter.get("apiusage", query)?;
        if self.filter.connection.json {
            return output::json(&report);
        }
        let row = |ApiUsageRow { start, series, totals }: &ApiUsageRow| {
            let statuses: Vec<_> = totals.statuses.iter().map(|(status, calls)| format!("{status}:{calls}")).collect();
            let part = |part: &String| match part.as_str() {
                "api" => cell(&series.api),
                "operation" => cell(&series.operation),
                _ => cell(&series.key),
            };
            let mut cells = vec![time_cell(*start)];
            cells.extend(group.iter().map(part));
            cells.extend([cell(&totals.calls), cell(&totals.latency_ms.p50), cell(&totals.latency_ms.p99)]);
            cells.push(cell(&statuses.join(" ")));
            cells
        };
        let parts: Vec<_> = group.iter().map(|part| part.to_uppercase()).collect();
        let parts: Vec<_> = parts.iter().map(String::as_str).collect();
        let header = [&["PERIOD"][..], &parts, &["CALLS", "P50 MS", "P99 MS", "STATUSES"]].concat();
        print_table(&header, report.rows.iter().map(row))
    }
}

impl Logs {
    pub(super) fn run(self) -> Result<(), Error> {
        let responses: Received<Vec<ApiResponse>> =
            self.filter.get("apilogs", [("status", self.status), ("limit", Some(self.limit.to_string()))])?;
        if self.filter.connection.json {
            return output::json(&responses);
        }
        let row = |it: &ApiResponse| {
            vec![
                time_cell(it.time),
                cell(&it.status),
                cell(&it.latency_ms),
                cell(&it.request),
                cell(&it.series.key),
                cell(&it.activation_id),
                cell(&it.error),
            ]
        };
        let header = ["TIME", "STATUS", "MS", "REQUEST", "KEY", "ACTIVATION", "ERROR"];
        print_table(&header, responses.iter().map(row))
    }
}
