use protocol::entity::{ExecBody, action::ActionContent, exec::CodeBody};
use whisp_cluster::{blobs::files::sha256, entities::named_code};

use super::*;
use crate::{
    actions::PutAction,
    collect::{ReferenceIndex, tests::entities},
};

fn name() -> FullyQualifiedName {
    FullyQualifiedName::parse("guest/a").unwrap()
}

async fn put(entities: &Entities, bytes: &[u8]) {
    let code = CodeBody { bytes: bytes.to_vec(), binary: true, sent: bytes.len() as u64 };
    let exec = ExecBody::Managed { kind: "nodejs:20".into(), main: None, code };
    let content = ActionContent { exec: Some(exec), ..ActionContent::default() };
    entities.put_action(name(), PutAction { overwrite: true, content, settings: Default::default() }).await.unwrap();
}

async fn take(holds: &VersionHolds) -> (HeldVersion, HoldKey) {
    let map = ActivationId::new(1);
    let (held, _) = holds.take(&name().path.namespace, &name(), map).await.unwrap();
    let key = HoldKey { action: name(), revision: held.revision, map };
    (held, key)
}

async fn code(holds: &VersionHolds, held: &HeldVersion) -> Option<Bytes> {
    holds.resolve(&name().path.namespace, held).await.unwrap()?.inline_code.clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_outlives_its_history_until_its_last_hold_is_released() {
    let dir = tempfile::tempdir().unwrap();
    let (entities, groups) = entities(dir.path(), None).await;
    let holds = VersionHolds::new(entities.clone());
    put(&entities, b"one").await;
    let as_current = take(&holds).await;
    put(&entities, b"two").await;
    entities.set_canary(name(), "0".parse().unwrap(), None).await.unwrap();
    let as_stable = take(&holds).await;
    put(&entities, b"three").await;
    entities.delete_versions(name(), None).await.unwrap();

    for (held, hold) in [&as_current, &as_stable] {
        assert_eq!(code(&holds, held).await.unwrap(), "one");
        holds.release(hold, held.taken_at).await.unwrap();
    }
    assert_eq!(code(&holds, &as_current.0).await, None);
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_release_spares_the_hold_of_a_rerun() {
    let dir = tempfile::tempdir().unwrap();
    let (entities, groups) = entities(dir.path(), None).await;
    let holds = VersionHolds::new(entities.clone());
    put(&entities, b"one").await;
    let (first, hold) = take(&holds).await;
    let (rerun, _) = holds.take(&name().path.namespace, &name(), hold.map).await.unwrap();
    holds.release(&hold, first.taken_at).await.unwrap();
    assert_eq!(holds.taken_at(&hold).await.unwrap(), Some(rerun.taken_at));
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn held_code_is_in_service_until_its_action_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (entities, groups) = entities(dir.path(), None).await;
    let (holds, index) = (VersionHolds::new(entities.clone()), ReferenceIndex::observe(&groups));
    let archive = vec![1; 70 << 10];
    put(&entities, &archive).await;
    let blobs = named_code(&entities.0.meta).unwrap();
    let (held, _) = take(&holds).await;
    put(&entities, b"two").await;
    entities.delete_versions(name(), None).await.unwrap();
    assert_eq!(named_code(&entities.0.meta).unwrap(), blobs);
    assert!(index.references().await.unwrap().current_code.contains(&sha256(&archive)));

    entities.delete_action(name()).await.unwrap();
    put(&entities, b"another action").await;
    assert!(holds.resolve(&name().path.namespace, &held).await.unwrap().is_none());
    assert!(holds.list(String::new()).await.unwrap().is_empty());
    assert!(named_code(&entities.0.meta).unwrap().is_empty());
    groups.shutdown().await;
}
