//! `whisp audit` for a namespace's owners, and `whisp cluster audit` for operators.

use whisp_admin_api::AuditEntry;
use whisp_admin_api::{DEFAULT_AUDIT_PAGE, MAX_AUDIT_PAGE};
use whisp_client::{
    Connection, DEFAULT_NAMESPACE, Error, Route,
    commands::table::{cell, time_cell},
    output,
};
use whisp_public_api::bodies::Received;

use super::{CliError, Target, client, print, table};

#[derive(Debug, clap::Args)]
struct Page {
    /// Number of entries, up to 1000
    #[arg(short, long, default_value_t = DEFAULT_AUDIT_PAGE as u64, value_parser = clap::value_parser!(u64).range(1..=MAX_AUDIT_PAGE as u64))]
    limit: u64,
    /// Show the entries that are older than this one
    #[arg(long, value_name = "ID")]
    before: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub struct OfNamespace {
    #[command(flatten)]
    page: Page,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct OfCluster {
    /// Show only the changes made with this namespace's keys
    namespace: Option<String>,
    /// Show only the changes made by operators
    #[arg(long, conflicts_with = "namespace")]
    operators: bool,
    #[command(flatten)]
    page: Page,
    #[command(flatten)]
    target: Target,
}

impl OfNamespace {
    pub fn run(self) -> Result<(), Error> {
        let route = Route::new(["namespaces", DEFAULT_NAMESPACE, "audit"]);
        let route = self.page.query().fold(route, |route, (name, value)| route.query(name, value));
        let entries: Vec<Received<AuditEntry>> = self.connection.client()?.get_as(&route).map_err(|error| {
            let cause = if error.is_not_found() { ", because this server has none" } else { "" };
            error.context(format_args!("Unable to read the audit trail{cause}"))
        })?;
        if self.connection.json { output::json(&entries) } else { output::line(&self.page.render(&entries, false)) }
    }
}

impl OfCluster {
    pub(super) fn run(self) -> Result<(), CliError> {
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(self.page.query()).extend_pairs(self.namespace.map(|name| ("namespace", name)));
        query.extend_pairs(self.operators.then_some(("operators", "true")));
        let entries: Vec<Received<AuditEntry>> = client::get(&self.target, &format!("/audit?{}", query.finish()))?;
        print(&self.target, &self.page.render(&entries, true), &entries)
    }
}

impl Page {
    fn query(&self) -> impl Iterator<Item = (&'static str, String)> {
        let pairs = [("limit", Some(self.limit)), ("before", self.before)];
        pairs.into_iter().filter_map(|(name, value)| Some((name, value?.to_string())))
    }

    fn render(&self, entries: &[Received<AuditEntry>], with_namespace: bool) -> String {
        const NAMESPACE_COLUMN: usize = 2;
        let header = ["ID", "TIME", "NAMESPACE", "WHO", "KEY", "FROM", "REQUEST", "CHANGES"].map(str::to_owned);
        let rows = std::iter::once(header).chain(entries.iter().map(row)).map(|row| {
            let mut row = Vec::from(row);
            if !with_namespace {
                row.remove(NAMESPACE_COLUMN);
            }
            row
        });
        let table = table::render_rows(rows, &[0]);
        match entries.last().filter(|_| entries.len() as u64 == self.limit) {
            Some(last) => format!("{table}For older entries, add --before {}", cell(&last.id)),
            None => table.trim_end().to_owned(),
        }
    }
}

fn row(entry: &Received<AuditEntry>) -> [String; 8] {
    let AuditEntry { id, namespace, time, who, key, from, request, changes } = &entry.body;
    [
        cell(id),
        time_cell(*time),
        cell(namespace),
        cell(who),
        cell(key),
        cell(from),
        cell(request),
        cell(&changes.join(", ")),
    ]
}
