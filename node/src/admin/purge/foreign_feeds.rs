//! Removes a purged namespace's feed actions from other namespaces' triggers.
//!
//! A client reads a trigger's annotation `feed` and calls that action with its user's key, even to show or delete the
//! trigger. The node sees only a direct call, so the annotation itself must go before the name has a new user.

use std::ops::ControlFlow;

use protocol::{
    EntityName, FullyQualifiedName,
    annotations::FEED,
    codec,
    command::{Condition, ListEntry, MetaKey, MetaOp, MetaTxn},
    entity::{Collection, Entity, Trigger},
};
use raft_store::MetaReader;
use whisp_entities::EntityError;

use super::survey;
use crate::admin::{AdminState, error::AdminError};

/// A batch ends once it is larger.
const BATCH_BYTES: u64 = 256 << 10;

pub(super) async fn detach(admin: &AdminState, namespace: &EntityName) -> Result<(), AdminError> {
    loop {
        let batch = survey::read(admin, namespace, next_batch).await?;
        if batch.ops.is_empty() {
            return Ok(());
        }
        // If a trigger has changed meanwhile, the next batch has it again.
        admin.nodes.groups.write_if(batch.conditions, batch.ops).await?;
        super::require_no_user(admin, namespace).await?;
    }
}

fn next_batch(meta: &MetaReader, provider: &EntityName) -> Result<MetaTxn, EntityError> {
    let mut names = Vec::new();
    for namespace in meta.namespaces_with(Collection::Triggers)? {
        meta.visit_names(&namespace, Collection::Triggers, None, &mut |name| {
            names.push(name);
            ControlFlow::Continue(())
        })?;
    }
    let mut txn = MetaTxn::default();
    for key in names.into_iter().map(MetaKey::Entity) {
        let Some(stored) = meta.get(&key)? else { continue };
        // No client can read a corrupt trigger either.
        let Ok(Entity::Trigger(mut trigger)) = codec::decode(&stored.value) else { continue };
        if feed_provider(&trigger).as_ref() != Some(provider) {
            continue;
        }
        trigger.annotations.remove(FEED);
        let list = Some(ListEntry { collection: Collection::Triggers, updated_ms: trigger.updated_ms });
        txn.conditions.push(Condition::At(key.clone(), stored.revision));
        txn.ops.push(MetaOp::Put { key, value: codec::encode(&Entity::Trigger(trigger)), list });
        if codec::encoded_len(&txn) > BATCH_BYTES {
            break;
        }
    }
    Ok(txn)
}

/// The namespace in the name of the trigger's feed. A shared action is in a package, so a shorter name has none.
fn feed_provider(trigger: &Trigger) -> Option<EntityName> {
    let feed = FullyQualifiedName::parse(&trigger.annotations.get(FEED)?.read::<String>().ok()?).ok()?;
    feed.path.package.is_some().then_some(feed.path.namespace)
}
