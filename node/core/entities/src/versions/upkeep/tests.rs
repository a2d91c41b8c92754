use protocol::{
    EntityName,
    built::{self, BuildRecord, DependencyLayer},
    entity::Entity,
};
use whisp_admin_api::Quota;

use super::*;
use crate::{
    collect::tests::{entities_with, put},
    resolve::stored_action,
};

fn name(action: &str) -> FullyQualifiedName {
    FullyQualifiedName::parse(&format!("guest/{action}")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_previous_version_stays_at_any_size_and_older_ones_within_64_mb() {
    let dir = tempfile::tempdir().unwrap();
    let (entities, groups) = entities_with(dir.path(), None, None).await;
    put(&entities, "a", "code").await;
    let (_, action, _) = stored_action(&entities.0.meta, &name("a")).unwrap();
    assert_eq!(
        Footprint::of_action(&action).bytes(),
        Footprint::of(&codec::encode(&Entity::Action(action.clone()))).bytes()
    );
    // The size of a layer is also its identity.
    let with_layer = |megabytes: &u64| {
        let layer = DependencyLayer { sha256: format!("{megabytes:064}"), size: megabytes << 20, ..Default::default() };
        let mut version = action.clone();
        version
            .annotations
            .set(built::ANNOTATION, BuildRecord { layer: Some(layer), ..Default::default() }.to_annotation());
        version
    };
    for (new, earlier, kept) in [
        (1, vec![200, 201], 1),
        (1, vec![200, 30, 31, 4, 2], 3),
        (100, vec![100, 100, 100, 60], 4),
        (100, vec![200, 100, 200, 65, 1], 3),
    ] {
        let ids =
            (0..earlier.len() as u64).map(|n| VersionId { revision: protocol::Revision(n), version: action.version });
        let mut edit = HistoryEdit::read(&entities.0.meta, &name("a")).unwrap();
        edit.history.versions = ids.clone().collect();
        let facts = ids.zip(&earlier).map(|(id, size)| (id.revision, VersionFacts::of(&with_layer(size)))).collect();
        let (replaced, new) = (edit.history.versions[0], &with_layer(&new));
        Upkeep { entities: &entities, replaced, current: &action, new }.fit_size(&mut edit, &facts);
        assert_eq!(edit.history.versions.len(), kept, "{earlier:?}");
    }
    groups.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_that_fit_a_quota_without_history_all_succeed() {
    let dir = tempfile::tempdir().unwrap();
    let (entities, groups) = entities_with(dir.path(), None, None).await;
    let quota = Quota { entities: None, bytes: Some(65_000) };
    quotas::set(&groups, &EntityName::new("guest").unwrap(), quota).await.unwrap();
    let code = |n: usize, kilobytes: usize| n.to_string().repeat(kilobytes * 1000);
    for round in 0..5 {
        put(&entities, "a", &code(round, 20)).await;
        entities.delete_versions(name("a"), None).await.unwrap();
        // Each sees room, which only one of them has while the previous version is kept.
        let (update, other) = (code(round + 1, 20), code(round, 40));
        tokio::join!(put(&entities, "b", &other), put(&entities, "a", &update));
        assert_eq!(entities.versions(name("a")).await.unwrap().len(), 1);
        entities.delete_action(name("b")).await.unwrap();
    }
    put(&entities, "a", &code(9, 20)).await;
    assert_eq!(entities.versions(name("a")).await.unwrap().len(), 2);
    groups.shutdown().await;
}
