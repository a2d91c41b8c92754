//! The numbers of saved reports, by benchmark and key.
//!
//! The key of a fact or a budget is its text. A row has the keys `SYSTEM | LOAD | rate`, `SYSTEM | LOAD | p50` and
//! `SYSTEM | LOAD | p99`.

use std::{
    collections::BTreeMap,
    fmt::{self, Display, Formatter},
    path::PathBuf,
};

use anyhow::{Context, bail, ensure};
use serde::Deserialize;

use crate::{machine::Machine, report::number, saved};

const MICROSECONDS: &str = "µs";

pub(super) struct Measurements {
    pub machine: Machine,
    by_benchmark: BTreeMap<String, BTreeMap<String, Quantity>>,
}

/// A time is in microseconds, so that any two can be divided.
#[derive(Debug, Clone)]
pub(super) struct Quantity {
    pub value: f64,
    unit: String,
}

/// The chaos driver's report has no machine, and its section has only facts.
#[derive(Deserialize)]
struct SavedReport {
    machine: Option<Machine>,
    #[serde(default)]
    quick: bool,
    sections: Vec<SavedSection>,
}

#[derive(Deserialize)]
struct SavedSection {
    name: String,
    #[serde(default)]
    rows: Vec<SavedRow>,
    #[serde(default)]
    facts: Vec<SavedNumber>,
    #[serde(default)]
    budgets: Vec<SavedNumber>,
}

#[derive(Deserialize)]
struct SavedRow {
    #[serde(flatten)]
    row: saved::Row,
    p99_us: Option<f64>,
    failures: u64,
}

#[derive(Deserialize)]
struct SavedNumber {
    what: String,
    #[serde(alias = "measured")]
    value: Option<f64>,
    unit: String,
}

impl Measurements {
    pub fn read(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut machines: Vec<Machine> = Vec::new();
        let mut by_benchmark = BTreeMap::new();
        for path in paths {
            let report: SavedReport = saved::read(path)?;
            ensure!(!report.quick, "{} is from a --quick run", path.display());
            machines.extend(report.machine);
            for section in report.sections {
                by_benchmark.insert(section.name.clone(), section.into_quantities());
            }
        }
        let machine = machines.pop().context("no report describes its machine")?;
        let is_same = |other: &Machine| (other.cores, &other.processor) == (machine.cores, &machine.processor);
        ensure!(machines.iter().all(is_same), "the reports are from different machines");
        Ok(Self { machine, by_benchmark })
    }

    /// The one measurement whose key matches `pattern`, and the text that its `*` stands for.
    pub fn find(&self, benchmark: &str, pattern: &str) -> anyhow::Result<(Quantity, &str)> {
        let quantities = self.by_benchmark.get(benchmark).into_iter().flatten();
        let mut found = quantities.filter_map(|(key, quantity)| Some((quantity.clone(), wildcard(pattern, key)?)));
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only),
            (None, _) => bail!("the benchmark {benchmark} has no measurement `{pattern}`, or some of its calls failed"),
            (Some(_), Some(_)) => bail!("the benchmark {benchmark} has several measurements `{pattern}`"),
        }
    }
}

/// The key of the p99 latency that was measured together with the rate `key`. `None` if `key` names no rate of calls.
pub(super) fn p99_key(key: &str) -> Option<String> {
    let subject = ["rate", "goodput"].into_iter().find_map(|name| key.strip_suffix(name))?;
    Some(format!("{subject}p99"))
}

/// The part of `key` that the `*` of `pattern` stands for, or an empty text if it has none. `None` if they do not match.
fn wildcard<'k>(pattern: &str, key: &'k str) -> Option<&'k str> {
    match pattern.split_once('*') {
        Some((before, after)) => key.strip_prefix(before)?.strip_suffix(after),
        None => (key == pattern).then_some(""),
    }
}

impl SavedSection {
    /// Omits the rows with failed calls, whose rates and times would mislead.
    fn into_quantities(self) -> BTreeMap<String, Quantity> {
        let mut quantities = BTreeMap::new();
        for SavedRow { row, p99_us, .. } in self.rows.into_iter().filter(|row| row.failures == 0) {
            let columns =
                [("rate", row.per_second, "/s"), ("p50", row.p50_us, MICROSECONDS), ("p99", p99_us, MICROSECONDS)];
            for (name, value, unit) in columns {
                let key = format!("{} | {} | {name}", row.system, row.load);
                quantities.extend(value.map(|value| (key, Quantity::new(value, unit))));
            }
        }
        for SavedNumber { what, value, unit } in self.facts.into_iter().chain(self.budgets) {
            quantities.extend(value.map(|value| (what, Quantity::new(value, &unit))));
        }
        quantities
    }
}

impl Quantity {
    fn new(value: f64, unit: &str) -> Self {
        let (factor, unit) = match unit {
            "s" => (1e6, MICROSECONDS),
            "ms" => (1e3, MICROSECONDS),
            other => (1.0, other),
        };
        Self { value: value * factor, unit: unit.to_owned() }
    }
}

impl Display for Quantity {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { value, unit } = self;
        match unit.as_str() {
            MICROSECONDS if *value >= 1e6 => write!(f, "{} s", number(value / 1e6)),
            MICROSECONDS if *value >= 1e3 => write!(f, "{} ms", number(value / 1e3)),
            "" => write!(f, "{value:.0}"),
            unit if unit.starts_with(['/', '%']) => write!(f, "{}{unit}", number(*value)),
            unit => write!(f, "{} {unit}", number(*value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_finds_one_measurement_without_failures() {
        let row = |system, failures| json!({ "system": system, "load": "1 client", "per_second": 12_345, "p50_us": 81.0, "p99_us": 2500.0, "failures": failures });
        let section = json!({
            "name": "warm",
            "rows": [row("peer 1.2", 0), row("peer 1.3", 0), row("whisp", 1)],
            "budgets": [{ "what": "ready", "measured": 1.25, "unit": "s" }],
        });
        let quantities = serde_json::from_value::<SavedSection>(section).unwrap().into_quantities();
        let machine = Machine::look(std::path::Path::new("/")).unwrap();
        let measurements = Measurements { machine, by_benchmark: [("warm".to_owned(), quantities)].into() };
        let find = |pattern| match measurements.find("warm", pattern) {
            Ok((quantity, version)) => format!("{quantity} {version}"),
            Err(error) => error.to_string(),
        };
        assert_eq!(find("peer *.2 | 1 client | rate"), "12,345/s 1");
        assert_eq!(find("peer 1.3 | 1 client | p50"), "81.0 µs ");
        assert_eq!(find("peer 1.3 | 1 client | p99"), "2.50 ms ");
        assert_eq!(find("ready"), "1.25 s ");
        assert!(find("peer * | 1 client | rate").contains("several"));
        assert!(find("whisp | 1 client | rate").contains("calls failed"));
    }
}
