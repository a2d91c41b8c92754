//! The audit trail: who changed what, when and from where.
//!
//! A request runs in [`acting`]. Each write to `meta` that its task proposes then carries an [`Entry`], so that both
//! commit or neither does. Every namespace has a trail of its own, and so do the operators. A key is `{namespace}/` or,
//! for the operators, `/`, and a random number. The revision orders the entries, whatever the nodes' clocks say.

mod changes;
#[cfg(test)]
mod tests;
mod trimming;

use std::{collections::HashMap, sync::Arc};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::{
    EntityName, Revision, codec,
    command::{MetaCommand, MetaOp, MetaTxn},
    document::{Document, Table},
    incident::shorten,
};
use raft_store::{MetaReader, StoreError, Stored};
use serde::{Deserialize, Serialize};
use tokio::task::futures::TaskLocalFuture;
use whisp_admin_api::{AuditEntry, MAX_AUDIT_PAGE};
use whisp_base::{clock, task};

use crate::raft::{Groups, PROPOSE_TIMEOUT, ProposeError, auditor::Auditor};

/// The log target of the lines that an operator keeps as an audit log.
pub const TARGET: &str = "node::audit";

/// Entries kept in each trail.
const KEPT: usize = 10_000;
/// A node trims a trail before its first write to it, and again after this many.
const TRIM_INTERVAL: u32 = 250;
/// Above [`TRIM_INTERVAL`], so that trimming catches up, and few enough to be written to a full disk.
const MAX_TRIMMED: usize = 400;
/// Maximum bytes of a text in an entry, and of its request.
const MAX_TEXT: usize = 300;
const MAX_REQUEST: usize = 1024;

tokio::task_local! {
    static ACTOR: Option<Arc<Actor>>;
}

/// Who makes a request. It must hold no secret.
#[derive(Debug)]
pub struct Actor {
    /// `None` for an operator.
    pub namespace: Option<EntityName>,
    /// Such as `user:NAME`, `token:NAME` or `uid:NUMBER`.
    pub who: String,
    /// The name of a named key.
    pub key: Option<String>,
    pub from: String,
    pub request: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Milliseconds since the epoch.
    pub time: u64,
    pub who: String,
    pub key: Option<String>,
    pub from: String,
    pub request: String,
    pub changes: Vec<String>,
}

impl Document for Entry {
    const TABLE: Table = Table::AUDIT;
}

#[derive(Debug, Clone)]
pub enum Trails {
    All,
    Operators,
    Of(EntityName),
}

#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    #[error("The limit must be 1 to {MAX_AUDIT_PAGE}.")]
    Limit,
    #[error(transparent)]
    Failed(#[from] ProposeError),
}

/// Attributes the writes of `future` to `actor`. Tasks that it spawns are not covered.
pub fn acting<F: Future>(actor: Option<Actor>, future: F) -> TaskLocalFuture<Option<Arc<Actor>>, F> {
    ACTOR.scope(actor.map(Arc::new), future)
}

/// The actor of this task, if it runs in [`acting`].
pub fn current_actor() -> Option<Arc<Actor>> {
    ACTOR.try_with(Clone::clone).ok().flatten()
}

/// Writes the entries of the current task's actor, if it has one, and trims the trails.
#[derive(Default)]
pub(crate) struct TrailWriter {
    /// How many entries this node has proposed for each trail since it last trimmed it.
    untrimmed: Mutex<HashMap<String, u32>>,
}

impl Auditor for TrailWriter {
    fn add_entry<'a>(&'a self, groups: &'a Groups, txn: &'a mut MetaTxn) -> BoxFuture<'a, Result<(), ProposeError>> {
        Box::pin(async move {
            let Some(actor) = current_actor() else { return Ok(()) };
            // Trimming and purging a trail add nothing to it.
            if txn.ops.iter().all(changes::is_of_trail) {
                return Ok(());
            }
            let entry = self.entry(groups, &actor, changes::describe(&txn.ops)).await?;
            txn.ops.push(entry);
            Ok(())
        })
    }

    fn commit_entry<'a>(&'a self, groups: &'a Groups, change: String) -> BoxFuture<'a, Result<(), ProposeError>> {
        Box::pin(async move {
            let Some(actor) = current_actor() else { return Ok(()) };
            let entry = self.entry(groups, &actor, vec![shorten(&change, MAX_TEXT)]).await?;
            let written = acting(None, groups.write_if(Vec::new(), vec![entry])).await?;
            written.map(drop).ok_or(ProposeError::Timeout)
        })
    }
}

impl TrailWriter {
    /// The op that stores an entry. Trims the trail first, if that is due.
    async fn entry(&self, groups: &Groups, actor: &Actor, changes: Vec<String>) -> Result<MetaOp, ProposeError> {
        let prefix = prefix(actor.namespace.as_ref());
        if self.count(&prefix) {
            let trail = prefix.clone();
            let ops = groups.read_trails(move |meta| trimming::trim(meta, &trail)).await?;
            if !ops.is_empty() {
                groups.propose_meta(MetaCommand::Write(MetaTxn { conditions: Vec::new(), ops })).await?;
            }
        }
        let entry = Entry {
            time: clock::unix_ms(),
            who: shorten(&actor.who, MAX_TEXT),
            key: actor.key.as_deref().map(|name| shorten(name, MAX_TEXT)),
            from: shorten(&actor.from, MAX_TEXT),
            request: shorten(&actor.request, MAX_REQUEST),
            changes,
        };
        Ok(entry.put(&format!("{prefix}{:016x}", rand::random::<u64>())))
    }

    /// Counts an entry, and says whether to trim first.
    fn count(&self, prefix: &str) -> bool {
        let mut counts = self.untrimmed.lock();
        let count = counts.entry(prefix.to_owned()).or_default();
        let is_due = *count == 0;
        *count = (*count + 1) % TRIM_INTERVAL;
        is_due
    }
}

impl Groups {
    /// Commits an entry for a `change` that is no write to `meta`. Call it first, so that no change lacks its entry.
    #[task::boxed]
    pub async fn audit(&self, change: String) -> Result<(), ProposeError> {
        self.auditor().commit_entry(self, change).await
    }

    /// The newest `limit` entries with an id below `before`, newest first.
    #[task::boxed]
    pub async fn audit_trail(
        &self,
        trails: Trails,
        before: Option<u64>,
        limit: usize,
    ) -> Result<Vec<AuditEntry>, AuditError> {
        if !(1..=MAX_AUDIT_PAGE).contains(&limit) {
            return Err(AuditError::Limit);
        }
        self.up_to_date(PROPOSE_TIMEOUT).await?;
        let prefix = match trails {
            Trails::All => String::new(),
            Trails::Operators => prefix(None),
            Trails::Of(namespace) => prefix(Some(&namespace)),
        };
        Ok(self.read_trails(move |meta| page(meta, &prefix, before, limit)).await?)
    }

    async fn read_trails<T: Send + 'static>(
        &self,
        read: impl FnOnce(&MetaReader) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, ProposeError> {
        let meta = self.store().meta();
        let outcome = task::blocking(move || read(&meta)).await.map_err(|_| ProposeError::Stopped)?;
        outcome.map_err(|error| ProposeError::Fatal(format!("failed to read the audit trail: {error}")))
    }
}

fn prefix(namespace: Option<&EntityName>) -> String {
    format!("{}/", namespace.map_or("", EntityName::as_str))
}

fn page(meta: &MetaReader, prefix: &str, before: Option<u64>, limit: usize) -> Result<Vec<AuditEntry>, StoreError> {
    let listed = |(key, Stored { revision: Revision(id), value }): (String, Stored)| {
        let entry = codec::decode(&value).map_err(|error| StoreError::Failed(format!("entry {id}: {error}")))?;
        let namespace = key.split('/').next().filter(|name| !name.is_empty()).map(str::to_owned);
        let Entry { time, who, key, from, request, changes } = entry;
        Ok(AuditEntry { id, namespace, time, who, key, from, request, changes })
    };
    meta.audit_entries(prefix, before.map(Revision), limit)?.into_iter().map(listed).collect()
}
