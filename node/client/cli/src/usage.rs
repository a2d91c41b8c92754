//! `whisp usage`: activations, time and cost by day, namespace and action, and each namespace's stored state.

mod source;

use whisp_admin_api::UsageReport;

use self::source::Source;
use super::{CliError, print_text, table};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The namespace to report on [default: all, or that of the key]
    namespace: Option<String>,
    /// First UTC day [default: the first day of the last day's month]
    #[arg(long, value_name = "YYYY-MM-DD")]
    from: Option<String>,
    /// Last UTC day, inclusive [default: today]
    #[arg(long, value_name = "YYYY-MM-DD")]
    to: Option<String>,
    /// What distinguishes rows: any of day, namespace and action, or none
    #[arg(long, value_name = "LIST", default_value = "day,namespace,action")]
    by: String,
    /// Print the output as CSV
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    #[command(flatten)]
    source: Source,
}

pub fn run(arguments: Arguments) -> Result<(), CliError> {
    let Arguments { namespace, from, to, by, csv, source } = arguments;
    let parameters = [("from", from), ("to", to), ("by", Some(by))];
    let given: Vec<_> = parameters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let report = source.report(namespace.as_deref(), &given)?;
    let text = match csv {
        true => report.csv().map_err(anyhow::Error::from)?.replace("\r\n", "\n"),
        false if source.wants_json() => serde_json::to_string_pretty(&report).map_err(anyhow::Error::from)?,
        false => render(&report),
    };
    print_text(text.trim_end())
}

fn render(report: &UsageReport) -> String {
    let (header, names) = (report.header(), report.dimensions());
    let mut rows = vec![header.iter().map(|name| name.replace('_', " ").to_uppercase()).collect()];
    if names > 0 {
        rows.extend(report.cells(str::to_owned, fraction));
    }
    let label = (0..names).map(|column| if column == 0 { "total" } else { "" }.to_owned());
    rows.push(label.chain(report.total_cells(fraction)).collect());
    let table = table::render_rows(rows, &(names..header.len()).collect::<Vec<_>>());
    let UsageReport { from, to, prices, .. } = report;
    let mut footer = format!("{from} to {to} (UTC); cost in {}", prices.currency);
    if prices.per_gb_second == 0.0 && prices.per_million_activations == 0.0 {
        footer.push_str("; no price is set (usage.price_per_gb_second)");
    }
    let state = report.state_cells();
    if !state.is_empty() {
        let header = ["NAMESPACE", "STATE KEYS", "STATE BYTES"].map(str::to_owned);
        let state = table::render([header].into_iter().chain(state), &[1, 2]);
        footer.push_str(&format!("\n\nStored now:\n{}", state.trim_end()));
    }
    format!("{table}\n{footer}")
}

fn fraction(number: f64) -> String {
    format!("{number:.6}")
}
