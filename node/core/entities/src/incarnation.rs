//! Distinguishes an app from a deleted one of the same name.
//!
//! From feature level 5, the transaction that creates an app also writes an empty document, which `apply` deletes with
//! the app. Revisions are log indexes, so every version of an earlier app has a lower revision than that document.

use protocol::{
    FullyQualifiedName, Revision,
    call::Version,
    command::{MetaKey, MetaOp},
    document::{Document, Table},
    entity::Action,
};
use raft_store::mistakes::{self, Mistake};
use serde::{Deserialize, Serialize};

use crate::{Entities, EntityError, Source, rollouts::is_app};

/// The app that has a name now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Incarnation {
    Deleted,
    /// It was created below feature level 5.
    Unrecorded,
    CreatedAt(Revision),
}

#[derive(Serialize, Deserialize)]
struct Creation;

impl Document for Creation {
    const TABLE: Table = Table::APP_INCARNATIONS;
}

impl Incarnation {
    /// Reads this node's replica.
    pub async fn read(entities: &Entities, name: &FullyQualifiedName) -> Result<Self, EntityError> {
        let name = name.clone();
        entities.reading(move |entities| Self::read_from(&entities.0.meta, name)).await
    }

    fn read_from(source: &impl Source, name: FullyQualifiedName) -> Result<Self, EntityError> {
        let key = Creation::meta_key(&name.to_string());
        let read = || source.stored(&key).map(|stored| stored.map(|stored| Self::CreatedAt(stored.revision)));
        if let Some(created) = read()? {
            return Ok(created);
        }
        if source.stored(&MetaKey::Entity(name))?.is_none() {
            return Ok(Self::Deleted);
        }
        // The app may have been created between the two reads.
        Ok(read()?.unwrap_or(Self::Unrecorded))
    }

    /// Whether the version with `revision`, which had this app's name, was a version of this app.
    pub fn includes(self, revision: Revision) -> bool {
        match self {
            Self::Deleted => false,
            Self::Unrecorded => true,
            Self::CreatedAt(created) => created <= revision || mistakes::makes(Mistake::IgnoresIncarnations),
        }
    }

    /// Whether a call that was sent to `version` is one of this app.
    pub fn has(self, version: Version) -> bool {
        self.includes(version.revision().unwrap_or_default())
    }
}

/// The op that begins an incarnation, if storing `action` in place of `replaced` creates an app.
pub(crate) fn begin(action: &Action, replaced: Option<&Action>) -> Option<MetaOp> {
    let is_new = is_app(action) && !replaced.is_some_and(is_app);
    is_new.then(|| Creation.put(&action.fqn().to_string()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_stored_form_is_frozen() {
        whisp_testkit::frozen::assert_sample::<super::Creation>("app-creation");
    }
}
