//! The oracle of starts: simulated containers note the id of each activation that they begin in a file outside the cluster.

use std::{collections::HashMap, path::Path};

use serde_json::Value;
use tempfile::NamedTempFile;

/// The file, which is gone with this value.
pub struct Starts(NamedTempFile);

impl Default for Starts {
    fn default() -> Self {
        Self(NamedTempFile::new().expect("a file in the temporary folder"))
    }
}

impl Starts {
    /// For the argument `simulate.noted_in`.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// How often each activation has started so far, by id.
    ///
    /// # Panics
    /// If the file cannot be read.
    pub fn times(&self) -> HashMap<String, usize> {
        let noted = std::fs::read_to_string(self.path()).expect("the starts can be read");
        let mut times = HashMap::new();
        noted.lines().for_each(|id| *times.entry(id.to_owned()).or_default() += 1);
        times
    }

    /// What has started more than once, and what is a success among `records` and never started.
    pub fn violations(&self, records: &[Value]) -> Vec<String> {
        let times = self.times();
        let again =
            times.iter().filter(|(_, times)| **times > 1).map(|(id, times)| format!("{id} started {times} times"));
        // As lists show it, or whole.
        let successes =
            records.iter().filter(|record| record["statusCode"] == 0 || record["response"]["success"] == true);
        let ids = successes.map(|record| record["activationId"].as_str().unwrap_or_default());
        let never = ids.filter(|id| !times.contains_key(*id)).map(|id| format!("{id} succeeded and never started"));
        again.chain(never).collect()
    }
}
