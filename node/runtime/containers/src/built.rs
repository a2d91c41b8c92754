//! What the containers of a version get besides its code: large files, the dependency layer, toolchains and variables.

mod files;
mod merge;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::{
    built::BuildRecord,
    toolchain::{PinnedToolchain, Tool},
};

pub use self::{
    files::{FileOffer, ReadLargeFile, is_linkable},
    merge::{CodePart, merge_archives},
};
use crate::provision::CreateError;

/// Offered to a new container before the code.
pub struct BuildOffer {
    /// Empty if the version was not built.
    pub record: Arc<BuildRecord>,
    pub files: FileOffer,
    /// The action's.
    pub kind: String,
    /// Reads the record's layer. It is not polled if the node has the layer unpacked.
    pub read_layer: BoxFuture<'static, Result<Bytes, String>>,
}

/// What an action's container has made of a [`BuildOffer`].
#[derive(Debug, Default)]
pub struct PreparedBuild {
    /// Variables for `/init`, which the action's own replace.
    pub env: Vec<(String, String)>,
    /// Whether the layer and the large files will be mounted with the code. Otherwise `/init` must carry everything.
    pub mounts_layer: bool,
    /// The container's directory with each file that [`is_linkable`], if it has one.
    pub link_target: Option<String>,
}

impl BuildOffer {
    /// The outcome for a container whose runtime is an image.
    pub(crate) fn without_mounts(self) -> Result<PreparedBuild, CreateError> {
        let is_in_image = |pin: &PinnedToolchain| is_host_interpreter(pin, &self.kind);
        match self.record.toolchains.iter().find(|pin| pin.at_runtime && !is_in_image(pin)) {
            None => {
                Ok(PreparedBuild { env: self.record.env.clone().into_iter().collect(), ..PreparedBuild::default() })
            }
            Some(pin) => Err(CreateError::Developer(format!(
                "The action was built for {} {}, which this node cannot add to an image. It needs the process backend.",
                pin.tool.as_str(),
                pin.version
            ))),
        }
    }
}

/// Whether an action of `kind` was compiled, or runs on another interpreter than the host's for that kind.
pub fn has_own_runtime(record: &BuildRecord, kind: &str) -> bool {
    match interpreter_of(kind) {
        Some(tool) => record.toolchains.iter().any(|pin| pin.tool == tool && !pin.packages.is_empty()),
        None => !record.toolchains.is_empty(),
    }
}

/// The tool that runs the launcher of `kind`. Other kinds are executables.
pub(crate) fn interpreter_of(kind: &str) -> Option<Tool> {
    let (family, _version) = kind.split_once(':')?;
    [Tool::NodeJs, Tool::Python].into_iter().find(|tool| tool.as_str() == family)
}

fn is_host_interpreter(pin: &PinnedToolchain, kind: &str) -> bool {
    pin.packages.is_empty() && interpreter_of(kind) == Some(pin.tool)
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future};
    use protocol::toolchain::CondaPackage;

    use super::*;

    fn record(tool: Tool, packages: usize) -> BuildRecord {
        let packages = vec![CondaPackage { path: String::new(), sha256: String::new(), size: 0 }; packages];
        let pin =
            PinnedToolchain { tool, version: "24.1".to_owned(), at_runtime: true, packages, programs: Vec::new() };
        BuildRecord { toolchains: vec![pin], ..BuildRecord::default() }
    }

    #[test]
    fn only_the_interpreter_of_the_host_can_be_prewarmed() {
        assert!(!has_own_runtime(&record(Tool::NodeJs, 0), "nodejs:20"));
        assert!(!has_own_runtime(&record(Tool::Uv, 1), "python:3.11"));
        assert!(!has_own_runtime(&BuildRecord::default(), "java:8"));
        assert!(has_own_runtime(&record(Tool::NodeJs, 1), "nodejs:20"));
        assert!(has_own_runtime(&record(Tool::Java, 0), "java:8"));
    }

    #[test]
    fn an_image_refuses_a_downloaded_toolchain() {
        let offer = |packages| BuildOffer {
            record: Arc::new(record(Tool::NodeJs, packages)),
            kind: "nodejs:20".to_owned(),
            files: FileOffer { files: Vec::new(), read: Arc::new(|_, _| future::pending().boxed()) },
            read_layer: future::pending().boxed(),
        };
        assert!(!offer(0).without_mounts().unwrap().mounts_layer);
        assert!(offer(1).without_mounts().unwrap_err().to_string().contains("built for nodejs 24.1"));
    }
}
