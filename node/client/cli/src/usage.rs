//! `whisp usage`: activations, time and cost by day, namespace and action, and each namespace's stored state.

use whisp_admin_api::UsageReport;

use super::{CliError, Target, client, print, table};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The namespace to report on [default: all]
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
    target: Target,
}

pub fn run(arguments: Arguments) -> Result<(), CliError> {
    let Arguments { namespace, from, to, by, csv, target } = arguments;
    let parameters = [("namespace", namespace), ("from", from), ("to", to), ("by", Some(by))];
    let given = parameters.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    let report: UsageReport = client::get(&target, &format!("/usage?{query}"))?;
    let text = match csv {
        true => report.csv().map_err(anyhow::Error::from)?.replace("\r\n", "\n"),
        false => render(&report),
    };
    print(&target, &text, &report)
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
