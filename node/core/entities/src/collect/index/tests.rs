use std::collections::HashSet;

use protocol::entity::{ExecBody, action::ActionContent, exec::CodeBody};
use rand::{Rng, SeedableRng, rngs::StdRng};
use whisp_cluster::{blobs::files::sha256, entities::named_code};

use super::*;
use crate::{Entities, actions::PutAction, collect::tests::entities, versions::Rollback};

fn name(number: u8) -> FullyQualifiedName {
    FullyQualifiedName::parse(&format!("guest/a{number}")).unwrap()
}

fn archive(number: u8) -> Vec<u8> {
    vec![number; 70 << 10]
}

async fn put(entities: &Entities, name: FullyQualifiedName, number: u8) -> Result<(), EntityError> {
    let code = CodeBody { bytes: archive(number), binary: true, sent: 70 << 10 };
    let exec = ExecBody::Managed { kind: "nodejs:20".into(), main: None, code };
    let content = ActionContent { exec: Some(exec), ..ActionContent::default() };
    entities.put_action(name, PutAction { overwrite: true, content, settings: Default::default() }).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stable_version_of_a_canary_is_current() {
    let dir = tempfile::tempdir().unwrap();
    let (entities, groups) = entities(dir.path(), None).await;
    let index = ReferenceIndex::observe(&groups);
    let current = async || index.references().await.unwrap().current_code.clone();
    let [first, second] = [1, 2].map(|number| sha256(&archive(number)));
    put(&entities, name(0), 1).await.unwrap();
    put(&entities, name(0), 2).await.unwrap();
    assert_eq!(current().await, HashSet::from([second]));
    entities.set_canary(name(0), "10".parse().unwrap(), None).await.unwrap();
    assert_eq!(current().await, HashSet::from([first, second]));
    entities.delete_action(name(0)).await.unwrap();
    assert_eq!(*index.references().await.unwrap(), CodeReferences::default());
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_agree_with_a_scan_and_need_none() {
    let dir = tempfile::tempdir().unwrap();
    let (entities, groups) = entities(dir.path(), None).await;
    let index = ReferenceIndex::observe(&groups);
    index.references().await.unwrap();
    let scanned_at = || index.counts.lock().as_ref().unwrap().scanned_at;
    let first_scan = scanned_at();
    let mut random = StdRng::seed_from_u64(1);
    let mut succeeded = HashSet::new();
    for step in 0..150 {
        let (name, operation) = (name(random.random_range(0..2)), random.random_range(0..9));
        let outcome = match operation {
            0 => entities.delete_action(name).await.map(drop),
            1 => entities.rollback(name, Rollback { to: None, force: false }).await.map(drop),
            2 => entities.promote_canary(name).await.map(drop),
            3 => entities.delete_versions(name, None).await.map(drop),
            4 | 5 => entities.set_canary(name, "10".parse().unwrap(), None).await.map(drop),
            _ => put(&entities, name, random.random_range(0..4)).await,
        };
        succeeded.extend(outcome.map(|()| operation));
        let references = index.references().await.unwrap();
        assert_eq!(references, index.scan().unwrap().references, "step {step}");
        assert_eq!(references.blobs(), named_code(&index.meta).unwrap(), "step {step}");
    }
    assert_eq!((succeeded.len(), scanned_at()), (9, first_scan));
    index.scanned_within(Duration::ZERO).await.unwrap();
    assert!(scanned_at() > first_scan);
    groups.shutdown().await;
}
