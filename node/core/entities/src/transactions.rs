//! Optimistic read-modify-write transactions on entities.

use protocol::{
    FullyQualifiedName, Revision, codec,
    command::{Condition, ListEntry, MetaKey, MetaOp, MetaTxn},
    entity::{Collection, Entity},
    messages,
};

use super::{DiskUse, Entities, EntityError};

/// Maximum attempts of a transaction. Deployment tools create all rules of a trigger concurrently, and each round has
/// only one winner.
const ATTEMPTS: usize = 256;

impl Entities {
    /// Commits the transaction that `plan` builds from the latest state, planning again whenever a condition fails.
    pub(super) async fn transact<T: Send + 'static>(
        &self,
        disk_use: DiskUse,
        plan: impl Fn(&Self) -> Result<(T, MetaTxn), EntityError> + Clone + Send + Sync + 'static,
    ) -> Result<T, EntityError> {
        self.up_to_date().await?;
        let attempt = || {
            let plan = plan.clone();
            async move {
                let (outcome, txn) = self.reading(plan).await?;
                if txn.ops.is_empty() || self.write(txn, disk_use).await?.is_ok() {
                    Ok(outcome)
                } else {
                    Err(lost_race())
                }
            }
        };
        retry_lost_races(self, attempt).await
    }

    /// The op that stores and lists `entity`.
    pub(super) fn put_op(&self, entity: &Entity) -> MetaOp {
        let (name, collection, updated_ms) = match entity {
            Entity::Action(action) => (action.fqn(), Collection::Actions, action.updated_ms),
            Entity::Package(package) => (package.fqn(), Collection::Packages, package.updated_ms),
            Entity::Trigger(trigger) => (trigger.fqn(), Collection::Triggers, trigger.updated_ms),
            Entity::Rule(rule) => (rule.fqn(), Collection::Rules, rule.updated_ms),
        };
        let list = Some(ListEntry { collection, updated_ms });
        MetaOp::Put { key: MetaKey::Entity(name), value: codec::encode(entity), list }
    }
}

/// The error of a write whose entity has changed since it was read.
pub(super) fn lost_race() -> EntityError {
    EntityError::conflict(messages::CONCURRENT_MODIFICATION)
}

/// Repeats a write on the latest state while it ends with [`lost_race`]. A client that wants a conflict instead sends a
/// precondition, which the next attempt refuses.
pub(super) async fn retry_lost_races<T, F>(entities: &Entities, attempt: impl Fn() -> F) -> Result<T, EntityError>
where
    F: Future<Output = Result<T, EntityError>>,
{
    for _ in 0..ATTEMPTS {
        match attempt().await {
            Err(EntityError::Refused(_, text)) if text == messages::CONCURRENT_MODIFICATION => {}
            outcome => return outcome,
        }
        entities.up_to_date().await?;
    }
    Err(lost_race())
}

/// The condition that the entity `name` is still at `revision`, or still absent.
pub(super) fn unchanged(name: &FullyQualifiedName, revision: Option<Revision>) -> Condition {
    let key = MetaKey::Entity(name.clone());
    match revision {
        Some(revision) => Condition::At(key, revision),
        None => Condition::Absent(key),
    }
}
