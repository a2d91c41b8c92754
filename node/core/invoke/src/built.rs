//! Brings a version's build record, large files and dependency layer to a new container.

use std::io::Cursor;

use bytes::Bytes;
use futures_util::FutureExt;
use protocol::{
    ByteSize,
    built::DependencyLayer,
    entity::Action,
    large_file::{self, CodeFile},
};
use whisp_base::task;
use whisp_containers::built::{BuildOffer, CodePart, is_linkable, merge_archives};
use whisp_entities::{Entities, actions::large_files, resolved::ResolvedAction, uploads};
use whisp_plan::large_code::BULK_FILE;

/// Of the archive in an `/init`, which the node and the runtime hold in memory.
const MAX_INLINE: ByteSize = ByteSize::mib(512);

pub(crate) fn has_large_files(action: &Action) -> bool {
    action.annotations.get(large_file::ANNOTATION).is_some()
}

/// Whether the containers of the function `action` must be started for large files.
pub(crate) fn mounts_large_files(action: &Action) -> bool {
    has_large_files(action) && action.exec.code().is_some()
}

/// `None` if `action` has nothing but its code.
pub fn offer(entities: &Entities, action: &ResolvedAction) -> Option<BuildOffer> {
    let record = action.build.clone().or_else(|| has_large_files(&action.action).then(Default::default))?;
    let files = large_files::offer(entities, &action.action);
    let (entities, layer, unstored) = (entities.clone(), record.layer.clone(), action.unstored_layer.clone());
    let read_layer = async move {
        let layer = layer.ok_or_else(|| "the version has no dependency layer".to_owned())?;
        zip_of(&entities, &layer, unstored).await
    };
    Some(BuildOffer { record, files, kind: action.action.exec.kind().to_owned(), read_layer: read_layer.boxed() })
}

async fn zip_of(entities: &Entities, layer: &DependencyLayer, unstored: Option<Bytes>) -> Result<Bytes, String> {
    match unstored {
        Some(zip) => Ok(zip),
        None => entities.layer(layer).await.map_err(|error| error.to_string()),
    }
}

/// The parts that `files` add to a zip. The bulk comes last, because containers have it below the others.
pub async fn parts_of(entities: &Entities, mut files: Vec<CodeFile>) -> Result<Vec<CodePart>, String> {
    files.sort_by_key(|file| file.path == BULK_FILE);
    let mut parts = Vec::new();
    for file in files {
        let bytes = uploads::mapped(entities, &file.content).await.map_err(|error| error.to_string())?;
        parts.push(if file.path == BULK_FILE { CodePart::Zip(bytes) } else { CodePart::File(file, bytes) });
    }
    Ok(parts)
}

/// The archive for a container that cannot mount the layers of its version.
pub(crate) struct InlineArchive<'a> {
    action: &'a ResolvedAction,
    code: Bytes,
    links: Vec<CodePart>,
    files: Vec<CodeFile>,
    layer: Option<&'a DependencyLayer>,
}

impl<'a> InlineArchive<'a> {
    /// `link_target` is where the container has the large files.
    ///
    /// # Errors
    /// A message for the caller, if the archive would be too large.
    pub fn plan(action: &'a ResolvedAction, code: Bytes, link_target: Option<&str>) -> Result<Self, String> {
        let (mut links, mut files) = (Vec::new(), Vec::new());
        for file in large_files::visible(&action.action) {
            match link_target.filter(|_| is_linkable(&file, action.action.exec.kind())) {
                Some(target) => {
                    links.push(CodePart::Link { target: format!("{target}/{}", file.path), path: file.path })
                }
                None => files.push(file),
            }
        }
        let layer = action.build.as_ref().and_then(|record| record.layer.as_ref());
        let sizes = files.iter().map(|file| file.content.size).chain(layer.map(|layer| layer.size));
        let size = ByteSize(code.len() as u64 + sizes.sum::<u64>());
        if size > MAX_INLINE {
            return Err(format!(
                "The node cannot mount {} MB of the action's code, and copies at most {} MB into a container. Such code \
                 needs the process backend without an image, free disk space, and room in containers.code_cache.",
                size.as_mib(),
                MAX_INLINE.as_mib()
            ));
        }
        Ok(Self { action, code, links, files, layer })
    }

    pub async fn read(self, entities: &Entities) -> Result<Bytes, String> {
        let mut parts = self.links;
        parts.extend(parts_of(entities, self.files).await?);
        if let Some(layer) = self.layer {
            parts.push(CodePart::Zip(zip_of(entities, layer, self.action.unstored_layer.clone()).await?));
        }
        if parts.is_empty() {
            return Ok(self.code);
        }
        parts.insert(0, CodePart::Zip(self.code));
        let merge = move || merge_archives(parts, Cursor::new(Vec::new()));
        let merged = task::blocking(merge).await.map_err(|error| error.to_string())?;
        merged.map(|zip| zip.into_inner().into()).map_err(|error| format!("failed to merge the code's parts: {error}"))
    }
}
