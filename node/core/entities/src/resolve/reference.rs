//! Keeps a stored name from leading to a later user of its namespace.
//!
//! A purge writes a marker, and revisions are log indexes. A binding, rule, sequence, conductor, route or queued call that
//! is older than the marker therefore means the earlier user, and must not give its data to the next one. A write would
//! make it newer, so a write that only keeps such a name is refused.

use protocol::{
    EntityName, ErrorCode, FullyQualifiedName, Revision,
    document::Document,
    entity::{Action, Entity, Exec, RuleLink},
    purge::PurgeMarker,
};

use crate::{CachedSource, Entities, EntityError, Source};

/// A name in something that is stored.
#[derive(Debug, Clone, Copy)]
pub struct Reference<'a> {
    pub name: &'a FullyQualifiedName,
    /// The namespace that follows the name.
    pub user: &'a EntityName,
    /// A revision at which the name meant what its author meant.
    pub written_at: Revision,
}

impl Reference<'_> {
    /// Reads this node's replica, and only for a name in another namespace.
    ///
    /// # Errors
    /// 403 if the name's namespace was purged since it was written.
    pub async fn check(self, entities: &Entities) -> Result<(), EntityError> {
        match self.check_in(&CachedSource(&entities.0.meta)) {
            decided @ (Ok(()) | Err(EntityError::Refused(..))) => decided,
            Err(_) => {
                let namespace = self.name.path.namespace.clone();
                self.check_against(entities.reading(move |entities| purged_at(&entities.0.meta, &namespace)).await?)
            }
        }
    }

    pub(crate) fn check_in(self, source: &impl Source) -> Result<(), EntityError> {
        if self.is_own() { Ok(()) } else { self.check_against(purged_at(source, &self.name.path.namespace)?) }
    }

    /// `purged_at` is that of the name's namespace.
    pub(crate) fn check_against(self, purged_at: Option<Revision>) -> Result<(), EntityError> {
        if self.is_own() || purged_at.is_none_or(|purged_at| purged_at < self.written_at) {
            return Ok(());
        }
        let text = format!(
            "The namespace of '/{}' was purged after this reference to it was made, and may belong to somebody else now. \
             To use it anyway, create or update the reference with that name again.",
            self.name
        );
        Err(EntityError::refused(ErrorCode::Forbidden, text))
    }

    fn is_own(self) -> bool {
        self.name.path.namespace == *self.user
    }
}

/// The revision of the last purge of `namespace`. Purges are known from feature level 7.
pub(crate) fn purged_at(source: &impl Source, namespace: &EntityName) -> Result<Option<Revision>, EntityError> {
    Ok(source.stored(&PurgeMarker::meta_key(namespace.as_str()))?.map(|marker| marker.revision))
}

/// Checks the components of `action`, which was stored at `written_at`, before they are stored again.
pub(crate) fn check_components(source: &impl Source, action: &Action, written_at: Revision) -> Result<(), EntityError> {
    let Exec::Sequence { components } = &action.exec else { return Ok(()) };
    let user = &action.path.namespace;
    components.iter().try_for_each(|name| Reference { name, user, written_at }.check_in(source))
}

/// Checks the action of a trigger's `link`, which does not say when its rule was written.
pub(crate) fn check_rule(source: &impl Source, link: &RuleLink) -> Result<(), EntityError> {
    match source.entity(&link.rule)? {
        Some((written_at, Entity::Rule(rule))) if rule.action == link.action => {
            Reference { name: &link.action, user: &rule.namespace, written_at }.check_in(source)
        }
        // The rule has changed since its trigger was read.
        _ => Err(EntityError::missing()),
    }
}
