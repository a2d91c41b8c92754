//! Reads a version's static files as one zip.

use std::{io, path::PathBuf, sync::Arc};

use bytes::Bytes;
use whisp_base::{mapped, task};
use whisp_containers::{
    built::{CodePart, merge_archives},
    runtime::archive::listing::normalize,
};
use whisp_entities::{Entities, actions::large_files, resolved::ResolvedAction};
use whisp_plan::large_code::BULK_FILE;

use super::{FilesError, no_archive, unpack::check_size};
use whisp_invoke::built::parts_of;

pub(super) struct ArchiveReader {
    pub entities: Entities,
    /// For a temporary file.
    pub directory: PathBuf,
    /// The directory whose large files are wanted.
    pub served: Option<String>,
}

impl ArchiveReader {
    pub async fn read(self, version: Arc<ResolvedAction>) -> Result<Bytes, FilesError> {
        let code = self.entities.code(&version).await.map_err(|error| unreadable(error.text()))?;
        let code = code.ok_or_else(no_archive)?;
        // A build leaves the served files in the code.
        if version.build.is_some() {
            return Ok(code);
        }
        let served = self.served.as_deref().map(normalize);
        let is_served = |path: &str| served.as_ref().is_some_and(|dir| std::path::Path::new(path).starts_with(dir));
        let mut files = large_files::visible(&version.action);
        files.retain(|file| file.path == BULK_FILE || is_served(&file.path));
        if files.is_empty() {
            return Ok(code);
        }
        let served_bytes = files.iter().filter(|file| file.path != BULK_FILE).map(|file| file.content.size).sum();
        check_size(served_bytes, self.served.as_deref().unwrap_or_default())?;

        let mut parts = parts_of(&self.entities, files).await.map_err(unreadable)?;
        parts.insert(0, CodePart::Zip(code));
        let merge = move || -> io::Result<Bytes> {
            let zip = merge_archives(parts, tempfile::tempfile_in(self.directory)?)?;
            // SAFETY: the file has no name and no other descriptor.
            unsafe { mapped::map(&zip) }
        };
        task::blocking(merge).await.map_err(unreadable)?.map_err(unreadable)
    }
}

fn unreadable(cause: impl std::fmt::Display) -> FilesError {
    FilesError::Unavailable(format!("the archive cannot be read ({cause})"))
}
