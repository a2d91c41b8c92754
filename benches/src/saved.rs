//! The parts of a saved [`Report`](crate::report::Report) that the plot and the capacity model read.
//!
//! JSON has no infinity or NaN, so a figure that can be either is optional here.

use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, de::DeserializeOwned};

use crate::machine::Machine;

#[derive(Debug, Deserialize)]
pub struct Report {
    pub machine: Machine,
    pub quick: bool,
    pub sections: Vec<Section>,
}

#[derive(Debug, Deserialize)]
pub struct Section {
    pub name: String,
    pub rows: Vec<Row>,
    pub budgets: Vec<Budget>,
}

#[derive(Debug, Deserialize)]
pub struct Row {
    pub system: String,
    pub load: String,
    pub per_second: Option<f64>,
    pub p50_us: Option<f64>,
    pub node_cpu_us: Option<f64>,
}

#[derive(Debug, Deserialize)]
pub struct Budget {
    pub what: String,
    pub measured: Option<f64>,
    pub limit: f64,
    pub at_least: bool,
    pub unit: String,
    pub met: bool,
}

impl Report {
    /// The rows of the section `name`; none if it was not measured.
    pub fn rows(&self, name: &str) -> impl Iterator<Item = &Row> {
        self.sections.iter().filter(move |section| section.name == name).flat_map(|section| &section.rows)
    }

    /// Why the figures should not be published, if there is a reason.
    #[must_use]
    pub fn caveat(&self) -> Option<&'static str> {
        if self.quick {
            Some("These are rough figures from a --quick run.")
        } else {
            (self.machine.load_before > 0.5).then_some("The machine was not idle when the run began.")
        }
    }
}

/// Reads a JSON file.
///
/// # Errors
/// If it cannot be read, or is not a `T`.
pub fn read<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&bytes).with_context(|| format!("{} is not a report of the expected kind", path.display()))
}
