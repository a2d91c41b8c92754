//! The kinds and placement labels that a backend offers through its builds.

use std::sync::Arc;

use super::{Backend, toolchains::Toolchains};
use crate::kinds::{Kinds, labels};

impl Kinds {
    /// Lets [`Self::including`] add the kinds that `backend` builds. Containers cannot be prewarmed for them.
    #[must_use]
    pub fn with_builds(self, backend: &dyn Backend) -> Self {
        match build_toolchains(backend) {
            Some(toolchains) => self.with_buildable(|tool| toolchains.can_download(tool)),
            None => self,
        }
    }
}

/// The placement labels of a node. May block briefly.
pub fn labels_of(backend: &dyn Backend) -> Vec<String> {
    let mut kinds = backend.kinds();
    let Some(toolchains) = build_toolchains(backend) else { return kinds };
    for replaced in toolchains.replacements.kinds() {
        if !kinds.contains(&replaced) {
            kinds.push(replaced);
        }
    }
    labels::of_builder(&kinds, |tool| toolchains.on_host(tool))
}

/// `None` unless `backend` builds.
fn build_toolchains(backend: &dyn Backend) -> Option<&Arc<Toolchains>> {
    backend.toolchains().filter(|_| backend.builder().is_ok())
}
