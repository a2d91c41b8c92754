//! The shares into which a namespace's dead letters are divided, so that the failures of one function stop no other.
//! Letters from before feature level 8 belong to no share, and count only towards their namespace's total.

use serde::{Deserialize, Serialize};

use crate::{level::FeatureLevel, retry::DeadLetterSize};

pub const LEVEL: FeatureLevel = FeatureLevel::V8;
/// A namespace's letters of one kind may be as large as this many shares. Replicas must agree on it.
pub const SHARES_PER_NAMESPACE: u64 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LetterKind {
    /// The work had a retry policy. Its letter stays, and a full share refuses new work.
    Retried,
    /// The letter expires with the records, and a full share drops it.
    Unretried,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// What the caller invoked, which for a step is its outermost flow. It has the name that its incident has.
    pub function: String,
    pub kind: LetterKind,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareUse {
    pub size: DeadLetterSize,
    /// The letters that found the share full since it was last empty.
    pub dropped: u64,
}

/// The sizes of a namespace's letters of each kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindTotals {
    pub retried: DeadLetterSize,
    pub unretried: DeadLetterSize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareUsage {
    /// Those that have a letter.
    pub shares: Vec<(Share, ShareUse)>,
    pub totals: KindTotals,
}

/// The limit of a namespace's letters of one kind, if each share has `limit`.
pub const fn namespace_limit(limit: DeadLetterSize) -> DeadLetterSize {
    DeadLetterSize {
        count: limit.count.saturating_mul(SHARES_PER_NAMESPACE),
        bytes: limit.bytes.saturating_mul(SHARES_PER_NAMESPACE),
    }
}

impl KindTotals {
    /// The size that leaves no room in a share of `kind` with the size `own`, if there is none. A function without
    /// letters always has room.
    pub fn exceeded(&self, kind: LetterKind, own: DeadLetterSize, limit: DeadLetterSize) -> Option<DeadLetterSize> {
        let total = match kind {
            LetterKind::Retried => self.retried,
            LetterKind::Unretried => self.unretried,
        };
        let is_namespace_full = own.count > 0 && total.reaches(&namespace_limit(limit));
        own.reaches(&limit).then_some(own).or(is_namespace_full.then_some(total))
    }
}

impl ShareUsage {
    pub fn is_full(&self, (share, used): &(Share, ShareUse), limit: DeadLetterSize) -> bool {
        self.totals.exceeded(share.kind, used.size, limit).is_some()
    }

    /// Whether the new work of some function is refused.
    pub fn refuses_work(&self, limit: DeadLetterSize) -> bool {
        self.shares.iter().any(|entry| entry.0.kind == LetterKind::Retried && self.is_full(entry, limit))
    }
}
