//! Lists the files that a manifest names, so that no site publishes them.

use std::{collections::BTreeMap, env, path::Path};

use super::{Context, Purpose, Reader, formats::is_project_file};
use crate::{
    bundle::{FileUse, ManifestReader, UsedFiles},
    yaml::Node,
};

pub(crate) const MANIFEST_READER: ManifestReader = ManifestReader { is_project_file, files_used_by };

/// The files of a `manifest` in the directory `root`, as far as they can be told without the command that deploys it.
fn files_used_by(manifest: &Node, root: &Path) -> UsedFiles {
    let environment = |name: &str| env::var(name).ok();
    let context = Context {
        root,
        purpose: Purpose::ListFiles,
        stage: None,
        environment: &environment,
        params: BTreeMap::new(),
        used_files: Vec::new(),
    };
    list(manifest, None, context)
}

/// The files of `context`, and those that the manifest names. Its problems are left to the reading that deploys it.
pub(super) fn list(manifest: &Node, deployment: Option<&Node>, context: Context<'_>) -> UsedFiles {
    let mut reader = Reader::new(Context { purpose: Purpose::ListFiles, ..context });
    reader.manifest(manifest, deployment);
    reader.context.used_files
}

impl Reader<'_> {
    pub(super) fn record_use(&mut self, path: &Path, usage: FileUse) {
        if self.context.purpose == Purpose::ListFiles {
            self.context.used_files.push((path.to_owned(), usage));
        }
    }
}
