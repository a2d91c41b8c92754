//! Trigger operations: create, update, get, delete. Firing is in `invoke`.

use protocol::{
    FullyQualifiedName, Revision,
    command::{MetaKey, MetaOp, MetaTxn},
    entity::{Entity, SemVer, Trigger, trigger::TriggerBody},
    messages,
};
use whisp_base::clock;
use whisp_public_api::settings::{self, Annotated, Subject};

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
            if let Some(annotations) = body.annotations.as_ref().filter(|_| known.is_none() || overwrite) {
                let subject = Subject { is_complete: known.is_none(), ..Subject::new(Annotated::Trigger, annotations) };
                settings::check(&subject).map_err(EntityError::bad_request)?;
            }
            let (revision, trigger) = match known {
                None => (None, created(&name, body)),
                Some((revision, stored)) if overwrite => (Some(revision), updated(stored, body)),
                Some(_) => return Err(EntityError::conflict(messages::ALREADY_EXISTS)),
            };
            let ops = vec![entities.put_op(&Entity::Trigger(trigger.clone()))];
            Ok((trigger, MetaTxn { conditions: vec![unchanged(&name, revision)], ops }))
        })
        .await
    }

    /// Deletes the trigger `name` with its built-in feed, and returns it. Its rules remain, inactive.
    ///
    /// # Errors
    /// As [`Self::trigger`].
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

fn created(name: &FullyQualifiedName, body: TriggerBody) -> Trigger {
    Trigger {
        namespace: name.path.namespace.clone(),
        name: name.name.clone(),
        version: body.version.unwrap_or(SemVer::FIRST),
        publish: body.publish.unwrap_or(false),
        parameters: body.parameters.unwrap_or_default(),
        annotations: body.annotations.unwrap_or_default(),
        rules: None,
        updated_ms: clock::unix_ms(),
    }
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
