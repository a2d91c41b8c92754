//! The template of a pool: a container that has run the function's top level, and of which the others are forks.
//!
//! The forks own their template. It runs while one of them runs, and ends with the last.

use std::{
    any::Any,
    collections::HashMap,
    fmt, io,
    sync::{
        Arc, Weak,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, watch};

use crate::{
    backend::{Container, ForkSource},
    memory::SharedMemory,
    runtime::error_mask::ErrorMask,
    spec::PoolId,
};

pub(crate) struct Template {
    id: u64,
    source: Arc<dyn ForkSource>,
    pub inheritance: Inheritance,
    forks: watch::Sender<ForkCount>,
    process: tokio::sync::Mutex<TemplateProcess>,
    pub slot: Arc<TemplateSlot>,
    /// The forks that have failed since a call last succeeded.
    pub failed_forks: AtomicU32,
}

/// What the node has given the top level, which each fork has too.
#[derive(Clone)]
pub(crate) struct Inheritance {
    pub attachment: Option<Arc<dyn Any + Send + Sync>>,
    pub error_mask: Option<Arc<ErrorMask>>,
}

struct TemplateProcess {
    container: Box<dyn Container>,
    is_paused: bool,
}

#[derive(Default)]
struct ForkCount {
    all: usize,
    running: usize,
}

/// One fork's share in its template.
pub(crate) struct TemplateShare {
    pub template: Arc<Template>,
    is_running: bool,
}

/// Where the containers of one pool find its template. They keep the slot alive.
pub(crate) struct TemplateSlot {
    pub pool: PoolId,
    state: Mutex<SlotState>,
    /// Held by the container that runs the top level for the others.
    loading: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct SlotState {
    template: Weak<Template>,
    /// The last attempt has left no template. Containers then load side by side, instead of failing one after another.
    has_failed: bool,
}

/// The right of a container to become its pool's template. Others may wait until it is dropped.
pub struct TemplatePermit {
    pub(crate) slot: Arc<TemplateSlot>,
    _loading: Option<OwnedMutexGuard<()>>,
}

/// The slots of a node's pools.
#[derive(Default)]
pub(crate) struct Templates(Mutex<HashMap<PoolId, Weak<TemplateSlot>>>);

impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Template").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Template {
    /// A template that cannot fork is withdrawn, so that the next container replaces it.
    pub async fn fork(self: Arc<Self>, name: &str) -> Option<(Box<dyn Container>, TemplateShare)> {
        let mut share = TemplateShare::new(self);
        let forked = async {
            share.resume().await?;
            share.template.source.fork(name).await
        };
        match forked.await {
            Ok(container) => Some((container, share)),
            Err(error) => {
                tracing::warn!(container = name, %error, "failed to fork template; replacing it");
                share.template.withdraw();
                None
            }
        }
    }

    fn withdraw(&self) {
        let template = &mut self.slot.state.lock().template;
        if std::ptr::eq(template.as_ptr(), self) {
            *template = Weak::new();
        }
    }

    pub fn shared_memory(&self) -> SharedMemory {
        SharedMemory { template: self.id, bytes: self.source.shared_memory() }
    }

    pub fn has_leftovers(&self) -> bool {
        self.source.has_leftovers()
    }

    /// A fork that has failed may have left them half written, or left a lock file.
    pub fn has_new_files(&self) -> bool {
        self.source.has_new_files()
    }

    pub fn has_locks(&self) -> bool {
        self.source.has_locks()
    }

    /// Returns once it has a fork.
    pub async fn wait_for_fork(&self) {
        // The sender is in `self`.
        let _ = self.forks.subscribe().wait_for(|count| count.all > 0).await;
    }

    /// Pauses it unless a fork runs. A failure costs only resources, so the forks stay usable.
    pub async fn pause_if_unused(&self) {
        let mut process = self.process.lock().await;
        if self.forks.borrow().running == 0
            && !std::mem::replace(&mut process.is_paused, true)
            && let Err(error) = process.container.pause().await
        {
            tracing::warn!(container = process.container.name(), %error, "failed to pause template");
        }
    }

    /// Gives up a reference. The last one destroys the container.
    pub async fn release(self: Arc<Self>) {
        if self.forks.borrow().all > 0 {
            self.pause_if_unused().await;
        }
        if let Some(template) = Arc::into_inner(self) {
            template.process.into_inner().container.destroy().await;
        }
    }
}

impl TemplateShare {
    fn new(template: Arc<Template>) -> Self {
        template.forks.send_modify(|count| {
            count.all += 1;
            count.running += 1;
        });
        Self { template, is_running: true }
    }

    /// Call it before the fork resumes, because the template reserves their scratch space.
    pub async fn resume(&mut self) -> io::Result<()> {
        self.set_running(true);
        let mut process = self.template.process.lock().await;
        if process.is_paused {
            process.container.resume().await?;
            process.is_paused = false;
        }
        Ok(())
    }

    /// Call it after the fork has paused.
    pub async fn pause(&mut self) {
        self.set_running(false);
        self.template.pause_if_unused().await;
    }

    fn set_running(&mut self, is_running: bool) {
        let was_running = std::mem::replace(&mut self.is_running, is_running);
        let change =
            |count: &mut ForkCount| count.running = count.running + usize::from(is_running) - usize::from(was_running);
        self.template.forks.send_modify(change);
    }
}

impl Drop for TemplateShare {
    fn drop(&mut self) {
        self.set_running(false);
        self.template.forks.send_modify(|count| count.all -= 1);
    }
}

impl TemplateSlot {
    pub fn template(&self) -> Option<Arc<Template>> {
        self.state.lock().template.upgrade()
    }

    /// Waits for a container that is loading. Returns the template, or else the permit to become it.
    pub async fn template_or_permit(self: &Arc<Self>) -> Result<Arc<Template>, TemplatePermit> {
        let mut loading = None;
        if self.template().is_none() && !self.state.lock().has_failed {
            loading = Some(Arc::clone(&self.loading).lock_owned().await);
        }
        self.template().ok_or_else(|| {
            let has_failed = self.state.lock().has_failed;
            TemplatePermit { slot: Arc::clone(self), _loading: loading.filter(|_| !has_failed) }
        })
    }
}

impl TemplatePermit {
    /// Makes `container` the template, and returns the share of its first fork.
    pub(crate) fn publish(
        self,
        container: Box<dyn Container>,
        source: Arc<dyn ForkSource>,
        inheritance: Inheritance,
    ) -> TemplateShare {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let template = Arc::new(Template {
            id: NEXT_ID.fetch_add(1, Relaxed),
            source,
            inheritance,
            forks: watch::Sender::default(),
            process: TemplateProcess { container, is_paused: false }.into(),
            slot: Arc::clone(&self.slot),
            failed_forks: AtomicU32::default(),
        });
        self.slot.state.lock().template = Arc::downgrade(&template);
        TemplateShare::new(template)
    }
}

impl Drop for TemplatePermit {
    fn drop(&mut self) {
        let mut state = self.slot.state.lock();
        state.has_failed = state.template.strong_count() == 0;
    }
}

impl Templates {
    pub fn slot(&self, pool: &PoolId) -> Arc<TemplateSlot> {
        let mut slots = self.0.lock();
        slots.get(pool).and_then(Weak::upgrade).unwrap_or_else(|| {
            let slot = Arc::new(TemplateSlot { pool: pool.clone(), state: Mutex::default(), loading: Arc::default() });
            slots.retain(|_, slot| slot.strong_count() > 0);
            slots.insert(pool.clone(), Arc::downgrade(&slot));
            slot
        })
    }

    /// Whether new containers of its pool use `slot`.
    pub fn is_current(&self, slot: &Arc<TemplateSlot>) -> bool {
        self.0.lock().get(&slot.pool).is_some_and(|current| current.as_ptr() == Arc::as_ptr(slot))
    }

    /// New containers of these pools get another template, even if one is being loaded.
    pub fn retire(&self, is_retired: impl Fn(&PoolId) -> bool) {
        self.0.lock().retain(|pool, _| !is_retired(pool));
    }
}
