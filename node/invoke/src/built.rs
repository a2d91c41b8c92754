//! Brings a built version's record and dependency layer to a new container.

use bytes::Bytes;
use futures_util::FutureExt;
use protocol::built::DependencyLayer;
use whisp_base::task;
use whisp_containers::built::{BuildOffer, merge_archives};
use whisp_entities::{Entities, resolved::ResolvedAction};

/// `None` if no node has built `action`.
pub(crate) fn offer(entities: &Entities, action: &ResolvedAction) -> Option<BuildOffer> {
    let record = action.build.clone()?;
    let (entities, layer, unstored) = (entities.clone(), record.layer.clone(), action.unstored_layer.clone());
    let read_layer = async move {
        let layer = layer.ok_or_else(|| "the version has no dependency layer".to_owned())?;
        zip_of(&entities, &layer, unstored).await
    };
    Some(BuildOffer { record, kind: action.action.exec.kind().to_owned(), read_layer: read_layer.boxed() })
}

async fn zip_of(entities: &Entities, layer: &DependencyLayer, unstored: Option<Bytes>) -> Result<Bytes, String> {
    match unstored {
        Some(zip) => Ok(zip),
        None => entities.layer(layer).await.map_err(|error| error.to_string()),
    }
}

/// `code` together with the dependency layer of `action`, if it has one.
pub(crate) async fn with_layer(entities: &Entities, action: &ResolvedAction, code: Bytes) -> Result<Bytes, String> {
    let Some(layer) = action.build.as_ref().and_then(|record| record.layer.as_ref()) else { return Ok(code) };
    let layer = zip_of(entities, layer, action.unstored_layer.clone()).await?;
    let merged = task::blocking(move || merge_archives(&code, &layer)).await.map_err(|error| error.to_string())?;
    merged.map(Bytes::from).map_err(|error| format!("failed to merge the code and its dependencies: {error}"))
}
