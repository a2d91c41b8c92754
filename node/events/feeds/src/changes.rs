//! Follows `meta`: mirrors the sessions and releases, and collects what the supervisor must look at again.

use std::{
    collections::{BTreeMap, HashSet},
    ops::{Bound, ControlFlow},
    sync::Arc,
};

use parking_lot::Mutex;
use protocol::{EntityName, NodeId, codec, command::MetaKey, document::Table};
use raft_store::{MetaChange, MetaReader, NewestSession, StoreError};
use tokio::sync::{Notify, watch};
use whisp_cluster::raft::Groups;

use crate::{
    source::Delivery,
    subscription::{Release, Stage},
};

pub(crate) struct Changes {
    sessions: Mutex<Vec<NewestSession>>,
    /// By key. Every CREATE writes and deletes a release, so scanning the table would step over many tombstones.
    pub releases: watch::Sender<BTreeMap<String, PendingRelease>>,
    dirty: Mutex<Dirty>,
    dirtied: Notify,
}

/// What has changed since the supervisor last asked.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    pub everything: bool,
    pub feeds: HashSet<String>,
    pub subjects: HashSet<String>,
    /// As `namespace/name`.
    pub secrets: HashSet<String>,
    /// Deleted apps that had schedules.
    pub apps: HashSet<String>,
}

/// A [`Release`] without its configuration.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PendingRelease {
    pub stage: Stage,
    pub is_stream: bool,
    /// Whether it must contact the source's server.
    pub is_remote: bool,
}

impl Changes {
    pub fn follow(groups: &Groups) -> Arc<Self> {
        let changes = Arc::new(Self {
            sessions: Mutex::default(),
            releases: watch::Sender::default(),
            dirty: Mutex::default(),
            dirtied: Notify::new(),
        });
        let (observer, meta) = (Arc::clone(&changes), groups.store().meta());
        groups.observe_meta(move |applied| {
            for change in applied {
                if let Err(error) = observer.apply(&meta, change) {
                    tracing::error!(%error, "failed to read the store; feeds may not move or be released");
                }
            }
        });
        changes
    }

    fn apply(&self, meta: &MetaReader, change: &MetaChange) -> Result<(), StoreError> {
        match change {
            MetaChange::Put { key: MetaKey::Document(Table::FEED_RELEASES, key), value, .. } => {
                self.releases.send_modify(|all| all.extend(pending(key, value)));
            }
            MetaChange::Deleted(MetaKey::Document(Table::FEED_RELEASES, key)) => {
                self.releases.send_modify(|all| _ = all.remove(key));
            }
            MetaChange::Deleted(MetaKey::Document(Table::APP_SCHEDULES, app)) => {
                self.mark(|dirty| _ = dirty.apps.insert(app.clone()));
            }
            MetaChange::Put { key, .. } | MetaChange::Deleted(key) => match key {
                MetaKey::Document(Table::FEEDS, key) => self.mark(|dirty| _ = dirty.feeds.insert(key.clone())),
                MetaKey::Document(Table::SECRETS, key) => self.mark(|dirty| _ = dirty.secrets.insert(key.clone())),
                MetaKey::Subject(name) => self.mark(|dirty| _ = dirty.subjects.insert(name.clone())),
                _ => {}
            },
            MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) => {
                *self.sessions.lock() = meta.sessions()?;
                self.dirtied.notify_one();
            }
            MetaChange::Reset => {
                *self.sessions.lock() = meta.sessions()?;
                self.mark(|dirty| dirty.everything = true);
                let mut releases = BTreeMap::new();
                meta.visit_documents(Table::FEED_RELEASES, "", &mut |key, stored| {
                    releases.extend(pending(&key, &stored.value));
                    ControlFlow::Continue(())
                })?;
                self.releases.send_replace(releases);
            }
        }
        Ok(())
    }

    fn mark(&self, mark: impl FnOnce(&mut Dirty)) {
        mark(&mut self.dirty.lock());
        self.dirtied.notify_one();
    }

    pub fn take(&self) -> Dirty {
        std::mem::take(&mut self.dirty.lock())
    }

    /// Waits until a feed, secret, subject or session may have changed. For one caller only.
    pub async fn changed(&self) {
        self.dirtied.notified().await;
    }

    pub fn open_sessions(&self) -> Vec<NodeId> {
        self.sessions.lock().iter().filter(|newest| newest.open).map(|newest| newest.session.node).collect()
    }

    pub fn node_name(&self, node: NodeId) -> Option<String> {
        self.sessions.lock().iter().find(|newest| newest.session.node == node).map(|newest| newest.node_name.clone())
    }

    pub fn releases_of(&self, namespace: &EntityName) -> Vec<PendingRelease> {
        let (prefix, all) = (format!("{namespace}/"), self.releases.borrow());
        let from_prefix = all.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        from_prefix.take_while(|(key, _)| key.starts_with(&prefix)).map(|(_, release)| *release).collect()
    }
}

fn pending(key: &str, value: &[u8]) -> Option<(String, PendingRelease)> {
    let Release { spec, stage } = codec::decode(value)
        .inspect_err(|error| tracing::error!(key, %error, "failed to decode a feed's release"))
        .ok()?;
    let source = spec.source()?;
    let is_stream = matches!(source.delivery(), Delivery::Stream);
    let is_remote = spec.needs_release();
    Some((key.to_owned(), PendingRelease { stage, is_stream, is_remote }))
}
