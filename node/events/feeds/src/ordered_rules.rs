//! Keeps a Kafka feed and a rule that orders by a pointer off the same trigger, whichever is created first. A Kafka fire
//! holds many messages, so no value in it is the key of them all.

use protocol::{
    FullyQualifiedName, codec,
    command::{MetaKey, MetaTxn},
    entity::{Entity, Rule},
    ordering::rule::RuleOrdering,
};
use raft_store::MetaReader;
use whisp_cluster::entities::EntityError;

use crate::{context::Unavailable, source::Source, sources::kafka::Kafka, subscription::Subscription};

/// Checks that the feed of its trigger allows `rule`, and makes `txn` fail if that feed changes. Blocking.
///
/// # Errors
/// 400 for a pointer and a Kafka feed.
pub fn check_rule_against_feed(meta: &MetaReader, rule: &Rule, txn: &mut MetaTxn) -> Result<(), EntityError> {
    if has_pointer(rule)
        && let Some(feed) = Subscription::read_in(meta, &rule.trigger, txn)?
        && feed.spec.source == Kafka.name()
    {
        return Err(EntityError::bad_request(conflict(rule)));
    }
    Ok(())
}

/// Why the rules of `trigger` do not allow a feed of `source`. Blocking. Every change of a rule rewrites its trigger, so
/// the answer holds while the trigger keeps its revision.
pub(crate) fn conflict_with_rules(
    meta: &MetaReader,
    trigger: &FullyQualifiedName,
    source: &str,
) -> Result<Option<String>, Unavailable> {
    if source != Kafka.name() {
        return Ok(None);
    }
    let Some(Entity::Trigger(trigger)) = entity(meta, trigger)? else { return Ok(None) };
    for link in trigger.links() {
        if let Some(Entity::Rule(rule)) = entity(meta, &link.rule)?
            && has_pointer(&rule)
        {
            return Ok(Some(conflict(&rule)));
        }
    }
    Ok(None)
}

fn entity(meta: &MetaReader, name: &FullyQualifiedName) -> Result<Option<Entity>, Unavailable> {
    let stored = meta.get(&MetaKey::Entity(name.clone()))?;
    stored.map(|stored| codec::decode(&stored.value).map_err(Unavailable::unreadable)).transpose()
}

fn has_pointer(rule: &Rule) -> bool {
    matches!(RuleOrdering::of(&rule.annotations), Some(RuleOrdering::Pointer(_)))
}

fn conflict(rule: &Rule) -> String {
    format!(
        "The rule '{}' cannot order a Kafka feed by a JSON pointer, because a fire holds many messages. Set its \
         annotation 'ordered' to true to order by partition.",
        rule.name
    )
}
