//! The stored form of [`UnfinishedValue`], which has no field for `is_blocked`.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::key_spaces::UnfinishedValue;

/// Takes the place of the attempt while the work is blocked.
const BLOCKED: u32 = u32::MAX;

impl Serialize for UnfinishedValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { namespace, owner, attempt, started, is_blocked } = self;
        let attempt = if *is_blocked { BLOCKED } else { *attempt };
        (namespace, owner, attempt, started).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for UnfinishedValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (namespace, owner, attempt, started) = <(_, _, u32, _)>::deserialize(deserializer)?;
        let is_blocked = attempt == BLOCKED;
        Ok(Self { namespace, owner, attempt: if is_blocked { 0 } else { attempt }, started, is_blocked })
    }
}
