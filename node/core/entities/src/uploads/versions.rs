//! How a version gets its chunks.

use bytes::Bytes;
use protocol::{
    RawJson,
    built::{self, BuildRecord},
    command::MetaTxn,
    entity::{Action, Parameters},
    large_file::{ANNOTATION, CHUNK_SIZE, ChunkHash, CodeFiles, LargeFile, chunks_of},
};
use whisp_base::{background, task::boxed};
use whisp_plan::uploaded_image;

use super::{Edit, Uploads, images};
use crate::{DiskUse, Entities, EntityError, rollouts::Delivery};

/// A larger dependency layer is stored as chunks.
pub(crate) const MAX_WHOLE_LAYER: usize = 64 << 20;

/// Gives `action` the large files that its `PUT` has `requested`. If the `PUT` has no code, the files stay those of
/// `same_code`, the stored version. Blocks on the store if any are requested.
pub(crate) fn plan_files(
    entities: &Entities,
    action: &mut Action,
    requested: Option<RawJson>,
    same_code: Option<&Action>,
) -> Result<(), EntityError> {
    let requested = requested.as_ref().map(parse).transpose()?;
    if let Some(name) = uploaded_image::name_in(&action.exec).filter(|_| same_code.is_none()) {
        images::check(entities, name, requested.as_ref())?;
    }
    let files = match (requested, same_code.map(CodeFiles::of)) {
        (Some(requested), Some(kept)) if requested != kept => return Err(invalid("it can change only with the code")),
        (_, Some(kept)) => kept,
        (Some(requested), None) if !requested.files.is_empty() => {
            check_new(entities, action, &requested)?;
            requested
        }
        (_, None) => CodeFiles::default(),
    };
    if files.files.is_empty() {
        action.annotations.remove(ANNOTATION);
    } else {
        action.annotations.set(ANNOTATION, files.to_annotation());
    }
    Ok(())
}

fn parse(annotation: &RawJson) -> Result<CodeFiles, EntityError> {
    let files: CodeFiles = annotation.read().map_err(invalid)?;
    files.check().map_err(invalid)?;
    Ok(files)
}

/// Builds and checks read the files of a version that is only planned, so the commit's own check would be too late.
fn check_new(entities: &Entities, action: &Action, files: &CodeFiles) -> Result<(), EntityError> {
    let uploads = Uploads::new(entities, &action.path.namespace);
    if uploaded_image::name_in(&action.exec).is_none() && !action.exec.code().is_some_and(|code| code.binary) {
        return Err(invalid("the code must be an archive"));
    }
    let wanted = files.files.iter().flat_map(|file| &file.content.chunks).copied().collect();
    let search = uploads.find(&uploads.edit()?.unused, wanted)?;
    for file in &files.files {
        if let Some((hash, size)) = file.content.sized_chunks().find(|chunk| !search.has_found(*chunk)) {
            return Err(EntityError::conflict(format!(
                "The file {:?} has not been uploaded: the namespace has no chunk {hash} of {size} bytes. \
                 Deploy the code from its folder again.",
                file.path
            )));
        }
    }
    Ok(())
}

fn invalid(cause: impl std::fmt::Display) -> EntityError {
    EntityError::bad_request(format!("The annotation '{ANNOTATION}' is invalid: {cause}."))
}

/// Lists the chunks of a new layer's `zip` in the build record among `annotations`, if the zip is large.
pub(crate) async fn split_layer(annotations: &mut Parameters, zip: Bytes) {
    if zip.len() <= MAX_WHOLE_LAYER {
        return;
    }
    let chunks = background::blocking(move || Vec::from_iter(zip.chunks(CHUNK_SIZE).map(ChunkHash::of))).await;
    if let Some(Ok(mut record)) = annotations.get(built::ANNOTATION).map(|record| record.read::<BuildRecord>())
        && let Some(layer) = &mut record.layer
    {
        layer.chunks = chunks;
        annotations.set(built::ANNOTATION, record.to_annotation());
    }
}

/// The chunks of a version that is being stored.
pub(crate) struct VersionChunks {
    uploads: Uploads,
    chunks: Vec<(ChunkHash, u64)>,
    /// A failed rollout deletes its version. The uploads stay until the promotion, so that the next attempt sends nothing.
    awaits_promotion: bool,
}

impl VersionChunks {
    /// `None` if `action` has none.
    pub fn of(entities: &Entities, action: &Action, delivery: &Delivery) -> Option<Self> {
        let chunks = chunks_of(action);
        (!chunks.is_empty()).then(|| Self {
            uploads: Uploads::new(entities, &action.path.namespace),
            chunks,
            awaits_promotion: matches!(delivery, Delivery::Rollout(_)),
        })
    }

    /// Uploads the version's new `layer`. The version must have passed the quota, which credits what it replaces.
    #[boxed]
    pub async fn store_layer(&self, layer: &LargeFile, zip: &Bytes) -> Result<(), EntityError> {
        for (hash, chunk) in layer.chunks.iter().zip(zip.chunks(CHUNK_SIZE)) {
            self.uploads.replicate(*hash, zip.slice_ref(chunk), DiskUse::GrowsWithinQuota).await?;
        }
        Ok(())
    }

    /// Commits the version's `txn` on the condition that the namespace still has all chunks. They are then referenced
    /// without a gap, so the voters have them. The inner `Err` is the index of `txn`'s failed condition.
    #[boxed]
    pub async fn commit(&self, txn: MetaTxn) -> Result<Result<(), u32>, EntityError> {
        let (chunks, awaits_promotion) = (self.chunks.clone(), self.awaits_promotion);
        let take_over = move |uploads: &Uploads, edit: &mut Edit| {
            let search = uploads.find(&edit.unused, chunks.iter().map(|(hash, _)| *hash).collect())?;
            if !chunks.iter().all(|chunk| search.has_found(*chunk)) {
                return Err(EntityError::conflict("A large file was deleted during the deployment. Deploy again."));
            }
            edit.conditions = search.conditions;
            if !awaits_promotion {
                edit.remove(&chunks);
            }
            Ok(())
        };
        self.uploads.commit(txn, DiskUse::Grows, take_over).await
    }
}

/// Extends `txn`, which promotes `action`, so that the version takes over its uploads. Blocks on the store.
pub(crate) fn with_promotion(entities: &Entities, action: &Action, txn: MetaTxn) -> Result<MetaTxn, EntityError> {
    let chunks = chunks_of(action);
    if chunks.is_empty() {
        return Ok(txn);
    }
    let mut edit = Uploads::new(entities, &action.path.namespace).edit()?;
    edit.remove(&chunks);
    Ok(edit.appended_to(txn))
}
