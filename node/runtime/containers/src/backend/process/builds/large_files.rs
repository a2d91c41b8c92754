//! Gives the jobs of a build the source's large files, and reads those of the output.

use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use protocol::large_file::CodeFile;
use whisp_jobs::OutputFile;
use whisp_sandbox::Sandbox;

use super::{BuildOutput, JobError, Jobs};
use crate::{
    backend::process::cache::{FillError, Layer},
    built::FileOffer,
};

/// A large file that a build has written, and that is not stored yet.
pub struct WrittenFile {
    pub path: String,
    pub executable: bool,
    pub content: Bytes,
}

/// It must outlive the sandboxes that mount it.
pub(super) struct Source {
    pub code: Bytes,
    pub large_files: Option<Arc<Layer>>,
}

impl Source {
    pub async fn load(jobs: &Jobs, code: Bytes, offer: &FileOffer) -> Result<Self, JobError> {
        match jobs.large_files.layer(offer).await {
            Ok(large_files) => Ok(Self { code, large_files }),
            Err(FillError::NoSpace) => Err(JobError::Failed(
                "the node has no room for the large files; free disk space, or raise its setting containers.code_cache"
                    .to_owned(),
            )),
            Err(error) => Err(JobError::platform(error)),
        }
    }

    pub async fn sandbox(&self, jobs: &Jobs, job: &str) -> Result<Sandbox, JobError> {
        jobs.sandbox_above(self.large_files.as_slice(), job).await.map_err(|error| match error {
            FillError::Unavailable(cause) => JobError::Failed(format!("it has large files, and {cause}")),
            error => JobError::platform(error),
        })
    }
}

/// Those of `paths` and their directories that `root` lacks. Follows no links.
pub(super) fn absent_from(root: &Path, paths: &[PathBuf]) -> HashSet<PathBuf> {
    let mut absent = HashSet::new();
    for path in paths {
        let (mut prefix, mut has_parent) = (PathBuf::new(), true);
        for component in path {
            prefix.push(component);
            let found = if has_parent { root.join(&prefix).symlink_metadata().ok() } else { None };
            if found.is_none() {
                absent.insert(prefix.clone());
            }
            has_parent = found.is_some_and(|metadata| metadata.is_dir());
        }
    }
    absent
}

impl BuildOutput {
    /// Takes the large files from the start of `code`. `None` if that is not what a job writes.
    pub(super) fn take_large_files(mut self, of_source: &[CodeFile]) -> Option<Self> {
        let (list, length) = OutputFile::list_in(&self.code)?;
        self.code = self.code.slice(length..);
        for OutputFile { path, executable, size } in list {
            let Some(size) = size else {
                let content = of_source.iter().find(|file| file.path == path)?.content.clone();
                self.files.push(CodeFile { path, executable, content });
                continue;
            };
            let size = usize::try_from(size).ok().filter(|size| *size <= self.code.len())?;
            self.written_files.push(WrittenFile { path, executable, content: self.code.split_to(size) });
        }
        // A slice would keep the whole result on disk.
        if self.code.len() as u64 <= whisp_base::mapped::MAX_IN_MEMORY {
            self.code = Bytes::copy_from_slice(&self.code);
        }
        Some(self)
    }
}
