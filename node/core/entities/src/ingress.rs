//! Stores the [`Ingress`] settings of apps. Requests get them with the resolved action, so that no version is ever
//! served without them.

use protocol::{
    ErrorCode, FullyQualifiedName, RawJson, Revision,
    app::ingress::{ACCESS_ANNOTATION, AppAccess, Ingress, IngressChange},
    codec,
    command::{MetaKey, MetaTxn},
    document::Document,
    entity::{Action, Entity},
};
use whisp_base::task::boxed;

use crate::{
    DiskUse, Entities, EntityError, Source,
    rollouts::{Delivery, RolloutLog, is_app},
    transactions::unchanged,
};

impl Entities {
    /// The settings of the app `name`, as applied on this node.
    ///
    /// # Errors
    /// 404 if there is no such app.
    #[boxed]
    pub async fn ingress(&self, name: FullyQualifiedName) -> Result<Ingress, EntityError> {
        self.reading(move |entities| {
            app_revision(&entities.0.meta, &name)?;
            of_existing(&entities.0.meta, &name)
        })
        .await
    }

    /// Changes the settings of the app `name`, and returns all of them.
    ///
    /// # Errors
    /// No such app (404).
    #[boxed]
    pub async fn set_ingress(&self, name: FullyQualifiedName, change: IngressChange) -> Result<Ingress, EntityError> {
        self.up_to_date().await?;
        // Closing an app must be possible on a full disk.
        self.transact(DiskUse::Shrinks, move |entities| {
            let app_revision = app_revision(&entities.0.meta, &name)?;
            let (revision, before) = read(&entities.0.meta, &name)?;
            let (key, ingress) = (name.to_string(), before.with(change));
            let conditions = vec![unchanged(&name, Some(app_revision)), Ingress::unchanged(&key, revision)];
            let ops = Vec::from_iter((ingress != before).then(|| ingress.put(&key)));
            let mut txn = MetaTxn { conditions, ops };
            if ingress.access < before.access {
                // Earlier versions were built for fewer callers.
                RolloutLog::read(&entities.0.meta, &name)?.withdraw_retired(&key, &mut txn);
            }
            Ok((ingress, txn))
        })
        .await
    }

    /// Adds the settings of a new app, and the `restriction` of its access, to the `txn` that stores `action`.
    /// A version never widens the access: if its rollout failed, that would expose the `replaced` one.
    pub(crate) fn plan_ingress(
        &self,
        action: &Action,
        replaced: Option<&Action>,
        restriction: AppAccess,
        txn: &mut MetaTxn,
    ) -> Result<(), EntityError> {
        let is_new = is_app(action) && !replaced.is_some_and(is_app);
        let is_affected = is_new || restriction != AppAccess::Public;
        if !is_affected {
            return Ok(());
        }
        let name = action.fqn();
        let (revision, before) = read(&self.0.meta, &name)?;
        let mut ingress = if is_new && revision.is_none() { Ingress::OF_NEW_APP } else { before };
        ingress.access = ingress.access.max(restriction);
        let key = name.to_string();
        txn.conditions.push(Ingress::unchanged(&key, revision));
        txn.ops.extend((ingress != before).then(|| ingress.put(&key)));
        Ok(())
    }
}

/// The widest access that `action` may have once it is stored. Removes the annotation with which a copy asks for it.
pub(crate) fn take_restriction(action: &mut Action, delivery: &Delivery) -> Result<AppAccess, EntityError> {
    if !is_app(action) {
        return Ok(AppAccess::Public);
    }
    let invalid =
        |_| EntityError::bad_request(format!("The annotation '{ACCESS_ANNOTATION}' must be {}.", AppAccess::EXPECTED));
    let annotation = action.annotations.get(ACCESS_ANNOTATION);
    let inherited: AppAccess = annotation.map_or(Ok(AppAccess::Public), RawJson::read).map_err(invalid)?;
    action.annotations.remove(ACCESS_ANNOTATION);
    Ok(match delivery {
        Delivery::Rollout(request) => inherited.max(request.restriction),
        Delivery::Direct | Delivery::Canary(_) => inherited,
    })
}

/// The access to the app `name`. An app that does not exist yet is public.
pub(crate) fn access(source: &impl Source, name: &FullyQualifiedName) -> Result<AppAccess, EntityError> {
    Ok(read(source, name)?.1.access)
}

/// The settings of an action that has just been read.
pub(crate) fn of_existing(source: &impl Source, name: &FullyQualifiedName) -> Result<Ingress, EntityError> {
    let (revision, ingress) = read(source, name)?;
    if revision.is_some() {
        return Ok(ingress);
    }
    // A deletion in the meantime has taken the document along, which must not make the app public.
    source.stored(&MetaKey::Entity(name.clone()))?.ok_or_else(EntityError::missing)?;
    Ok(ingress)
}

fn read(source: &impl Source, name: &FullyQualifiedName) -> Result<(Option<Revision>, Ingress), EntityError> {
    let Some(stored) = source.stored(&Ingress::meta_key(&name.to_string()))? else { return Ok(Default::default()) };
    Ok((Some(stored.revision), decode(name, &stored.value)))
}

fn decode(name: &FullyQualifiedName, bytes: &[u8]) -> Ingress {
    codec::decode(bytes).unwrap_or_else(|error| {
        tracing::error!(app = %name, %error, "failed to decode an app's access; it is private");
        Ingress { access: AppAccess::Private, https_redirect: true }
    })
}

fn app_revision(source: &impl Source, name: &FullyQualifiedName) -> Result<Revision, EntityError> {
    match source.entity(name)?.ok_or_else(EntityError::missing)? {
        (revision, Entity::Action(action)) if is_app(&action) => Ok(revision),
        _ => Err(EntityError::refused(ErrorCode::NotFound, format!("'{}' is not an app.", name.name))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_settings_close_the_app() {
        let name = FullyQualifiedName::parse("guest/shop").unwrap();
        assert_eq!(decode(&name, &codec::encode(&Ingress::default())).access, AppAccess::Public);
        for bytes in [&[][..], &[1, 3, 0, 0, 0, 0], &[1, 0]] {
            assert_eq!(decode(&name, bytes).access, AppAccess::Private, "{bytes:?}");
        }
    }
}
