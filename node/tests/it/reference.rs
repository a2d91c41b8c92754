//! Generates `docs/reference/metrics.md`.

use whisp_base::metrics::list::{ALL, Metric, functions};
use whisp_testkit::generated::{check_page, code_list, markdown, table};

#[test]
fn the_metrics_page_is_current() {
    let [of_nodes, of_functions] = [ALL, functions::ALL]
        .map(|list| table(["Name", "Type", "Unit", "Labels", "Description"], list.iter().map(row)));
    let text = format!(
        "{of_nodes}\n## Metrics of functions\n\nA [namespace's scrape](../functions/statistics.md#scrape-with-prometheus) has these. \
         A node has them only with `metrics.max_functions`.\n\n{of_functions}"
    );
    check_page("docs/reference/metrics.md", "node/common/base/src/metrics/list.rs", &text);
}

fn row(metric: &Metric) -> [String; 5] {
    let kind = format!("{:?}", metric.kind).to_lowercase();
    let unit = ["seconds", "bytes"].into_iter().find(|unit| metric.family().ends_with(unit)).unwrap_or_default();
    [format!("`{}`", metric.name), kind, unit.to_owned(), code_list(metric.labels), markdown(metric.help)]
}
