//! The files that a deployment uses for other purposes than the app that is bundled.

use std::path::{Path, PathBuf};

use crate::yaml::Node;

/// What a site must know of the manifests in and above its folder. The caller passes it in, because reading a manifest
/// bundles its apps.
#[derive(Clone, Copy)]
pub(crate) struct ManifestReader {
    /// Whether a document is a manifest or a deployment file.
    pub is_project_file: fn(&Node) -> bool,
    /// The files that a manifest in the given directory names.
    pub files_used_by: fn(&Node, &Path) -> UsedFiles,
}

/// What a deployment does with a file or folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileUse {
    Configuration,
    Function,
    /// A function's `include`, which a site may share.
    Included,
    App,
}

pub(crate) type UsedFiles = Vec<(PathBuf, FileUse)>;
