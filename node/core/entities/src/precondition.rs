//! Lets a client write an entity only if nobody has changed it since the client read it.

use std::str::FromStr;

use protocol::entity::SemVer;

use crate::EntityError;

/// The `version` and `updated` that the client read. Neither is enough alone: clients can choose a version, and two
/// writes can have the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IfMatch(SemVer, u64);

impl IfMatch {
    pub const EXPECTED: &str = "the entity's `version` and `updated`, such as 0.0.3@1767225600000";
}

impl FromStr for IfMatch {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (version, updated) = text.split_once('@').ok_or(())?;
        Ok(Self(version.parse().map_err(drop)?, updated.parse().map_err(drop)?))
    }
}

/// `stored` must come from the revision on which the write is conditional.
pub(crate) fn check(expected: Option<IfMatch>, stored: Option<(SemVer, u64)>) -> Result<(), EntityError> {
    if expected.is_some_and(|IfMatch(version, updated_ms)| stored != Some((version, updated_ms))) {
        return Err(EntityError::conflict("It was changed or deleted in the meantime. Nothing was saved; try again."));
    }
    Ok(())
}
