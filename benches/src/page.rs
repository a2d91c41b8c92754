//! Rewrites the tables and plots of the manual's performance page from saved reports.
//!
//! The page has a block for each of [`figures::TABLES`] and one for the machine, between `<!-- NAME -->` and
//! `<!-- end -->`. Its other text stays as it is.

mod figures;
mod measurements;

use std::{
    fmt::{self, Display, Formatter},
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;

use self::{
    figures::{Figure, TABLES},
    measurements::{Measurements, Quantity, p99_key},
};
use crate::{
    canvas::{AXIS, BAR_WIDTH, BLUE, Canvas, GREY, LINE},
    machine::Machine,
    report::number,
};

const END: &str = "<!-- end -->";

/// A [`Figure`] with its values.
struct MeasuredFigure {
    label: &'static str,
    benchmark: &'static str,
    whisp: TableCell,
    /// The peer's name and value.
    peer: Option<(String, TableCell)>,
}

/// One system's value of a figure.
struct TableCell {
    quantity: Quantity,
    /// A rate of calls comes with their p99 latency.
    p99: Option<Quantity>,
}

impl Display for TableCell {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.p99 {
            Some(p99) => write!(f, "{} (p99 {p99})", self.quantity),
            None => write!(f, "{}", self.quantity),
        }
    }
}

/// Rewrites `page` and the plots beside it. If several `reports` have a benchmark, the last one counts.
///
/// # Errors
/// If the reports lack a figure or are unfit for publication, or the page lacks a block. Nothing is written then.
pub fn rewrite(page: &Path, reports: &[PathBuf]) -> anyhow::Result<()> {
    let measurements = Measurements::read(reports)?;
    let mut text = fs::read_to_string(page).with_context(|| format!("cannot read {}", page.display()))?;
    let mut files = Vec::new();
    replace_block(&mut text, "machine", &describe(&measurements.machine))?;
    for table in TABLES {
        let figures = table.figures.iter().map(|figure| measure(figure, &measurements));
        let figures = figures.collect::<anyhow::Result<Vec<_>>>()?;
        replace_block(&mut text, table.name, &render_table(&figures))?;
        if let Some(title) = table.plot {
            let path = page.with_file_name(format!("performance-{}.svg", table.name));
            files.push((path, render_plot(title, &figures)));
        }
    }
    files.push((page.to_owned(), text));
    for (path, contents) in files {
        fs::write(&path, contents).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

fn measure(figure: &Figure, measurements: &Measurements) -> anyhow::Result<MeasuredFigure> {
    let find = |key: &str| {
        let (quantity, version) = measurements.find(figure.benchmark, key)?;
        let p99 = p99_key(key).map(|key| measurements.find(figure.benchmark, &key)).transpose()?;
        anyhow::Ok((TableCell { quantity, p99: p99.map(|(p99, _)| p99) }, version))
    };
    let (whisp, _) = find(figure.key)?;
    let peer = figure.peer.map(|(name, key)| {
        let (cell, version) = find(key)?;
        anyhow::Ok((name.replace('*', version), cell))
    });
    Ok(MeasuredFigure { label: figure.label, benchmark: figure.benchmark, whisp, peer: peer.transpose()? })
}

fn replace_block(page: &mut String, name: &str, contents: &str) -> anyhow::Result<()> {
    let marker = format!("<!-- {name} -->");
    let start = page.find(&marker).with_context(|| format!("the page lacks {marker}"))? + marker.len();
    let length = page[start..].find(END).with_context(|| format!("the page lacks {END} after {marker}"))?;
    page.replace_range(start..start + length, &format!("\n\n{contents}\n\n"));
    Ok(())
}

fn describe(machine: &Machine) -> String {
    let Machine { cores, processor, memory_mib, file_system, .. } = machine;
    let gigabytes = memory_mib.div_ceil(1024);
    format!(
        "The machine has {cores} cores ({processor}) and {gigabytes} GB of memory, and its file system is {file_system}."
    )
}

fn render_table(figures: &[MeasuredFigure]) -> String {
    let mut lines = vec![
        "| Measurement | Whisp | Compared with | Ratio | Benchmark |".to_owned(),
        "| --- | ---: | --- | ---: | --- |".to_owned(),
    ];
    for MeasuredFigure { label, benchmark, whisp, peer } in figures {
        let comparison = peer.as_ref().map_or_else(
            || "|".to_owned(),
            |(name, cell)| format!("{name}: {cell} | {}×", number(whisp.quantity.value / cell.quantity.value)),
        );
        lines.push(format!("| {label} | {whisp} | {comparison} | `{benchmark}` |"));
    }
    lines.join("\n")
}

/// All bars have one linear scale, so the figures must have one unit.
fn render_plot(title: &str, figures: &[MeasuredFigure]) -> String {
    let peers = figures.iter().filter_map(|figure| figure.peer.as_ref().map(|(_, cell)| cell));
    let values = figures.iter().map(|figure| &figure.whisp).chain(peers);
    let largest = values.map(|cell| cell.quantity.value).fold(0.0, f64::max);
    let mut canvas = Canvas::new();
    canvas.heading(title);
    for figure in figures {
        canvas.label(figure.label);
        let peer = figure.peer.iter().map(|(name, cell)| (name.as_str(), &cell.quantity, GREY));
        for (name, quantity, colour) in [("Whisp", &figure.whisp.quantity, BLUE)].into_iter().chain(peer) {
            let end = AXIS + BAR_WIDTH * quantity.value / largest;
            canvas.bar(AXIS, end, colour);
            canvas.text(end + 6.0, "", &format!("{name}: {quantity}"));
            canvas.y += LINE * 0.8;
        }
        canvas.y += LINE * 0.6;
    }
    canvas.finish()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const PAGE: &str = include_str!("../../docs/reference/performance.md");

    /// A report in which each of Whisp's figures is 1.5 ms, and each peer's is 3 ms. Each p99 is ten times its figure.
    fn report() -> Value {
        let mut sections: Vec<Value> = Vec::new();
        for figure in TABLES.iter().flat_map(|table| table.figures) {
            if !sections.iter().any(|section| section["name"] == figure.benchmark) {
                sections.push(json!({ "name": figure.benchmark, "facts": [] }));
            }
            let section = sections.iter_mut().find(|section| section["name"] == figure.benchmark).unwrap();
            let facts = section["facts"].as_array_mut().unwrap();
            for (key, value) in [(figure.key, 1.5)].into_iter().chain(figure.peer.map(|(_, key)| (key, 3.0))) {
                let key = key.replace('*', "9.9");
                let p99 = p99_key(&key).map(|key| (key, 10.0 * value));
                for (what, value) in [(key, value)].into_iter().chain(p99) {
                    if !facts.iter().any(|fact| fact["what"] == what) {
                        facts.push(json!({ "what": what, "value": value, "unit": "ms" }));
                    }
                }
            }
        }
        json!({ "machine": Machine::look(Path::new("/")).unwrap(), "sections": sections })
    }

    /// Returns the outcome, and the page afterwards.
    fn rewritten(report: &Value) -> (anyhow::Result<()>, String) {
        let folder = tempfile::tempdir().unwrap();
        let [page, saved] = ["performance.md", "report.json"].map(|name| folder.path().join(name));
        fs::write(&page, PAGE).unwrap();
        fs::write(&saved, report.to_string()).unwrap();
        let outcome = rewrite(&page, &[saved]);
        assert_eq!(folder.path().join("performance-starts.svg").exists(), outcome.is_ok());
        (outcome, fs::read_to_string(page).unwrap())
    }

    #[test]
    fn the_manuals_page_gets_new_tables_and_keeps_its_text() {
        let (outcome, page) = rewritten(&report());
        outcome.unwrap();
        assert!(page.contains("| 1.50 ms | workerd 9.9: 3.00 ms | 0.50× | `warm` |"), "{page}");
        for benchmark in ["warm", "durable", "ingress", "scaling", "cluster", "full-node"] {
            let end = format!(": 3.00 ms (p99 30.0 ms) | 0.50× | `{benchmark}` |");
            let has_both_p99 = |line: &str| line.contains("| 1.50 ms (p99 15.0 ms) |") && line.ends_with(&end);
            assert!(page.lines().any(has_both_p99), "{benchmark}: {page}");
        }
        let prose = |page: &str| -> Vec<String> {
            let is_generated = |line: &&str| line.starts_with('|') || line.starts_with("The machine has");
            page.lines().filter(|line| !is_generated(line)).map(str::to_owned).collect()
        };
        assert_eq!(prose(&page), prose(PAGE));
    }

    #[test]
    fn an_incomplete_or_quick_report_changes_nothing() {
        let (mut incomplete, mut quick) = (report(), report());
        incomplete["sections"].as_array_mut().unwrap().retain(|section| section["name"] != "map");
        quick["quick"] = json!(true);
        for (report, expected) in [(incomplete, "the benchmark map has no measurement"), (quick, "--quick")] {
            let (outcome, page) = rewritten(&report);
            assert!(outcome.unwrap_err().to_string().contains(expected));
            assert_eq!(page, PAGE);
        }
    }
}
