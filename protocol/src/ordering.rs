//! Ordering keys. Accepted work of one action with the same key starts in the order of its acceptance, each after the
//! previous one has ended. From feature level 4.

pub mod rule;
pub mod status;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{FullyQualifiedName, messages::phrases::ORDERING_KEY};

/// The request header with the key of a direct call.
pub const HEADER: &str = "x-whisp-ordering-key";

/// The longest stored key. [`OrderingKeys`] shortens a longer one with a hash.
pub const MAX_KEY_BYTES: usize = 256;
/// The longest name of a group. It is short enough to survive the shortening of its members' keys.
const MAX_GROUP_BYTES: usize = 192;
/// One key may use this fraction of its namespace's limits: a tenth.
const LIMIT_DIVISOR: u32 = 10;
/// Under a low concurrency limit, one key may use half of it, up to this many.
const USEFUL_QUEUE: u32 = 50;

/// The terms on which a shard orders one activation. They carry the limit, because `apply` reads no configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderingTerms {
    /// The action or flow that was invoked, under the name by which it is stored.
    pub action: FullyQualifiedName,
    pub keys: OrderingKeys,
    /// The work is refused if one of its keys has this many unfinished activations.
    pub limit: u32,
}

/// The keys that one activation holds. It starts when it is the oldest unfinished work of each.
///
/// Keys may form a *group*, as the rows of a table do. Work on a whole group and work on its members exclude each
/// other: the shard refuses either kind while the other is unfinished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderingKeys {
    /// At least one, without duplicates.
    keys: Vec<String>,
    group: Option<String>,
}

/// The keys that must be idle for work to be accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExcludedKeys<'a> {
    Key(&'a str),
    WithPrefix(String),
}

impl OrderingKeys {
    pub fn single(key: &str) -> Self {
        Self { keys: vec![shortened(key, MAX_KEY_BYTES)], group: None }
    }

    /// The keys `group/member`, or without `members` the key of the whole group.
    pub fn in_group(group: &str, members: &[&str]) -> Self {
        let group = shortened(group, MAX_GROUP_BYTES);
        let prefix = member_prefix(&group);
        let mut keys: Vec<String> =
            members.iter().map(|member| shortened(&format!("{prefix}{member}"), MAX_KEY_BYTES)).collect();
        keys.sort_unstable();
        keys.dedup();
        if keys.is_empty() {
            keys.push(group.clone());
        }
        Self { keys, group: Some(group) }
    }

    pub fn as_slice(&self) -> &[String] {
        &self.keys
    }

    pub fn excluded(&self) -> Option<ExcludedKeys<'_>> {
        let group = self.group.as_ref()?;
        let is_whole_group = self.keys.contains(group);
        Some(if is_whole_group { ExcludedKeys::WithPrefix(member_prefix(group)) } else { ExcludedKeys::Key(group) })
    }
}

/// Why a shard refused an op with ordered work. The op had no effect, and can succeed later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{ORDERING_KEY}{key:?} of the action '{action}' {reason}.")]
pub struct OrderingRefusal {
    pub action: FullyQualifiedName,
    /// The key whose work must end first.
    pub key: String,
    pub reason: OrderingRefusalReason,
    /// For a feed's commit, how many of its first fires the shard would have accepted.
    pub acceptable_fires: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OrderingRefusalReason {
    #[error("has too many unfinished activations (count: {count}, allowed: {allowed})")]
    KeyFull { count: u32, allowed: u32 },
    /// See [`OrderingKeys::excluded`].
    #[error("has unfinished activations, and an event for a whole table cannot overlap with those for its rows")]
    GroupBusy,
}

/// How many unfinished activations one key may have in a namespace with these limits.
pub fn key_limit(backlog_limit: u32, concurrent_invocations: Option<u32>) -> u32 {
    let concurrent = concurrent_invocations.unwrap_or(u32::MAX);
    let of_concurrency = (concurrent / LIMIT_DIVISOR).max((concurrent / 2).min(USEFUL_QUEUE));
    (backlog_limit / LIMIT_DIVISOR).min(of_concurrency).max(1)
}

fn member_prefix(group: &str) -> String {
    format!("{group}/")
}

/// `text` if it has at most `max_bytes`, or else its beginning and its hash.
pub fn shortened(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let hash: String = Sha256::digest(text)[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    let kept = text.floor_char_boundary(max_bytes - hash.len() - 1);
    format!("{}#{hash}", &text[..kept])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_keys_are_shortened_and_stay_distinct() {
        let [a, b] = ["a", "b"].map(|end| OrderingKeys::single(&("é".repeat(500) + end)));
        assert_ne!(a, b);
        assert!(a.as_slice()[0].len() <= MAX_KEY_BYTES);
        let longest = "k".repeat(MAX_KEY_BYTES);
        assert_eq!(OrderingKeys::single(&longest).as_slice(), [longest]);
    }

    #[test]
    fn a_group_and_its_members_exclude_each_other_at_any_length() {
        for name in ["t".to_owned(), "t".repeat(1000)] {
            let (table, row) = (OrderingKeys::in_group(&name, &[]), OrderingKeys::in_group(&name, &[&name, &name]));
            assert_eq!(row.as_slice().len(), 1);
            assert_eq!(row.excluded(), Some(ExcludedKeys::Key(&table.as_slice()[0])));
            let Some(ExcludedKeys::WithPrefix(prefix)) = table.excluded() else { panic!("{table:?}") };
            assert!(row.as_slice()[0].starts_with(&prefix));
        }
    }

    #[test]
    fn a_key_gets_a_tenth_of_the_limits_or_half_of_a_low_concurrency() {
        let limits =
            [(10_000, None), (10_000, Some(1000)), (10_000, Some(200)), (10_000, Some(30)), (50, Some(100)), (3, None)];
        assert_eq!(limits.map(|(backlog, concurrent)| key_limit(backlog, concurrent)), [1000, 100, 50, 15, 5, 1]);
    }
}
