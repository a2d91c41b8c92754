//! The large files of a version, as a container or a build is offered them.

use std::{fs::File, sync::Arc};

use futures_util::future::BoxFuture;
use protocol::large_file::{CodeFile, LargeFile};
use whisp_plan::{large_code::BULK_FILE, paths::has_extension};

/// Writes verified content to a file.
pub type ReadLargeFile = Arc<dyn Fn(LargeFile, File) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

#[derive(Clone)]
pub struct FileOffer {
    pub files: Vec<CodeFile>,
    /// It is called only for what the node has not cached.
    pub read: ReadLargeFile,
}

impl FileOffer {
    pub(crate) fn only(&self, wanted: impl Fn(&CodeFile) -> bool) -> Self {
        Self { files: self.files.iter().filter(|file| wanted(file)).cloned().collect(), read: Arc::clone(&self.read) }
    }

    pub(crate) fn bulk(&self) -> Option<&LargeFile> {
        self.files.iter().find(|file| file.path == BULK_FILE).map(|file| &file.content)
    }
}

/// Whether the archive for a runtime of `kind` may have a symbolic link in place of `file`.
pub fn is_linkable(file: &CodeFile, kind: &str) -> bool {
    let unpacks_links = !kind.starts_with("java:") && !kind.starts_with("dotnet:");
    // Runtimes change the mode of `exec`, and Node.js resolves a module's imports from its real path.
    let must_be_real = file.path == "exec" || has_extension(&file.path, &["js", "cjs", "mjs"]);
    unpacks_links && !must_be_real && file.path != BULK_FILE
}
