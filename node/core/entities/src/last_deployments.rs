//! The record of each project's last deployment. The client chooses a project's key, and gives the record its meaning.

use std::{cmp::Reverse, ops::ControlFlow};

use protocol::{
    EntityName, ErrorCode, codec,
    command::{MetaOp, MetaTxn},
    document::{Document, Table},
    level::FeatureLevel,
};
use serde::{Deserialize, Serialize};
use whisp_public_api::bodies::last_deployment::LastDeployment;

use crate::{DiskUse, Entities, EntityError, Source};

/// A namespace keeps the records of this many projects, and loses the oldest.
const MAX_PROJECTS: usize = 200;
const MAX_KEY_BYTES: usize = 64;

/// A [`LastDeployment`] as JSON, so that it can gain members.
#[derive(Serialize, Deserialize)]
struct StoredRecord(String);

impl Document for StoredRecord {
    const TABLE: Table = Table::LAST_DEPLOYMENTS;
}

/// The place of one project's record.
pub struct DeploymentRecord<'a> {
    entities: &'a Entities,
    /// That of all records of the namespace.
    prefix: String,
    key: String,
}

impl<'a> DeploymentRecord<'a> {
    /// # Errors
    /// 400 if `project` is no valid key, or below feature level 8.
    pub fn new(entities: &'a Entities, namespace: &EntityName, project: &str) -> Result<Self, EntityError> {
        entities.0.groups.require_level(FeatureLevel::V8, "Records of deployments need")?;
        if project.len() > MAX_KEY_BYTES || !project.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(EntityError::bad_request(format!(
                "A project's key has up to {MAX_KEY_BYTES} letters and digits."
            )));
        }
        Ok(Self { entities, prefix: format!("{namespace}/"), key: format!("{namespace}/{project}") })
    }

    /// # Errors
    /// 404 if there is none.
    pub async fn get(&self) -> Result<LastDeployment, EntityError> {
        let key = StoredRecord::meta_key(&self.key);
        let stored = self.entities.reading(move |entities| entities.0.meta.stored(&key)).await?;
        let missing = || EntityError::refused(ErrorCode::NotFound, "No deployment of the project is recorded.");
        let corrupted = |cause: String| EntityError::Corrupted(format!("last deployment {}: {cause}", self.key));
        let StoredRecord(json) =
            codec::decode(&stored.ok_or_else(missing)?.value).map_err(|error| corrupted(error.to_string()))?;
        serde_json::from_str(&json).map_err(|error| corrupted(error.to_string()))
    }

    pub async fn put(&self, record: &LastDeployment) -> Result<(), EntityError> {
        let (prefix, key) = (self.prefix.clone(), self.key.clone());
        let mut ops = self.entities.reading(move |entities| evictions(entities, &prefix, &key)).await?;
        ops.push(StoredRecord(serde_json::json!(record).to_string()).put(&self.key));
        self.write(ops).await
    }

    /// Also succeeds if there is none.
    pub async fn delete(&self) -> Result<(), EntityError> {
        self.write(vec![StoredRecord::delete(&self.key)]).await
    }

    /// A short disk takes a record, because its deployment may be the one that prunes the project.
    async fn write(&self, ops: Vec<MetaOp>) -> Result<(), EntityError> {
        self.entities.write(MetaTxn { conditions: Vec::new(), ops }, DiskUse::Shrinks).await.map(drop)
    }
}

/// The deletions that make room for a record at `key`. Blocks on the store.
fn evictions(entities: &Entities, prefix: &str, key: &str) -> Result<Vec<MetaOp>, EntityError> {
    if entities.0.meta.stored(&StoredRecord::meta_key(key))?.is_some() {
        return Ok(Vec::new());
    }
    let mut others = Vec::new();
    entities.0.meta.visit_documents(StoredRecord::TABLE, prefix, &mut |other, stored| {
        others.push((Reverse(stored.revision), other));
        ControlFlow::Continue(())
    })?;
    others.sort_unstable();
    Ok(others.iter().skip(MAX_PROJECTS - 1).map(|(_, other)| StoredRecord::delete(other)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collect::tests::entities;

    #[test]
    fn stored_bytes_are_frozen() {
        assert_eq!(hex::encode(codec::encode(&StoredRecord("{}".to_owned()))), "0102000000000000007b7d");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_namespace_loses_its_oldest_record_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let (entities, groups) = entities(dir.path(), None).await;
        let record = |namespace, project: usize| {
            DeploymentRecord::new(&entities, &EntityName::new(namespace).unwrap(), &project.to_string()).unwrap()
        };
        record("guest2", 1).put(&LastDeployment::default()).await.unwrap();
        for project in (0..MAX_PROJECTS).chain([0, MAX_PROJECTS]) {
            record("guest", project).put(&LastDeployment::default()).await.unwrap();
        }
        for (namespace, project, is_kept) in
            [("guest", 0, true), ("guest", 1, false), ("guest", 2, true), ("guest2", 1, true)]
        {
            assert_eq!(record(namespace, project).get().await.is_ok(), is_kept, "{namespace} {project}");
        }
        groups.shutdown().await;
    }
}
