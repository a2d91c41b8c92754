//! Which image each reference stood for when it was pulled, in memory and as one JSON file per reference.
//!
//! The files are not synced. One that a crash damages is dropped at the next start, which costs a pull.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use whisp_images::RunConfig;

/// Any number of tags can share one image, so the cache's capacity does not bound them.
const MAX_RECORDS: usize = 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub reference: String,
    pub digest: String,
    /// Of the image's files in the cache.
    pub key: String,
    pub config: RunConfig,
    pub pulled_ms: u64,
}

pub(super) struct Records {
    directory: PathBuf,
    by_reference: BTreeMap<String, Arc<Record>>,
}

impl Records {
    pub fn load(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let mut records = Self { directory: directory.to_owned(), by_reference: BTreeMap::new() };
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            match serde_json::from_slice::<Record>(&fs::read(&path)?) {
                Ok(record) if records.path(&record.reference) == path => {
                    records.by_reference.insert(record.reference.clone(), Arc::new(record));
                }
                _ => fs::remove_file(path)?,
            }
        }
        Ok(records)
    }

    pub fn get(&self, reference: &str) -> Option<Arc<Record>> {
        self.by_reference.get(reference).cloned()
    }

    /// Sorted by reference.
    pub fn all(&self) -> Vec<Arc<Record>> {
        self.by_reference.values().cloned().collect()
    }

    /// Replaces the record of the same reference, and drops the oldest above the limit. Blocks.
    pub fn insert(&mut self, record: Arc<Record>) -> io::Result<()> {
        let path = self.path(&record.reference);
        let new = path.with_extension("new");
        fs::write(&new, serde_json::to_vec(&record)?)?;
        fs::rename(new, path)?;
        self.by_reference.remove(&record.reference);
        if self.by_reference.len() >= MAX_RECORDS
            && let Some(oldest) = self.by_reference.values().min_by_key(|record| record.pulled_ms).cloned()
        {
            self.remove(&oldest.reference);
        }
        self.by_reference.insert(record.reference.clone(), record);
        Ok(())
    }

    /// Blocks.
    pub fn remove(&mut self, reference: &str) {
        if self.by_reference.remove(reference).is_some()
            && let Err(error) = fs::remove_file(self.path(reference))
        {
            tracing::warn!(image = reference, %error, "failed to remove an image record");
        }
    }

    fn path(&self, reference: &str) -> PathBuf {
        self.directory.join(format!("{}.json", hex::encode(Sha256::digest(reference))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(number: usize) -> Arc<Record> {
        let config = serde_json::json!({"argv": ["a"], "env": [], "work_dir": "/", "user": ""});
        Arc::new(Record {
            reference: format!("r.example/a:{number}"),
            digest: String::new(),
            key: String::new(),
            config: serde_json::from_value(config).unwrap(),
            pulled_ms: number as u64,
        })
    }

    #[test]
    fn records_are_bounded_and_survive_a_restart_unless_they_are_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let mut records = Records::load(directory.path()).unwrap();
        for number in 0..=MAX_RECORDS {
            records.insert(record(number)).unwrap();
        }
        fs::write(records.path("r.example/a:1"), "{").unwrap();
        records.remove("r.example/a:2");

        let records = Records::load(directory.path()).unwrap();
        let kept = [0, 1, 2, 3, MAX_RECORDS].map(|number| records.get(&record(number).reference).is_some());
        assert_eq!(kept, [false, false, false, true, true]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), MAX_RECORDS - 2);
    }
}
