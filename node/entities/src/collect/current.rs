//! Which code is in service. What a node has unpacked of any other code is garbage.

use std::{collections::HashSet, ops::ControlFlow, sync::atomic::Ordering};

use protocol::{
    built::BuildRecord,
    codec,
    command::MetaKey,
    entity::{Action, Entity},
};
use whisp_base::task::boxed;
use whisp_cluster::entities::references::layer_blob;

use crate::{Entities, EntityError, versions::visit_stable_versions};

/// What the newest version of each action uses, and the stable version of each canary and rollout.
#[derive(Debug, Default)]
pub struct CurrentCode {
    /// Of archives, executables and dependency layers.
    pub hashes: HashSet<[u8; 32]>,
    /// The keys of the layers' installations.
    pub installations: HashSet<String>,
    /// The same for earlier versions.
    pub earlier_installations: HashSet<String>,
    /// The count of entity changes before the scan.
    scanned_at: Option<u64>,
}

impl CurrentCode {
    /// # Errors
    /// If the store cannot be read. A corrupt entity is skipped, because it cannot run.
    #[boxed]
    pub async fn scan(entities: &Entities) -> Result<CurrentCode, EntityError> {
        entities.reading(CurrentCode::read).await
    }

    /// Whether no entity has changed since the scan.
    pub fn is_up_to_date(&self, entities: &Entities) -> bool {
        self.scanned_at == Some(entities.change_count())
    }

    fn read(entities: &Entities) -> Result<Self, EntityError> {
        let mut current = Self { scanned_at: Some(entities.change_count()), ..Self::default() };
        entities.0.meta.visit_entities_and_versions(&mut |key, value| {
            match (key, codec::decode(&value)) {
                (MetaKey::Entity(_), Ok(Entity::Action(action))) => current.add(&action),
                (_, Ok(Entity::Action(earlier))) => {
                    let layer = BuildRecord::of(&earlier).and_then(|record| record.layer);
                    current.earlier_installations.extend(layer.map(|layer| layer.key));
                }
                _ => {}
            }
            ControlFlow::Continue(())
        })?;
        visit_stable_versions(&entities.0.meta, |_, stable| current.add(&stable))?;
        Ok(current)
    }

    fn add(&mut self, action: &Action) {
        self.hashes.extend(action.exec.code().filter(|code| code.binary).map(|code| code.sha256));
        if let Some(layer) = BuildRecord::of(action).and_then(|record| record.layer) {
            self.hashes.extend(layer_blob(&layer).map(|blob| blob.sha256));
            self.installations.insert(layer.key);
        }
    }
}

impl Entities {
    pub(super) fn change_count(&self) -> u64 {
        self.0.caches.entity_changes.load(Ordering::SeqCst)
    }
}
