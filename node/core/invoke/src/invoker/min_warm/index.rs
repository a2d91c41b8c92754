//! The stored actions that ask for a minimum of warm containers, kept up to date from the changes of `meta`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use protocol::{ByteSize, FullyQualifiedName, app::processes, command::MetaKey, entity::Entity};
use raft_store::MetaReader;
use whisp_base::background::{self, Changes, PassError, WorkQueue, loops::MIN_WARM};
use whisp_cluster::{entities::decode, raft::Groups};
use whisp_containers::{kinds::BUILTIN, min_warm};

/// What one action asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub count: usize,
    pub memory: ByteSize,
}

type Names = BTreeSet<FullyQualifiedName>;
type Requests = BTreeMap<FullyQualifiedName, Request>;

pub(super) struct Index {
    pub requests: Requests,
    meta: MetaReader,
    pub changes: WorkQueue<FullyQualifiedName>,
}

impl Index {
    /// An empty index, which the first refresh fills.
    pub fn observe(groups: &Groups) -> Self {
        Self { requests: Requests::new(), meta: groups.store().meta(), changes: groups.changed_entities() }
    }

    /// Applies the changes since the last call. Returns whether any request changed.
    pub async fn refresh(&mut self) -> bool {
        let names = match self.changes.take() {
            Changes::Keys(names) if names.is_empty() => return false,
            Changes::Keys(names) => names,
            Changes::Unknown => {
                let mut names = MIN_WARM.retry(|| scan(self.meta.clone())).await;
                names.extend(self.requests.keys().cloned());
                names
            }
        };
        let mut has_changed = false;
        for (name, value) in MIN_WARM.retry(|| read(self.meta.clone(), names.clone())).await {
            let Some(request) = MIN_WARM.isolate_sync(&name, || request(&name, &value?)) else {
                self.changes.extend([name]);
                continue;
            };
            has_changed |= self.requests.get(&name) != request.as_ref();
            match request {
                Some(request) => self.requests.insert(name, request),
                None => self.requests.remove(&name),
            };
        }
        has_changed
    }
}

/// The entities that may have a request.
async fn scan(meta: MetaReader) -> Result<Names, PassError> {
    MIN_WARM.count_full_pass();
    background::blocking(move || {
        let mut names = Names::new();
        meta.visit_entities(&mut |name, stored| {
            if may_have_request(&stored.value) {
                names.insert(name);
            }
            ControlFlow::Continue(())
        })?;
        Ok(names)
    })
    .await
}

/// Each name with its stored entity, if that may have a request.
async fn read(meta: MetaReader, names: Names) -> Result<Vec<(FullyQualifiedName, Option<Vec<u8>>)>, PassError> {
    let read_one = move |name: FullyQualifiedName| -> Result<_, PassError> {
        let value = meta.get(&MetaKey::Entity(name.clone()))?.map(|stored| stored.value);
        Ok((name, value.filter(|value| may_have_request(value))))
    };
    background::blocking(move || names.into_iter().map(read_one).collect()).await
}

/// Few entities have these annotations, and searching for their keys is much cheaper than decoding.
fn may_have_request(value: &[u8]) -> bool {
    [min_warm::ANNOTATION, processes::ANNOTATION]
        .iter()
        .any(|key| memchr::memmem::find(value, key.as_bytes()).is_some())
}

/// The request of the stored entity `value`. An invalid annotation, which earlier releases accepted, is ignored.
fn request(name: &FullyQualifiedName, value: &[u8]) -> Option<Request> {
    let Ok(Entity::Action(action)) = decode(name, value) else { return None };
    let (count, kind) = (min_warm::of(&action).ok()?, action.exec.kind());
    let memory = ByteSize::mib(action.limits.memory_mb.into());
    (count > 0 && kind != BUILTIN).then_some(Request { count, memory })
}
