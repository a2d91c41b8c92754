//! The stored actions that ask for a minimum of warm containers, kept up to date from the changes of `meta`.

use std::{
    collections::{BTreeMap, HashMap},
    ops::ControlFlow,
    sync::Arc,
};

use parking_lot::Mutex;
use protocol::{ByteSize, FullyQualifiedName, app::processes, command::MetaKey, entity::Entity};
use raft_store::{MetaChange, MetaReader, StoreError};
use tokio::sync::Notify;
use whisp_base::task;
use whisp_cluster::{entities::decode, raft::Groups};
use whisp_containers::{
    kinds::{BUILTIN, labels},
    min_warm,
};

const LOG_TARGET: &str = "node::invoke::min_warm::index";

/// What one action asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub count: usize,
    pub kind: String,
    pub memory: ByteSize,
}

type Requests = BTreeMap<FullyQualifiedName, Request>;

pub(super) struct Index {
    pub requests: Requests,
    meta: MetaReader,
    inbox: Arc<Inbox>,
}

/// Passes changes from `apply`, which must not wait for a scan, to [`Index::refresh`].
#[derive(Default)]
struct Inbox {
    changes: Mutex<Changes>,
    changed: Notify,
}

#[derive(Default)]
struct Changes {
    needs_scan: bool,
    /// The newest request of each entity written since the last refresh or reset.
    written: HashMap<FullyQualifiedName, Option<Request>>,
}

impl Index {
    /// An empty index, which the first refresh fills.
    pub fn observe(groups: &Groups) -> Self {
        let inbox = Arc::<Inbox>::default();
        let observer = Arc::clone(&inbox);
        groups.observe_meta(move |changes| changes.iter().for_each(|change| observer.push(change)));
        Self { requests: Requests::new(), meta: groups.store().meta(), inbox }
    }

    /// Waits until there may be something to refresh.
    pub async fn changed(&self) {
        self.inbox.changed.notified().await;
    }

    /// Applies the changes since the last call. Returns whether any request changed.
    pub async fn refresh(&mut self) -> bool {
        let Changes { needs_scan, written } = std::mem::take(&mut *self.inbox.changes.lock());
        let mut has_changed = needs_scan;
        if needs_scan {
            let meta = self.meta.clone();
            let scanned = task::blocking(move || scan(&meta).map_err(|error| error.to_string())).await;
            match scanned.unwrap_or_else(|aborted| Err(aborted.to_string())) {
                Ok(requests) => self.requests = requests,
                Err(error) => {
                    tracing::error!(
                        target: LOG_TARGET,
                        error,
                        "failed to read the actions' minimums of warm containers; retrying"
                    );
                    self.inbox.push(&MetaChange::Reset);
                }
            }
        }
        // The scan may be newer than these writes, but then the next refresh has the later ones.
        for (name, request) in written {
            has_changed |= self.requests.get(&name) != request.as_ref();
            match request {
                Some(request) => self.requests.insert(name, request),
                None => self.requests.remove(&name),
            };
        }
        has_changed
    }
}

impl Inbox {
    fn push(&self, change: &MetaChange) {
        match change {
            MetaChange::Put { key: MetaKey::Entity(name), value, .. } => {
                self.changes.lock().written.insert(name.clone(), request(name, value));
            }
            MetaChange::Deleted(MetaKey::Entity(name)) => {
                self.changes.lock().written.insert(name.clone(), None);
            }
            MetaChange::Reset => *self.changes.lock() = Changes { needs_scan: true, written: HashMap::new() },
            _ => return,
        }
        self.changed.notify_one();
    }
}

fn scan(meta: &MetaReader) -> Result<Requests, StoreError> {
    let mut requests = Requests::new();
    meta.visit_entities(&mut |name, stored| {
        if let Some(request) = request(&name, &stored.value) {
            requests.insert(name, request);
        }
        ControlFlow::Continue(())
    })?;
    Ok(requests)
}

/// The request of the stored entity `value`. An invalid annotation, which earlier releases accepted, is ignored.
fn request(name: &FullyQualifiedName, value: &[u8]) -> Option<Request> {
    // Few entities have these annotations, and searching for their keys is much cheaper than decoding.
    [min_warm::ANNOTATION, processes::ANNOTATION].iter().find_map(|key| memchr::memmem::find(value, key.as_bytes()))?;
    let Ok(Entity::Action(action)) = decode(name, value) else { return None };
    let (count, kind) = (min_warm::of(&action).ok()?, action.exec.kind());
    let memory = ByteSize::mib(action.limits.memory_mb.into());
    let label = labels::built_label(&action).unwrap_or_else(|| kind.to_owned());
    (count > 0 && kind != BUILTIN).then_some(Request { count, kind: label, memory })
}
