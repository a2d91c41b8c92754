//! The temporary directory in which the checks write.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use super::report::Report;

/// A private directory that is removed with its contents when dropped.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub fn create_in(parent: &Path) -> io::Result<Self> {
        let path = parent.join(format!(".whisp-doctor-{:08x}", rand::random::<u32>()));
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Like dropping it, but reports a failure.
    pub fn remove(self, report: &mut Report) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            report.warning("data directory", format!("cannot remove {}: {error}", self.0.display()), "delete it");
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Already gone after `remove`.
        let _ = fs::remove_dir_all(&self.0);
    }
}
