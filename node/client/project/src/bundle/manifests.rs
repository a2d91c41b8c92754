//! The files that a deployment uses for other purposes than the app that is bundled.

use std::path::PathBuf;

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
