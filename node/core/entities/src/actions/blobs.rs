//! The blobs of a version: its code, large files and dependency layer, and the packages of its toolchains.

use bytes::Bytes;
use protocol::{
    built::{BuildRecord, DependencyLayer},
    command::{Condition, MetaTxn},
    entity::{Action, CodeRef},
    large_file::LargeFile,
    toolchain::PinnedToolchain,
};
use whisp_cluster::entities::references::layer_blob;

use super::TRIES;
use crate::{DiskUse, Entities, EntityError, rollouts::Delivery, uploads::versions::VersionChunks};

/// What a majority of the voters must have before a version is proposed.
#[derive(Default)]
pub(super) struct NewBlobs {
    /// With their hashes.
    pub contents: Vec<([u8; 32], Bytes)>,
    toolchains: Vec<PinnedToolchain>,
    chunks: Option<VersionChunks>,
    /// A new layer that is among the chunks, and its zip.
    large_layer: Option<(LargeFile, Bytes)>,
}

impl NewBlobs {
    async fn commit(&self, entities: &Entities, txn: MetaTxn) -> Result<Result<(), u32>, EntityError> {
        match &self.chunks {
            Some(chunks) => chunks.commit(txn).await,
            None => Ok(entities.write(txn, DiskUse::Grows).await?.map(drop)),
        }
    }
}

impl Entities {
    /// The blobs of `action`, apart from its code, that the `replaced` version does not keep already. The bytes of a
    /// `new_layer` are always offered, so that a deployment repairs a lost one.
    pub(super) async fn new_blobs(
        &self,
        action: &Action,
        delivery: &Delivery,
        replaced: BuildRecord,
        new_layer: Option<Bytes>,
    ) -> Result<NewBlobs, EntityError> {
        let mut new = NewBlobs { chunks: VersionChunks::of(self, action, delivery), ..NewBlobs::default() };
        let Some(record) = BuildRecord::of(action) else { return Ok(new) };
        let downloaded = record.toolchains.iter().filter(|pin| !pin.packages.is_empty());
        new.toolchains = downloaded.filter(|pin| !replaced.toolchains.contains(pin)).cloned().collect();
        let Some(layer) = &record.layer else { return Ok(new) };
        if let Some(file) = layer.chunked() {
            new.large_layer = new_layer.map(|zip| (file, zip));
            return Ok(new);
        }
        let bytes = match new_layer {
            Some(bytes) => bytes,
            None if replaced.layer.is_some_and(|kept| kept.sha256 == layer.sha256 && kept.chunks.is_empty()) => {
                return Ok(new);
            }
            None => self.layer(layer).await?,
        };
        new.contents.push((blob_of(layer)?.sha256, bytes));
        Ok(new)
    }

    /// Stores `blobs` on a majority of voters, then commits `txn` on the condition that the voter set is unchanged. A
    /// different set might not have the blobs.
    pub(super) async fn write_with_blobs(
        &self,
        blobs: &NewBlobs,
        mut txn: MetaTxn,
    ) -> Result<Result<(), u32>, EntityError> {
        if blobs.contents.is_empty() && blobs.toolchains.is_empty() && blobs.large_layer.is_none() {
            return blobs.commit(self, txn).await;
        }
        // Code that the quota refuses must not reach the disk.
        drop(self.check_quota(&txn).await?);
        if let (Some(chunks), Some((layer, zip))) = (&blobs.chunks, &blobs.large_layer) {
            chunks.store_layer(layer, zip).await?;
        }
        let own_conditions = txn.conditions.len();
        for _ in 0..TRIES {
            let Some(voters) = self.0.blobs.store_all(&blobs.contents, &blobs.toolchains).await? else {
                return blobs.commit(self, txn).await;
            };
            txn.conditions.truncate(own_conditions);
            txn.conditions.push(Condition::Voters(voters.clone()));
            match blobs.commit(self, txn.clone()).await? {
                Err(failed) if failed as usize == own_conditions => {
                    if !self.0.blobs.voters_other_than(&voters).await {
                        break;
                    }
                }
                written => return Ok(written),
            }
        }
        Err(EntityError::Unavailable("voter set changed after the action's code was stored".to_owned()))
    }

    /// The zip of `layer`, from this node or a peer.
    pub async fn layer(&self, layer: &DependencyLayer) -> Result<Bytes, EntityError> {
        match layer.chunked() {
            Some(file) => Ok(self.0.blobs.read_large(&file).await?),
            None => Ok(self.0.blobs.read(&blob_of(layer)?).await?),
        }
    }

    /// Whether a new version can rely on `layer`. Cheap on a voter.
    pub async fn has_layer(&self, layer: &DependencyLayer) -> bool {
        if let Some(file) = layer.chunked() {
            let chunks = file.sized_chunks().collect();
            return self.0.blobs.unavailable_chunks(chunks).await.is_empty();
        }
        let Some(blob) = layer_blob(layer) else { return false };
        self.0.blobs.is_available(&blob).await
    }
}

fn blob_of(layer: &DependencyLayer) -> Result<CodeRef, EntityError> {
    layer_blob(layer).ok_or_else(|| EntityError::Corrupted(format!("the layer hash {:?}", layer.sha256)))
}

#[cfg(test)]
mod tests {
    use protocol::{
        EntityName, ErrorCode, FullyQualifiedName,
        built::ANNOTATION,
        entity::{ExecBody, Parameter, Parameters, action::ActionContent, exec::CodeBody},
    };
    use whisp_admin_api::Quota;
    use whisp_cluster::{blobs::files::sha256, entities::references::own_blobs};

    use super::*;
    use crate::{
        actions::{BuildParts, PutAction},
        collect::tests::{collect, entities},
        quotas,
        uploads::versions::MAX_WHOLE_LAYER,
    };

    const ZIP: Bytes = Bytes::from_static(b"installed packages");

    fn layer() -> DependencyLayer {
        DependencyLayer { sha256: hex::encode(sha256(&ZIP)), size: ZIP.len() as u64, ..DependencyLayer::default() }
    }

    fn record() -> Parameters {
        let record = BuildRecord { layer: Some(layer()), ..BuildRecord::default() };
        Parameters(vec![Parameter::new(ANNOTATION, record.to_annotation())])
    }

    async fn put(entities: &Entities, annotations: Parameters, layer: Option<Bytes>) -> Result<Action, EntityError> {
        let code = CodeBody { bytes: b"code".to_vec(), binary: true, sent: 4 };
        let exec = ExecBody::Managed { kind: "nodejs:20".into(), main: None, code };
        let content = ActionContent { exec: Some(exec), annotations: Some(annotations), parameters: None };
        let put = PutAction { overwrite: true, content, settings: Default::default() };
        let parts = BuildParts { layer, ..BuildParts::default() };
        Ok(entities
            .put_built(FullyQualifiedName::parse("guest/a").unwrap(), put, Delivery::Direct, None, parts)
            .await?
            .action)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_large_layer_is_stored_as_chunks_and_needs_no_quota_for_the_one_that_it_replaces() {
        let dir = tempfile::tempdir().unwrap();
        let (entities, groups) = entities(dir.path(), None).await;
        let guest = EntityName::new("guest").unwrap();
        let set_quota = |bytes| quotas::set(&groups, &guest, Quota { entities: None, bytes: Some(bytes) });
        // All chunks but the last are equal.
        let zip = |byte: u8| Bytes::from(vec![byte; MAX_WHOLE_LAYER + 1]);
        let deploy = |byte| {
            let layer = DependencyLayer { size: MAX_WHOLE_LAYER as u64 + 1, ..layer() };
            let mut annotations = Parameters::default();
            annotations.set(ANNOTATION, BuildRecord { layer: Some(layer), ..BuildRecord::default() }.to_annotation());
            annotations.set("keep-versions", serde_json::json!(0));
            put(&entities, annotations, Some(zip(byte)))
        };
        set_quota(3 << 20).await.unwrap();
        assert_eq!(deploy(1).await.unwrap_err().code(), ErrorCode::Forbidden);
        set_quota(5 << 20).await.unwrap();
        let first = BuildRecord::of(&deploy(2).await.unwrap()).unwrap().layer.unwrap();
        let second = BuildRecord::of(&deploy(3).await.unwrap()).unwrap().layer.unwrap();
        assert_eq!(collect(&entities), 2);
        assert!(!entities.has_layer(&first).await && entities.has_layer(&second).await);
        assert!(entities.layer(&second).await.unwrap() == zip(3));
        groups.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_layer_stays_as_long_as_a_kept_version_names_it() {
        let dir = tempfile::tempdir().unwrap();
        let (entities, groups) = entities(dir.path(), None).await;
        put(&entities, record(), None).await.expect_err("no node has the layer");
        put(&entities, record(), Some(ZIP)).await.unwrap();
        put(&entities, record(), None).await.unwrap();
        put(&entities, Parameters::default(), None).await.unwrap();
        assert_eq!(collect(&entities), 0);
        assert_eq!(entities.layer(&layer()).await.unwrap(), ZIP);
        put(&entities, Parameters::default(), None).await.unwrap();
        assert_eq!(collect(&entities), 1);
        assert!(!entities.has_layer(&layer()).await);
        groups.shutdown().await;
    }

    /// Releases before 0.3.0 stored the annotation as a client sent it.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_record_that_a_client_has_copied_names_no_layer() {
        let dir = tempfile::tempdir().unwrap();
        let (entities, groups) = entities(dir.path(), None).await;
        let built = put(&entities, record(), Some(ZIP)).await.unwrap();
        assert_eq!(own_blobs(&built).len(), 1);
        let shown = serde_json::to_string(&built.annotations).unwrap();
        let sent = Parameters::from_json(serde_json::from_str(&shown).unwrap()).unwrap();
        let copy = put(&entities, sent, None).await.unwrap();
        assert!(copy.annotations.get(ANNOTATION).unwrap().as_str().contains(&layer().sha256));
        assert_eq!(BuildRecord::of(&copy).unwrap().layer, None);
        groups.shutdown().await;
    }
}
