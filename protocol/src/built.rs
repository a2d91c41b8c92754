//! What a node records about a built version.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    RawJson,
    entity::Action,
    large_file::{ChunkHash, LargeFile},
    toolchain::PinnedToolchain,
};

/// Only nodes write this annotation. Its value is a [`BuildRecord`].
pub const ANNOTATION: &str = "whisp-built";

/// Begins a record that a node wrote. Before feature level 3 a user could write the annotation too, but every release
/// stores users' annotations without white space.
const WRITTEN_BY_NODE: &str = "{ ";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BuildRecord {
    /// Of the source and the settings. It is keyed, because the settings may have secrets.
    pub digest: String,
    pub source_size: usize,
    /// Whether the source is an archive.
    pub binary: bool,
    /// Of the output, without the dependency layer.
    pub size: usize,
    /// From feature level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layer: Option<DependencyLayer>,
    /// Downloaded ones exist from feature level 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub toolchains: Vec<PinnedToolchain>,
    /// Variables of the containers, which the user's own replace.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Directories of the code that begin the containers' `PATH`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<String>,
    /// Of the node that built it, such as `x86_64`. From feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
}

/// A zip of installed packages, stored as a blob of its own. Containers see the action's code above it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DependencyLayer {
    /// A keyed digest of the namespace and of everything that determined the installation.
    pub key: String,
    /// When the installation ran. Two installations with one key may have got different versions.
    #[serde(default)]
    pub installed_ms: u64,
    /// A digest of which installed files the layer lacks. Without it, the layer can replace the installation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted: Option<String>,
    /// Of the zip, in hexadecimal.
    pub sha256: String,
    pub size: u64,
    /// From feature level 5, a large zip is stored as these chunks instead of one blob.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chunks: Vec<ChunkHash>,
}

impl DependencyLayer {
    pub fn chunked(&self) -> Option<LargeFile> {
        (!self.chunks.is_empty()).then(|| LargeFile { size: self.size, chunks: self.chunks.clone() })
    }
}

impl BuildRecord {
    /// The record of `action`. One that a user may have written names no blob and changes no container.
    pub fn of(action: &Action) -> Option<Self> {
        let annotation = action.annotations.get(ANNOTATION)?;
        let record: Self = annotation.read().ok()?;
        if is_written_by_node(annotation) {
            return Some(record);
        }
        let Self { digest, source_size, binary, size, .. } = record;
        Some(Self { digest, source_size, binary, size, ..Self::default() })
    }

    /// The only form in which [`Self::of`] trusts all of the record.
    pub fn to_annotation(&self) -> RawJson {
        written_by_node(&serde_json::json!(self))
    }
}

pub(crate) fn written_by_node(object: &serde_json::Value) -> RawJson {
    RawJson::checked(&object.to_string().replacen('{', WRITTEN_BY_NODE, 1))
}

pub(crate) fn is_written_by_node(annotation: &RawJson) -> bool {
    annotation.as_str().starts_with(WRITTEN_BY_NODE)
}
