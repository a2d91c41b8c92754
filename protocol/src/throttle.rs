//! Throttling: which rate limits are enforced, and the call by which nodes read each other's counters.

use serde::{Deserialize, Serialize};

use crate::{
    identity::NamespaceLimits,
    limits::EffectiveLimits,
    names::EntityName,
    peer::{Call, PeerCall},
};

/// The operator's switch, a `bool` setting of `meta`. While it is true, every rate limit is enforced. Absent means
/// false.
pub const SETTING: &str = "throttling";

/// The rate limits of a namespace that hold regardless of [`SETTING`]. The value of
/// [`MetaKey::EnforcedRates`](crate::command::MetaKey::EnforcedRates).
///
/// Feature level 1 stored rates without enforcing them, so a stored rate alone does not mean that it should hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EnforcedRates {
    pub invocations_per_minute: bool,
    pub fires_per_minute: bool,
    pub concurrent_invocations: bool,
}

impl EnforcedRates {
    pub const ALL: Self = Self { invocations_per_minute: true, fires_per_minute: true, concurrent_invocations: true };

    /// The rates that `limits` has a value for.
    pub fn set_in(limits: &NamespaceLimits) -> Self {
        Self {
            invocations_per_minute: limits.invocations_per_minute.is_some(),
            fires_per_minute: limits.fires_per_minute.is_some(),
            concurrent_invocations: limits.concurrent_invocations.is_some(),
        }
    }

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            invocations_per_minute: self.invocations_per_minute || other.invocations_per_minute,
            fires_per_minute: self.fires_per_minute || other.fires_per_minute,
            concurrent_invocations: self.concurrent_invocations || other.concurrent_invocations,
        }
    }

    /// The values in `limits` of the enforced rates.
    pub fn select(self, limits: &EffectiveLimits) -> Rates {
        Rates {
            invocations_per_minute: self.invocations_per_minute.then_some(limits.invocations_per_minute),
            fires_per_minute: self.fires_per_minute.then_some(limits.fires_per_minute),
            concurrent_invocations: self.concurrent_invocations.then_some(limits.concurrent_invocations),
        }
    }
}

/// The rate limits in force for a namespace. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rates {
    pub invocations_per_minute: Option<u32>,
    pub fires_per_minute: Option<u32>,
    pub concurrent_invocations: Option<u32>,
}

/// Names a count that every node keeps for the requests that it receives.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Counter {
    /// Invocation attempts in the current minute, by the uuid of the API key.
    Invocations(String),
    /// Fire attempts in the current minute, by the uuid of the API key.
    Fires(String),
    /// Invocations that are admitted, and neither answered nor accepted yet.
    InFlight(EntityName),
    /// The admitted invocations of all keys in the current minute.
    Calls(EntityName),
}

/// Reads counters of another node. The answer has one [`Usage`] per counter, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetUsage {
    /// The caller's wall clock, in minutes since the epoch. Attempts of any other minute count as 0.
    pub minute: u64,
    /// At most [`Self::MAX_COUNTERS`]; further ones are not answered.
    pub counters: Vec<Counter>,
}

impl GetUsage {
    /// Keeps a call below 300 KB with the longest namespace names.
    pub const MAX_COUNTERS: usize = 1024;
}

impl PeerCall for GetUsage {
    const CALL: Call = Call::GET_USAGE;
    type Answer = Vec<Usage>;
}

/// One node's part of a counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub count: u32,
    /// For [`Counter::InFlight`], the namespace's unfinished accepted activations, and for its calls, the items that its
    /// maps start per minute. 0 for other counters, and unless the node leads the namespace's shard.
    pub backlog: u32,
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;

    use super::*;
    use crate::{codec, names::MAX_NAME};

    #[track_caller]
    fn frozen<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, bytes: &str) {
        let bytes = bytes.replace(' ', "");
        assert_eq!(hex::encode(codec::encode(value)), bytes);
        assert_eq!(&codec::decode::<T>(&hex::decode(bytes).unwrap()).unwrap(), value);
    }

    #[test]
    fn stored_bytes_are_frozen() {
        assert_eq!(SETTING, "throttling");
        frozen(&true, "01 01");
        frozen(&EnforcedRates { invocations_per_minute: true, ..EnforcedRates::default() }, "01 01 00 00");
        frozen(&EnforcedRates { fires_per_minute: true, ..EnforcedRates::default() }, "01 00 01 00");
    }

    #[test]
    fn wire_bytes_are_frozen() {
        let counters = vec![
            Counter::Invocations("a".into()),
            Counter::Fires("b".into()),
            Counter::InFlight(EntityName::new("c").unwrap()),
        ];
        assert_eq!(GetUsage::ID, 100);
        frozen(
            &GetUsage { minute: 7, counters },
            "01 0700000000000000 0300000000000000 \
             00000000 0100000000000000 61 01000000 0100000000000000 62 02000000 0100000000000000 63",
        );
        frozen(&vec![Usage { count: 1, backlog: 2 }], "01 0100000000000000 01000000 02000000");
    }

    #[test]
    fn the_largest_call_is_below_its_stated_size() {
        let longest = Counter::InFlight(EntityName::new(&"n".repeat(MAX_NAME)).unwrap());
        let call = GetUsage { minute: 0, counters: vec![longest; GetUsage::MAX_COUNTERS] };
        assert!(codec::encoded_len(&call) < 300_000);
    }
}
