//! Generates `docs/reference/metrics.md`.

use whisp_base::metrics::list::{ALL, Metric};
use whisp_testkit::generated::{check_page, code_list, markdown, table};

#[test]
fn the_metrics_page_is_current() {
    let text = table(["Name", "Type", "Unit", "Labels", "Description"], ALL.iter().map(row));
    check_page("docs/reference/metrics.md", "node/common/base/src/metrics/list.rs", &text);
}

fn row(metric: &Metric) -> [String; 5] {
    let kind = format!("{:?}", metric.kind).to_lowercase();
    let unit = ["seconds", "bytes"].into_iter().find(|unit| metric.family().ends_with(unit)).unwrap_or_default();
    [format!("`{}`", metric.name), kind, unit.to_owned(), code_list(metric.labels), markdown(metric.help)]
}
