//! Trigger operations: create, update, get, delete. Firing is in `invoke`.

use protocol::{
    FullyQualifiedName, Revision,
    annotations::FEED,
    command::{MetaKey, MetaOp, MetaTxn},
    entity::{Entity, Parameters, SemVer, Trigger, trigger::TriggerBody},
    messages,
    names::EntityName,
};
use whisp_base::clock;

use super::{
    CachedSource, DiskUse, Entities, EntityError, Source,
    precondition::{self, IfMatch},
    transactions::unchanged,
};

impl Entities {
    /// The trigger `name`.
    ///
    /// # Errors
    /// Missing (404), or another kind of entity (409).
    #[doc(hidden)]
    pub async fn trigger(&self, name: &FullyQualifiedName) -> Result<Trigger, EntityError> {
        // Every fire reads its trigger, so avoid the blocking pool where possible.
        let found = match read(&CachedSource(&self.0.meta), name) {
            Ok(found) => found,
            Err(_) => {
                let name = name.clone();
                self.reading(move |entities| read(&entities.0.meta, &name)).await?
            }
        };
        found.map(|(_, trigger)| trigger).ok_or_else(EntityError::missing)
    }

    /// Creates or updates the trigger `name`. Its rules stay attached.
    ///
    /// # Errors
    /// Invalid feed name (400); already exists or is another kind of entity (409).
    #[doc(hidden)]
    pub async fn put_trigger(
        &self,
        name: FullyQualifiedName,
        body: TriggerBody,
        overwrite: bool,
        if_match: Option<IfMatch>,
    ) -> Result<Trigger, EntityError> {
        self.transact(DiskUse::Grows, move |entities| {
            let body = body.clone();
            let known = read(&entities.0.meta, &name)?;
            precondition::check(if_match, known.as_ref().map(|(_, it)| (it.version, it.updated_ms)))?;
            let (revision, trigger) = match known {
                None => (None, created(&name, body)?),
                Some((revision, stored)) if overwrite => (Some(revision), updated(stored, body)),
                Some(_) => return Err(EntityError::conflict(messages::ALREADY_EXISTS)),
            };
            let ops = vec![entities.put_op(&Entity::Trigger(trigger.clone()))?];
            Ok((trigger, MetaTxn { conditions: vec![unchanged(&name, revision)], ops }))
        })
        .await
    }

    /// Deletes the trigger `name` with its built-in feed, and returns it. Its rules remain, inactive.
    ///
    /// # Errors
    /// As [`Self::trigger`].
    #[doc(hidden)]
    pub async fn delete_trigger(&self, name: FullyQualifiedName) -> Result<Trigger, EntityError> {
        self.transact(DiskUse::Shrinks, move |entities| {
            let (revision, trigger) = read(&entities.0.meta, &name)?.ok_or_else(EntityError::missing)?;
            let ops = vec![MetaOp::Delete(MetaKey::Entity(name.clone()))];
            let mut txn = MetaTxn { conditions: vec![unchanged(&name, Some(revision))], ops };
            whisp_feeds::delete_with_trigger(&entities.0.meta, &name, &mut txn)?;
            Ok((trigger, txn))
        })
        .await
    }
}

fn read(source: &impl Source, name: &FullyQualifiedName) -> Result<Option<(Revision, Trigger)>, EntityError> {
    match source.entity(name)? {
        None => Ok(None),
        Some((revision, Entity::Trigger(trigger))) => Ok(Some((revision, trigger))),
        Some(_) => Err(EntityError::conflict(messages::WRONG_COLLECTION)),
    }
}

fn created(name: &FullyQualifiedName, body: TriggerBody) -> Result<Trigger, EntityError> {
    let annotations = body.annotations.unwrap_or_default();
    if !has_valid_feed(&annotations) {
        return Err(EntityError::bad_request(messages::FEED_NAME_INVALID));
    }
    Ok(Trigger {
        namespace: name.path.namespace.clone(),
        name: name.name.clone(),
        version: body.version.unwrap_or(SemVer::FIRST),
        publish: body.publish.unwrap_or(false),
        parameters: body.parameters.unwrap_or_default(),
        annotations,
        rules: None,
        updated_ms: clock::unix_ms(),
    })
}

fn updated(stored: Trigger, body: TriggerBody) -> Trigger {
    Trigger {
        version: body.version.unwrap_or(stored.version.next_patch()),
        publish: body.publish.unwrap_or(stored.publish),
        parameters: body.parameters.unwrap_or(stored.parameters),
        annotations: body.annotations.unwrap_or(stored.annotations),
        updated_ms: clock::unix_ms(),
        ..stored
    }
}

/// Whether the `feed` annotation, if any, is a path of entity names. The feed need not exist.
fn has_valid_feed(annotations: &Parameters) -> bool {
    let Some(feed) = annotations.get(FEED) else { return true };
    let Ok(path) = feed.read::<String>() else { return false };
    let mut segments = path.split('/').filter(|segment| !segment.is_empty()).peekable();
    segments.peek().is_some() && segments.all(|segment| EntityName::new(segment).is_ok())
}
