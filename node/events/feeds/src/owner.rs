//! The user that a feed fires as, and what becomes of the feed when users are blocked or deleted.
//!
//! A feed belongs to its namespace. It fires as its creator while that user may, and otherwise as
//! the first unblocked user by name. Nothing is rewritten, so this also covers the feeds of earlier releases.

use std::{ops::ControlFlow, sync::Arc};

use protocol::{
    EntityName, Revision, codec,
    document::Document,
    identity::{Identity, Subject, UserDeletion},
};
use raft_store::StoreError;
use whisp_cluster::{
    audit::{Actor, acting},
    raft::Groups,
};

use crate::{
    app_schedules::app_of,
    context::{Context, Unavailable},
    subscription::{Loaded, Subscription},
};

/// The user that a feed fires as.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Owner {
    /// With the subject's current key, so replacing a key does not stop its feeds.
    Allowed(Identity),
    /// The feed is suspended.
    Blocked,
    /// The feed is about to be deleted.
    Deleted,
}

impl Owner {
    fn of(user: Subject, namespace: &EntityName) -> Self {
        let Subject { subject, blocked, namespaces } = user;
        match namespaces.into_iter().find(|key| key.namespace == *namespace) {
            None => Self::Deleted,
            Some(_) if blocked => Self::Blocked,
            Some(key) => Self::Allowed(Identity { subject, namespace: key.namespace, uuid: key.uuid }),
        }
    }

    /// The owner of a feed that either of two users can own.
    fn or(self, other: Self) -> Self {
        match (self, other) {
            (first @ Self::Allowed(_), _) | (first, Self::Deleted) => first,
            (_, second) => second,
        }
    }
}

impl Context {
    /// The owner of the feed that `creator` made in `namespace`, and that is stored at `revision`. Blocking.
    pub fn owner(&self, creator: &str, namespace: &EntityName, revision: Revision) -> Result<Owner, Unavailable> {
        let owner = self.or_colleague(self.user(creator, namespace)?, namespace)?;
        // Feeds are deleted in the background, and a new user may get the name before that.
        let deleted_at = self.revision(&UserDeletion::meta_key(&UserDeletion::last_user_key(namespace)))?;
        Ok(if deleted_at.is_some_and(|deleted_at| deleted_at.0 > revision.0) { Owner::Deleted } else { owner })
    }

    /// Blocking.
    pub fn owner_of(&self, loaded: &Loaded) -> Result<Owner, Unavailable> {
        if self.has_lost_app(loaded.spec())? {
            return Ok(Owner::Deleted);
        }
        self.owner(&loaded.subscription.subject, loaded.spec().namespace(), loaded.revision)
    }

    /// Deletes a feed whose owner is [`Owner::Deleted`]. If a user's deletion is the cause, the log and the
    /// namespace's audit trail say so.
    pub async fn delete_orphan(self: &Arc<Self>, loaded: &Loaded) -> Result<(), Unavailable> {
        let spec = loaded.spec().clone();
        if self.read(move |context| context.has_lost_app(&spec)).await? {
            return self.delete(loaded.revision, loaded.spec()).await.map(drop);
        }
        let cause = "the namespace's last user was deleted";
        let actor = Actor {
            namespace: Some(loaded.spec().namespace().clone()),
            who: "system".to_owned(),
            key: None,
            from: "cluster".to_owned(),
            request: cause.to_owned(),
        };
        // Log first: the supervisor aborts this task as soon as the deletion is applied.
        tracing::warn!(trigger = %loaded.feed.trigger, cause, "deleting feed");
        acting(Some(actor), self.delete(loaded.revision, loaded.spec())).await.map(drop)
    }

    fn or_colleague(&self, creator: Owner, namespace: &EntityName) -> Result<Owner, Unavailable> {
        if matches!(creator, Owner::Allowed(_)) {
            return Ok(creator);
        }
        // The host's index usually saves the scan, but it omits blocked users and may be a moment behind the store.
        let indexed = self.host.default_subject(namespace).map(|name| self.user(&name, namespace)).transpose()?;
        match (indexed, creator) {
            (Some(colleague @ Owner::Allowed(_)), _) => Ok(colleague),
            (None, Owner::Blocked) => Ok(Owner::Blocked),
            _ => Ok(scan_users(&self.groups, namespace, None)?),
        }
    }

    fn user(&self, name: &str, namespace: &EntityName) -> Result<Owner, Unavailable> {
        Ok(self.subject(name)?.map_or(Owner::Deleted, |user| Owner::of(user, namespace)))
    }
}

/// The owner among all users of `namespace` but `except`. Blocking.
fn scan_users(groups: &Groups, namespace: &EntityName, except: Option<&str>) -> Result<Owner, StoreError> {
    let mut owner = Owner::Deleted;
    groups.store().meta().visit_subjects(&mut |name, stored| {
        if Some(name.as_str()) != except {
            // An unreadable subject may have the namespace, so it must not cause a deletion.
            let user = codec::decode(&stored.value).map_or(Owner::Blocked, |user| Owner::of(user, namespace));
            owner = owner.clone().or(user);
        }
        if matches!(owner, Owner::Allowed(_)) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(owner)
}

/// How a user loses access to a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    Block,
    Delete,
}

/// The triggers whose feeds do not continue after a [`Departure`].
#[derive(Debug, Default)]
pub struct StoppedFeeds {
    pub deleted: Vec<String>,
    pub suspended: Vec<String>,
}

impl StoppedFeeds {
    /// Predicts the effect of the `departure` of `subject` from `namespace`. Blocking.
    ///
    /// # Errors
    /// If the feeds or users cannot be read.
    pub fn by(
        departure: Departure,
        subject: &str,
        namespace: &EntityName,
        groups: &Groups,
    ) -> Result<Self, StoreError> {
        let leaver = match departure {
            Departure::Block => Owner::Blocked,
            Departure::Delete => Owner::Deleted,
        };
        let owner = leaver.or(scan_users(groups, namespace, Some(subject))?);
        let mut stopped = Self::default();
        let triggers = match owner {
            Owner::Allowed(_) => return Ok(stopped),
            Owner::Blocked => &mut stopped.suspended,
            Owner::Deleted => &mut stopped.deleted,
        };
        let visited = groups.visit_documents::<Subscription>(&format!("{namespace}/"), |key, _| {
            triggers.push(app_of(&key).map(|app| format!("the schedules of {app}")).unwrap_or(key));
            ControlFlow::Continue(())
        });
        visited.map_err(|error| StoreError::Unreadable { what: "a feed".to_owned(), cause: error.to_string() })?;
        triggers.dedup();
        Ok(stopped)
    }
}
