use protocol::{
    FullyQualifiedName, RawJson,
    entity::{Action, ExecBody, Parameter, Parameters, action::ActionContent, exec::CodeBody},
    large_file::{ANNOTATION, CodeFiles},
};
use serde_json::{Value, json};
use whisp_admin_api::Quota;
use whisp_plan::uploaded_image::UploadedImage;

use super::{versions::VersionChunks, *};
use crate::{
    actions::PutAction,
    collect::{
        ReferenceIndex,
        tests::{collect, entities},
    },
    quotas,
    requirements::{NodeRequirement, NodeRequirements},
    rollouts::{Delivery, RolloutRequest},
};

const SIZE: usize = 100_000;

struct Rig {
    entities: Entities,
    guest: Uploads,
    dir: tempfile::TempDir,
}

impl Rig {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (entities, _) = entities(dir.path(), None).await;
        Self { guest: Uploads::new(&entities, &EntityName::new("guest").unwrap()), entities, dir }
    }

    async fn upload(&self, byte: u8) -> Result<LargeFile, EntityError> {
        self.guest.store(Box::new(io::Cursor::new(vec![byte; SIZE]))).await
    }

    async fn put(&self, name: &str, has_code: bool, annotations: Value) -> Result<Action, EntityError> {
        let code = CodeBody { bytes: b"code".to_vec(), binary: true, sent: 4 };
        let exec = has_code.then(|| ExecBody::Managed { kind: "nodejs:20".into(), main: None, code });
        self.put_exec(name, exec, annotations).await
    }

    async fn put_image(&self, name: &str, image: &UploadedImage) -> Result<Action, EntityError> {
        let exec = ExecBody::Blackbox { image: image.name(), main: None, code: None };
        self.put_exec(name, Some(exec), json!({ ANNOTATION: { "files": image.files() } })).await
    }

    async fn put_exec(&self, name: &str, exec: Option<ExecBody>, annotations: Value) -> Result<Action, EntityError> {
        let members = annotations.as_object().unwrap().clone().into_iter();
        let annotations: Parameters = members.map(|(key, value)| Parameter::new(key, value)).collect();
        let content = ActionContent { exec, annotations: Some(annotations), parameters: None };
        let put = PutAction { overwrite: true, content, settings: Default::default() };
        Ok(self.entities.put_action(FullyQualifiedName::parse(name).unwrap(), put).await?.action)
    }

    async fn delete(&self, name: &str) {
        self.entities.delete_action(FullyQualifiedName::parse(name).unwrap()).await.unwrap();
    }

    async fn stop(self) {
        self.entities.0.groups.shutdown().await;
    }
}

fn with(file: &LargeFile) -> Value {
    json!({ ANNOTATION: { "files": [{ "path": "model", "size": file.size, "chunks": file.chunks }] } })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_reads_back_and_only_its_lost_chunk_is_asked_for_again() {
    let rig = Rig::start().await;
    let content = [vec![1_u8; CHUNK_SIZE], vec![2; 7]].concat();
    let file = rig.guest.store(Box::new(io::Cursor::new(content.clone()))).await.unwrap();
    std::fs::remove_file(rig.dir.path().join("blobs").join(file.chunks[1].to_string())).unwrap();
    copy(&rig.entities, &file, Box::new(io::sink())).await.unwrap_err();
    assert_eq!(rig.guest.missing(file.chunks.repeat(2)).await.unwrap(), [file.chunks[1]]);
    rig.guest.put(file.chunks[1], vec![2_u8; 7].into()).await.unwrap();
    let path = rig.dir.path().join("copy");
    copy(&rig.entities, &file, Box::new(std::fs::File::create(&path).unwrap())).await.unwrap();
    assert!(std::fs::read(path).unwrap() == content);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_chunk_survives_collection_until_a_day_after_its_renewal() {
    let rig = Rig::start().await;
    let index = ReferenceIndex::observe(&rig.entities.0.groups);
    let abandoned = rig.upload(1).await.unwrap();
    assert_eq!(index.references().await.unwrap().blobs().len(), 1);
    let resumed = rig.upload(2).await.unwrap();
    assert_eq!(index.references().await.unwrap().blobs().len(), 2);
    let almost_a_day = next_expiry_ms() - 3_600_000;
    expire(&rig.entities, almost_a_day).await.unwrap();
    assert_eq!(collect(&rig.entities), 0);

    rig.guest.update(|edit| edit.unused.0.values_mut().for_each(|chunk| chunk.expires_ms = 0)).await.unwrap();
    assert!(rig.guest.missing(resumed.chunks.clone()).await.unwrap().is_empty());
    expire(&rig.entities, almost_a_day).await.unwrap();
    assert_eq!(collect(&rig.entities), 1);
    assert_eq!(rig.put("guest/a", true, with(&abandoned)).await.unwrap_err().code(), ErrorCode::Conflict);
    rig.put("guest/a", true, with(&resumed)).await.unwrap();
    expire(&rig.entities, u64::MAX).await.unwrap();
    assert_eq!(collect(&rig.entities), 0);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_stay_as_long_as_their_code_and_a_kept_version() {
    let rig = Rig::start().await;
    let file = rig.upload(1).await.unwrap();
    let shorter = LargeFile { size: 1, ..file.clone() };
    assert_eq!(rig.put("guest/a", true, with(&shorter)).await.unwrap_err().code(), ErrorCode::Conflict);
    rig.put("guest/a", true, with(&file)).await.unwrap();
    for annotations in [json!({}), with(&file)] {
        assert_eq!(CodeFiles::of(&rig.put("guest/a", false, annotations).await.unwrap()).size(), file.size);
    }
    assert_eq!(rig.put("guest/a", false, with(&shorter)).await.unwrap_err().code(), ErrorCode::BadRequest);
    for removed in [0, 1] {
        assert!(rig.put("guest/a", true, json!({})).await.unwrap().annotations.get(ANNOTATION).is_none());
        assert_eq!(collect(&rig.entities), removed);
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hash_gives_another_namespace_nothing() {
    let rig = Rig::start().await;
    let file = rig.upload(1).await.unwrap();
    let other = Uploads::new(&rig.entities, &EntityName::new("gues").unwrap());
    for _state in ["unused", "current", "also earlier"] {
        assert_eq!(other.missing(file.chunks.clone()).await.unwrap(), file.chunks);
        assert_eq!(other.put(file.chunks[0], "guess".into()).await.unwrap_err().code(), ErrorCode::BadRequest);
        assert_eq!(other.get(file.chunks[0]).await.unwrap_err().code(), ErrorCode::NotFound);
        assert!(rig.put("gues/a", true, with(&file)).await.unwrap_err().text().contains("has not been uploaded"));
        rig.put("guest/a", true, with(&file)).await.unwrap();
    }
    let mut of_earlier_release = rig.put("gues/a", true, json!({})).await.unwrap();
    of_earlier_release.annotations.set(ANNOTATION, RawJson::of(&with(&file)[ANNOTATION]).unwrap());
    assert_eq!(CodeFiles::of(&of_earlier_release), CodeFiles::default());
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_counts_once_from_its_upload_to_its_last_use() {
    let rig = Rig::start().await;
    let quota = Quota { entities: None, bytes: Some(SIZE as u64 * 3 / 2) };
    quotas::set(&rig.entities.0.groups, &rig.guest.namespace, quota).await.unwrap();
    let file = rig.upload(1).await.unwrap();
    assert!(rig.upload(2).await.unwrap_err().text().contains("Unused uploads take 100000 bytes"));
    rig.upload(1).await.unwrap();
    for name in ["guest/a", "guest/a", "guest/b"] {
        rig.put(name, true, with(&file)).await.unwrap();
    }
    rig.delete("guest/a").await;
    assert_eq!(rig.upload(2).await.unwrap_err().code(), ErrorCode::Forbidden);
    assert_eq!(collect(&rig.entities), 0, "a refused chunk has reached the disk");
    rig.delete("guest/b").await;
    rig.upload(2).await.unwrap();
    rig.guest.discard_unused().await.unwrap();
    let (third, fourth) = tokio::join!(rig.upload(3), rig.upload(4));
    assert_ne!(third.is_ok(), fourth.is_ok());
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_needs_its_chunks_and_a_rollout_takes_them_only_with_its_promotion() {
    let rig = Rig::start().await;
    let action = rig.put("guest/a", true, with(&rig.upload(1).await.unwrap())).await.unwrap();
    rig.delete("guest/a").await;
    let chunks = VersionChunks::of(&rig.entities, &action, &Delivery::Rollout(RolloutRequest::default())).unwrap();
    assert_eq!(chunks.commit(MetaTxn::default()).await.unwrap_err().code(), ErrorCode::Conflict);
    rig.upload(1).await.unwrap();
    chunks.commit(MetaTxn::default()).await.unwrap().unwrap();
    let promotion = versions::with_promotion(&rig.entities, &action, MetaTxn::default()).unwrap();
    assert_eq!(promotion.ops, [UnusedUploads::delete("guest/")]);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_unused_chunks_is_limited() {
    let rig = Rig::start().await;
    let fill = |edit: &mut Edit| (1..MAX_CHUNKS).for_each(|n| edit.add(ChunkHash::of(&n.to_le_bytes()), 8).unwrap());
    rig.guest.update(fill).await.unwrap();
    rig.upload(1).await.unwrap();
    assert!(rig.upload(2).await.unwrap_err().text().contains("at most 8192 chunks"));
    rig.upload(1).await.unwrap();
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_belongs_to_its_namespace_and_architecture_until_its_action_is_deleted() {
    let rig = Rig::start().await;
    let (config, layer) = (rig.upload(1).await.unwrap(), rig.upload(2).await.unwrap());
    let mut image = UploadedImage { architecture: "s390x".to_owned(), config, layers: vec![layer] };
    assert!(rig.put_image("guest/a", &image).await.unwrap_err().text().contains("linux/s390x, which no node runs"));
    image.architecture = images::architectures(&rig.entities).remove(0);
    rig.put_image("guest/a", &image).await.unwrap();

    assert!(rig.put_image("other/a", &image).await.unwrap_err().text().contains("has not been uploaded"));
    let by_name = ExecBody::Blackbox { image: image.name(), main: None, code: None };
    assert!(rig.put_exec("other/a", Some(by_name), json!({})).await.unwrap_err().text().contains("by its name"));

    let updated = rig.put("guest/a", false, json!({})).await.unwrap();
    assert_eq!(UploadedImage::of(&updated), Some(image));
    assert!(crate::actions::large_files::visible(&updated).is_empty(), "a static site would serve the layers");
    let needed = NodeRequirement::Architecture(std::env::consts::ARCH.to_owned());
    assert!(NodeRequirements::of(&updated, &updated.parameters).strict.contains(&needed));
    assert_eq!(collect(&rig.entities), 0);
    rig.delete("guest/a").await;
    assert_eq!(collect(&rig.entities), 2);
    rig.stop().await;
}
