//! The tasks that run on this node, and the output of those that have just ended.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{ActivationId, command::MetaKey};
use raft_store::MetaChange;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use whisp_admin_api::RunningTask;
use whisp_base::task;
use whisp_cluster::raft::Groups;

use super::output::TaskOutput;

/// How long the output of a task stays after its end and after its last read.
const LINGER: Duration = Duration::from_secs(60);
/// The memory for the output of ended tasks.
const MAX_LINGERING_BYTES: usize = 64 << 20;

type Table = Arc<Mutex<BTreeMap<ActivationId, Entry>>>;

pub(crate) struct LocalTasks {
    table: Table,
    /// Set at shutdown: the time at which the remaining commands are killed.
    deadline: watch::Sender<Option<Instant>>,
}

struct Entry {
    /// `None` once the task has ended.
    running: Option<RunningTask>,
    output: TaskOutput,
    app_deleted: CancellationToken,
}

/// Lists a task as running. Dropping it without [`Self::end`] discards the output.
pub(super) struct Registration {
    table: Table,
    id: ActivationId,
    pub output: TaskOutput,
    /// Cancelled when the app is deleted, even if another takes its name at once.
    pub app_deleted: CancellationToken,
}

impl LocalTasks {
    pub fn observing(groups: &Groups) -> Self {
        let table = Table::default();
        let observed = Arc::clone(&table);
        groups.observe_meta(move |changes| {
            for change in changes {
                let MetaChange::Deleted(MetaKey::Entity(name)) = change else { continue };
                let name = name.to_string();
                let is_of_app = |entry: &&Entry| entry.running.as_ref().is_some_and(|task| task.app == name);
                observed.lock().values().filter(is_of_app).for_each(|entry| entry.app_deleted.cancel());
            }
        });
        Self { table, deadline: watch::Sender::new(None) }
    }

    pub(super) fn register(&self, task: RunningTask, output: TaskOutput) -> Registration {
        let (id, app_deleted) = (task.id, CancellationToken::new());
        let entry = Entry { running: Some(task), output: output.clone(), app_deleted: app_deleted.clone() };
        self.table.lock().insert(id, entry);
        Registration { table: Arc::clone(&self.table), id, output, app_deleted }
    }

    pub fn running(&self) -> Vec<RunningTask> {
        self.table.lock().values().filter_map(|entry| entry.running.clone()).collect()
    }

    pub fn output(&self, id: ActivationId) -> Option<TaskOutput> {
        self.table.lock().get(&id).map(|entry| entry.output.clone())
    }

    pub fn shut_down_by(&self, deadline: Instant) {
        self.deadline.send_replace(Some(deadline));
    }

    /// Waits for [`Self::shut_down_by`], and returns its argument.
    pub(super) async fn shutdown_deadline(&self) -> Instant {
        let mut receiver = self.deadline.subscribe();
        let deadline = receiver.wait_for(Option::is_some).await.ok().and_then(|deadline| *deadline);
        deadline.expect("the sender is in `self`, and the wait ends only with a value")
    }
}

impl Registration {
    /// Keeps the output for followers that are still behind.
    pub fn end(self) {
        self.output.close();
        let (table, id) = (Arc::clone(&self.table), self.id);
        if let Some(entry) = table.lock().get_mut(&id) {
            entry.running = None;
        }
        evict(&mut table.lock());
        task::spawn(async move {
            loop {
                tokio::time::sleep(LINGER).await;
                let mut table = table.lock();
                if table.get(&id).is_none_or(|entry| entry.output.read_at().elapsed() >= LINGER) {
                    table.remove(&id);
                    return;
                }
            }
        });
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        if table.get(&self.id).is_some_and(|entry| entry.running.is_some()) {
            table.remove(&self.id);
        }
    }
}

/// Removes the output of ended tasks that exceeds [`MAX_LINGERING_BYTES`], the least recently read first.
fn evict(table: &mut BTreeMap<ActivationId, Entry>) {
    let ended = table.iter().filter(|(_, entry)| entry.running.is_none());
    let mut ended: Vec<_> = ended.map(|(id, entry)| (entry.output.read_at(), *id, entry.output.size())).collect();
    ended.sort_unstable();
    let mut total = 0;
    for (_, id, size) in ended.into_iter().rev() {
        total += size;
        if total > MAX_LINGERING_BYTES {
            table.remove(&id);
        }
    }
}
