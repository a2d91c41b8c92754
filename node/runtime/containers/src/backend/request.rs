//! The argument of [`Backend::start`](super::Backend::start).

use super::ContainerSpec;
use crate::workload::Workload;

/// A container to start, and what it will run.
#[derive(Debug, Clone)]
pub struct ContainerRequest {
    pub spec: ContainerSpec,
    pub workload: Workload,
    /// The version's build [replaces the kind's runtime](crate::built::has_own_runtime), so the container starts its
    /// launcher only when it gets the [`BuildOffer`](crate::built::BuildOffer).
    pub has_own_runtime: bool,
    /// The function's code has large files. Docker must know in advance, because it adds no mount to a running container.
    pub has_large_files: bool,
}

impl ContainerRequest {
    /// A container for a function that needs nothing but its kind or image.
    pub fn function(spec: ContainerSpec) -> Self {
        Self { spec, workload: Workload::Function, has_own_runtime: false, has_large_files: false }
    }
}
