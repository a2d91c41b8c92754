//! Reads, writes and observes [documents](protocol::document). Reads are local and may block on the disk.

use std::ops::ControlFlow;

use protocol::{
    FullyQualifiedName, Revision,
    codec::{self, DecodeError},
    command::{Condition, MetaCommand, MetaKey, MetaOp, MetaReply, MetaTxn},
    document::Document,
};
use raft_store::{MetaChange, StoreError};
use whisp_base::background::WorkQueue;

use crate::raft::{Groups, ProposeError};

/// A document with the index of the log entry that wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned<D> {
    pub revision: Revision,
    pub value: D,
}

/// Why a document cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("document `{key}` of table {table} is corrupt: {source}")]
    Corrupt { table: u8, key: String, source: DecodeError },
}

impl Groups {
    /// The document `key` as applied on this node.
    ///
    /// # Errors
    /// [`DocumentError`].
    pub fn document<D: Document>(&self, key: &str) -> Result<Option<Versioned<D>>, DocumentError> {
        let stored = self.store().meta().get(&D::meta_key(key))?;
        stored.map(|stored| decode(key, stored.revision, &stored.value)).transpose()
    }

    /// Visits the documents whose keys begin with `prefix`, in key order, from one snapshot.
    ///
    /// # Errors
    /// [`DocumentError`], at the first document that cannot be read.
    pub fn visit_documents<D: Document>(
        &self,
        prefix: &str,
        mut visit: impl FnMut(String, Versioned<D>) -> ControlFlow<()>,
    ) -> Result<(), DocumentError> {
        let mut outcome = Ok(());
        self.store().meta().visit_documents(D::TABLE, prefix, &mut |key, stored| match decode(
            &key,
            stored.revision,
            &stored.value,
        ) {
            Ok(document) => visit(key, document),
            Err(error) => {
                outcome = Err(error);
                ControlFlow::Break(())
            }
        })?;
        outcome
    }

    /// Collects what [`Self::visit_documents`] visits.
    ///
    /// # Errors
    /// [`DocumentError`].
    pub fn documents<D: Document>(&self, prefix: &str) -> Result<Vec<(String, Versioned<D>)>, DocumentError> {
        let mut documents = Vec::new();
        self.visit_documents(prefix, |key, document| {
            documents.push((key, document));
            ControlFlow::Continue(())
        })?;
        Ok(documents)
    }

    /// Applies `ops` atomically and returns their revision, or `None` if a condition does not hold.
    ///
    /// # Errors
    /// [`ProposeError`]; after a timeout the outcome is unknown.
    pub async fn write_if(
        &self,
        conditions: Vec<Condition>,
        ops: Vec<MetaOp>,
    ) -> Result<Option<Revision>, ProposeError> {
        Ok(match self.propose_meta(MetaCommand::Write(MetaTxn { conditions, ops })).await? {
            MetaReply::Written { revision } => Some(revision),
            _ => None,
        })
    }

    /// Calls `observer` with [`MetaChange::Reset`] now, and then with every applied change of `meta` until shutdown.
    ///
    /// A change is observed after it is readable and before it is acknowledged, so a cache that the observer updates
    /// is as current as the replica. The store may be ahead of the changes, so the observer must be idempotent. It
    /// delays `apply` while it runs.
    pub fn observe_meta(&self, observer: impl Fn(&[MetaChange]) + Send + Sync + 'static) {
        self.notifications().observe(Box::new(observer));
    }

    /// A queue of what `key_of` makes of each written or deleted key of `meta`. A snapshot requests a full pass.
    pub fn changed_keys<K: Ord + Clone + Send + Sync + 'static>(
        &self,
        key_of: fn(&MetaKey) -> Option<K>,
    ) -> WorkQueue<K> {
        let queue = WorkQueue::default();
        let observer = queue.clone();
        self.observe_meta(move |changes| {
            observer.extend(changes.iter().filter_map(|change| match change {
                MetaChange::Put { key, .. } | MetaChange::Deleted(key) => key_of(key),
                MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) | MetaChange::Reset => None,
            }));
            if changes.iter().any(|change| matches!(change, MetaChange::Reset)) {
                observer.request_full_pass();
            }
        });
        queue
    }

    pub fn changed_entities(&self) -> WorkQueue<FullyQualifiedName> {
        self.changed_keys(|key| match key {
            MetaKey::Entity(name) => Some(name.clone()),
            _ => None,
        })
    }
}

fn decode<D: Document>(key: &str, revision: Revision, bytes: &[u8]) -> Result<Versioned<D>, DocumentError> {
    let corrupt = |source| DocumentError::Corrupt { table: D::TABLE.0, key: key.to_owned(), source };
    Ok(Versioned { revision, value: codec::decode(bytes).map_err(corrupt)? })
}
