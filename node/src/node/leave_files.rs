//! The files with which a node resumes leaving and rejoining after a crash at any step.
//!
//! They lie in the store's directory, so that one rename changes them together with the store.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

const STORE: &str = "store";
const NEXT: &str = "store.next";
const DISCARDED: &str = "store.discarded";
/// In a new store until its node has joined: the addresses of members, one per line.
const SEEDS: &str = "rejoin";

#[derive(Clone, Copy)]
pub(super) enum Marker {
    /// The node may have proposed its own removal. Release 0.5.0 does not write this one.
    Leaving,
    /// Other nodes hold all of its data.
    HandedOver,
}

/// Holds the data directory.
#[derive(Clone, Copy)]
pub(super) struct LeaveFiles<'a>(pub &'a Path);

impl LeaveFiles<'_> {
    pub fn store(self) -> PathBuf {
        self.0.join(STORE)
    }

    /// Where the store of the next membership is prepared.
    pub fn next_store(self) -> PathBuf {
        self.0.join(NEXT)
    }

    pub fn has(self, marker: Marker) -> bool {
        self.path(marker).exists()
    }

    /// Whether a stop has begun to leave, and the handover is not known to be complete.
    pub fn is_handing_over(self) -> bool {
        self.has(Marker::Leaving) && !self.has(Marker::HandedOver)
    }

    pub fn mark(self, marker: Marker) -> io::Result<()> {
        File::create(self.path(marker))?.sync_all()?;
        sync(&self.store())
    }

    fn path(self, marker: Marker) -> PathBuf {
        self.store().join(match marker {
            Marker::Leaving => "leaving",
            Marker::HandedOver => "handed-over",
        })
    }

    /// Empty unless the node is rejoining.
    pub fn seeds(self) -> io::Result<Vec<String>> {
        let text = unless_missing(fs::read_to_string(self.store().join(SEEDS)))?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    /// Records that the node is a member, and neither leaves nor rejoins.
    pub fn clear(self) -> io::Result<()> {
        unless_missing(fs::remove_file(self.path(Marker::Leaving)))?;
        unless_missing(fs::remove_file(self.store().join(SEEDS)))
    }

    /// Replaces the store with [`Self::next_store`]. Both are closed.
    pub fn replace_store(self, seeds: &[String]) -> io::Result<()> {
        let mut file = File::create(self.next_store().join(SEEDS))?;
        file.write_all(seeds.join("\n").as_bytes())?;
        file.sync_all()?;
        sync(&self.next_store())?;
        sync(self.0)?;
        fs::rename(self.store(), self.0.join(DISCARDED))?;
        self.settle()
    }

    /// Completes a replacement that has moved the old store, and undoes any other.
    pub fn settle(self) -> io::Result<()> {
        if self.0.join(DISCARDED).exists() && !self.store().exists() {
            unless_missing(fs::rename(self.next_store(), self.store()))?;
            sync(self.0)?;
        }
        unless_missing(fs::remove_dir_all(self.next_store()))?;
        unless_missing(fs::remove_dir_all(self.0.join(DISCARDED)))
    }
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn unless_missing<T: Default>(outcome: io::Result<T>) -> io::Result<T> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_during_the_replacement_leaves_exactly_one_store() {
        for (old, new, survivor) in [(STORE, NEXT, "old"), (DISCARDED, NEXT, "new"), (DISCARDED, STORE, "new")] {
            let data_dir = tempfile::tempdir().unwrap();
            for (directory, seed) in [(old, "old"), (new, "new")] {
                fs::create_dir(data_dir.path().join(directory)).unwrap();
                fs::write(data_dir.path().join(directory).join(SEEDS), seed).unwrap();
            }
            let files = LeaveFiles(data_dir.path());
            files.settle().unwrap();
            assert_eq!(files.seeds().unwrap(), [survivor]);
            assert_eq!(fs::read_dir(data_dir.path()).unwrap().count(), 1);
        }
    }
}
