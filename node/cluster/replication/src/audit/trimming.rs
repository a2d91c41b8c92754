//! Chooses the entries that a full trail gives up. They are those of the author with the most, so that nobody's requests
//! push out the record of somebody else's changes, and the node's log receives them first.

use std::{collections::BTreeMap, ops::ControlFlow};

use protocol::{
    Revision, codec,
    command::MetaOp,
    document::{Document, Table},
};
use raft_store::{MetaReader, StoreError};

use super::{Entry, KEPT, MAX_TRIMMED, TARGET};

struct Candidate {
    revision: Revision,
    key: String,
    /// `None` if it is unreadable.
    entry: Option<Entry>,
}

/// Logs the entries by which the trail exceeds [`KEPT`], and returns the ops that delete them. Blocking.
pub(super) fn trim(meta: &MetaReader, prefix: &str) -> Result<Vec<MetaOp>, StoreError> {
    let mut all = Vec::new();
    meta.visit_documents(Table::AUDIT, prefix, &mut |key, stored| {
        all.push(Candidate { revision: stored.revision, key, entry: codec::decode(&stored.value).ok() });
        ControlFlow::Continue(())
    })?;
    let count = all.len().saturating_sub(KEPT).min(MAX_TRIMMED);
    all.sort_unstable_by_key(|candidate| candidate.revision);
    let mut by_author: BTreeMap<_, Vec<&Candidate>> = BTreeMap::new();
    for candidate in all.iter().rev() {
        let author = candidate.entry.as_ref().map(|entry| (&entry.who, &entry.key));
        by_author.entry(author).or_default().push(candidate);
    }
    // Among equal shares, the oldest entry goes first.
    let excess = std::iter::from_fn(|| {
        let rank = |own: &&mut Vec<&Candidate>| (own.len(), own.last().map(|it| std::cmp::Reverse(it.revision)));
        by_author.values_mut().max_by_key(rank)?.pop()
    });
    Ok(excess.take(count).inspect(|candidate| candidate.log(prefix)).map(|it| Entry::delete(&it.key)).collect())
}

impl Candidate {
    fn log(&self, trail: &str) {
        let Some(Entry { time, who, key, from, request, changes }) = &self.entry else { return };
        tracing::info!(
            target: TARGET,
            namespace = trail.trim_end_matches('/'), id = self.revision.0, time, who, key, from, request, ?changes,
            "entry leaves the full audit trail"
        );
    }
}
