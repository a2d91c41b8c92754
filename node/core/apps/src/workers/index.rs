//! The stored counts and claims of all apps, and the open sessions, kept up to date from the changes of `meta`.

use std::collections::BTreeSet;

use protocol::{FullyQualifiedName, SessionId, command::MetaKey, document::Table};
use raft_store::MetaChange;
use tokio::sync::watch;
use whisp_base::background;
use whisp_cluster::{
    documents::{DocumentError, Versioned},
    raft::Groups,
};
use whisp_entities::scales::Scale;

type Scales = Vec<(FullyQualifiedName, Versioned<Scale>)>;

pub(crate) struct ScaleIndex {
    pub scales: Scales,
    pub open: BTreeSet<SessionId>,
    /// Whether a change has not been read yet.
    pub is_outdated: bool,
    groups: Groups,
    changes: watch::Receiver<()>,
    /// Keeps the channel open after the groups have dropped their observers.
    _sender: watch::Sender<()>,
}

impl ScaleIndex {
    /// An empty index, which the first refresh fills.
    pub fn observe(groups: &Groups) -> Self {
        let (sender, changes) = watch::channel(());
        let observer = sender.clone();
        groups.observe_meta(move |changes| {
            if changes.iter().any(is_relevant) {
                observer.send_replace(());
            }
        });
        let (scales, open) = Default::default();
        Self { scales, open, is_outdated: true, groups: groups.clone(), changes, _sender: sender }
    }

    /// Waits until there is something new to refresh. Cancel safe.
    pub async fn changed(&mut self) {
        self.is_outdated |= self.changes.changed().await.is_ok();
    }

    pub async fn refresh(&mut self) {
        self.is_outdated |= self.changes.borrow_and_update().has_changed();
        if !self.is_outdated {
            return;
        }
        let groups = self.groups.clone();
        match background::blocking(move || read(&groups)).await {
            Ok((scales, open)) => (self.scales, self.open, self.is_outdated) = (scales, open, false),
            Err(error) => tracing::error!(%error, "failed to read the apps' workers; retrying"),
        }
    }
}

fn is_relevant(change: &MetaChange) -> bool {
    match change {
        MetaChange::Put { key, .. } | MetaChange::Deleted(key) => {
            matches!(key, MetaKey::Document(Table::APP_SCALES, _))
        }
        MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) | MetaChange::Reset => true,
    }
}

fn read(groups: &Groups) -> Result<(Scales, BTreeSet<SessionId>), DocumentError> {
    let documents = groups.documents::<Scale>("")?.into_iter();
    let scales = documents.filter_map(|(key, scale)| Some((FullyQualifiedName::parse(&key).ok()?, scale))).collect();
    // Read last, or a claim by a new session would look vacant.
    let sessions = groups.store().meta().sessions()?;
    Ok((scales, sessions.iter().filter(|newest| newest.open).map(|newest| newest.session).collect()))
}
