//! Keeps the feeds that run on this node equal to those assigned to it.
//!
//! A stream has a task. An idle schedule has only a [`Slot`] and a timer; its configuration is decrypted when it is due.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use protocol::{Revision, document::Table};
use tokio::{
    sync::{Mutex, Semaphore},
    task::{AbortHandle, Id, JoinSet},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use whisp_base::{
    background::{FULL_PASS_INTERVAL, loops::FEEDS},
    clock,
};

use crate::{
    app_schedules::app_of,
    changes::Dirty,
    context::{Context, Unavailable},
    monitor::{Monitor, State},
    owner::Owner,
    placement::Placement,
    schedule, secrets,
    source::{Delivery, Source},
    stream,
    subscription::after,
};

/// While the cluster has feeds, the interval for noticing a draining node or a step of the wall clock.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Feeds are loaded in chunks, so that timers expire on time while a node takes over many.
const LOAD_CHUNK: usize = 512;
/// Maximum number of schedules that fire concurrently.
const MAX_RUNS: usize = 256;
/// Delay before a feed is loaded again after its task panicked.
const PANIC_RETRY: Duration = Duration::from_secs(60);

type Key = Arc<str>;
/// A feed's secrets as `namespace/name`, each with its revision or why it cannot be used.
type Secrets = Box<[(String, Result<Revision, String>)]>;

struct Supervisor {
    context: Arc<Context>,
    placement: Placement,
    /// False if the cluster certainly has no feeds.
    has_feeds: bool,
    needs_scan: bool,
    /// Feeds to load or drop.
    outdated: BTreeSet<Key>,
    slots: HashMap<Key, Slot>,
    /// By wall-clock time in milliseconds since the epoch.
    timers: BTreeSet<(u64, Key)>,
    /// The latest time that the timers may rest on. A schedule from a dispute begins by the latest clock.
    latest_ms: u64,
    tasks: JoinSet<(Key, Option<u64>)>,
    runs: Arc<Semaphore>,
}

/// A feed that is assigned to this node.
struct Slot {
    revision: Revision,
    secrets: Secrets,
    /// The user that it fires as. Without one, a change of any user may affect the feed.
    subject: Option<Box<str>>,
    role: Role,
    monitor: Arc<Monitor>,
    activity: Activity,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Nothing runs: it is disabled or suspended, it lacks a secret, or its events are pushed.
    Idle(State),
    Stream,
    Schedule,
    /// Its owner or its app was deleted, so its next run deletes it.
    Orphan,
}

enum Activity {
    None,
    Timer(u64),
    Task(AbortHandle),
}

/// What is to become of a feed.
struct Plan {
    revision: Revision,
    secrets: Secrets,
    source: &'static dyn Source,
    subject: Option<Box<str>>,
    role: Role,
    first_run_ms: u64,
}

pub(crate) async fn run(context: Arc<Context>, stopping: CancellationToken) {
    let supervisor = Mutex::new(Supervisor {
        context,
        placement: Placement::default(),
        has_feeds: false,
        needs_scan: true,
        outdated: BTreeSet::new(),
        slots: HashMap::new(),
        timers: BTreeSet::new(),
        latest_ms: 0,
        tasks: JoinSet::new(),
        runs: Arc::new(Semaphore::new(MAX_RUNS)),
    });
    // The feeds keep running while their supervisor restarts.
    let supervised = FEEDS.supervise(|| async { supervisor.lock().await.supervise().await });
    stopping.run_until_cancelled(supervised).await;
    let mut supervisor = supervisor.into_inner();
    supervisor.slots.keys().for_each(|key| supervisor.context.monitors.remove(key));
    supervisor.tasks.shutdown().await;
}

impl Supervisor {
    async fn supervise(&mut self) {
        let mut next_full_pass = Instant::now();
        loop {
            let mut dirty = self.context.changes.take();
            if Instant::now() >= next_full_pass {
                dirty.everything = true;
                next_full_pass = Instant::now() + FULL_PASS_INTERVAL;
            }
            self.note(dirty);
            self.reload_after_setback();
            if self.reconcile().await.is_err() {
                // The cause is logged, and the work is still noted.
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            while let Some(ended) = self.tasks.try_join_next_with_id() {
                ended.into_iter().for_each(|(id, outcome)| self.task_ended(id, outcome));
            }
            self.start_due();
            if !self.outdated.is_empty() {
                continue;
            }
            let next_timer = self.timers.first().filter(|_| self.runs.available_permits() > 0);
            let until_timer = next_timer.map(|(due, _)| Duration::from_millis(due.saturating_sub(clock::unix_ms())));
            let pause = until_timer.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL);
            tokio::select! {
                () = self.context.changes.changed() => {}
                Some(ended) = self.tasks.join_next_with_id() => {
                    ended.into_iter().for_each(|(id, outcome)| self.task_ended(id, outcome));
                }
                () = tokio::time::sleep(pause), if self.has_feeds || self.needs_scan => {}
            }
        }
    }

    fn note(&mut self, Dirty { everything, feeds, subjects, secrets, apps }: Dirty) {
        let placement = self.context.placement();
        self.needs_scan |= everything || placement != self.placement;
        self.placement = placement;
        self.has_feeds |= !feeds.is_empty();
        self.outdated.extend(feeds.into_iter().map(Key::from));
        if everything || !subjects.is_empty() || !secrets.is_empty() || !apps.is_empty() {
            let affected = self.slots.iter().filter(|(key, slot)| {
                everything
                    || app_of(key).is_some_and(|app| apps.contains(app))
                    || slot.subject.as_deref().map_or(!subjects.is_empty(), |subject| subjects.contains(subject))
                    || slot.secrets.iter().any(|(key, _)| secrets.contains(key))
            });
            self.outdated.extend(affected.map(|(key, _)| Arc::clone(key)));
        }
    }

    fn reload_after_setback(&mut self) {
        if schedule::is_in_future(self.latest_ms) {
            let schedules = self.slots.iter().filter(|(_, slot)| slot.role == Role::Schedule);
            let keys: Vec<Key> = schedules.map(|(key, _)| Arc::clone(key)).collect();
            for key in keys {
                self.adopt(Arc::clone(&key), None);
                self.outdated.insert(key);
            }
            self.latest_ms = 0;
        }
        self.latest_ms = self.latest_ms.max(clock::latest_ms());
    }

    /// Scans for moved feeds if necessary, and brings one chunk of the outdated ones up to date.
    async fn reconcile(&mut self) -> Result<(), Unavailable> {
        if self.needs_scan {
            FEEDS.count_full_pass();
            let placement = self.placement.clone();
            let (has_feeds, assigned) = self.context.read(move |context| scan(context, &placement)).await?;
            let moved_away = self.slots.keys().filter(|key| !assigned.contains(*key));
            let moved_here = assigned.iter().filter(|key| !self.slots.contains_key(*key));
            self.outdated.extend(moved_away.chain(moved_here).cloned());
            (self.has_feeds, self.needs_scan) = (has_feeds, false);
        }
        let keys: Vec<Key> = self.outdated.iter().take(LOAD_CHUNK).cloned().collect();
        if keys.is_empty() {
            return Ok(());
        }
        let placement = self.placement.clone();
        let plan_all = move |context: &Context| {
            let is_here = |key: &Key| placement.owner(key) == Some(context.groups.node());
            // A feed that is unreadable or panics is left out until the next full pass, so that it holds up no other.
            let load = |key: &Key| FEEDS.isolate_sync(key, || plan(context, key))?.ok()?;
            let plan = |key: Key| (is_here(&key).then(|| load(&key)).flatten(), key);
            Ok(keys.into_iter().map(plan).collect::<Vec<_>>())
        };
        for (plan, key) in self.context.read(plan_all).await? {
            self.outdated.remove(&key);
            self.adopt(key, plan);
        }
        Ok(())
    }

    fn adopt(&mut self, key: Key, plan: Option<Plan>) {
        let current = self.slots.get(&key).map(|slot| (slot.revision, slot.role, &slot.secrets));
        if current == plan.as_ref().map(|plan| (plan.revision, plan.role, &plan.secrets)) {
            // Each commit looks up the owner, so a feed passes to another user without reconnecting.
            if let Some((slot, plan)) = self.slots.get_mut(&key).zip(plan) {
                slot.subject = plan.subject;
            }
            return;
        }
        if let Some(slot) = self.slots.remove(&key) {
            self.context.monitors.remove(&key);
            match slot.activity {
                Activity::None => {}
                Activity::Timer(due) => _ = self.timers.remove(&(due, Arc::clone(&key))),
                Activity::Task(task) => task.abort(),
            }
        }
        let Some(Plan { revision, secrets, source, subject, role, first_run_ms }) = plan else { return };
        let state = match role {
            Role::Idle(state) => state,
            Role::Stream => State::Connecting,
            Role::Schedule => State::Active,
            Role::Orphan => State::Suspended,
        };
        let monitor = self.context.monitors.add(&key, self.context.metrics.of(source), state);
        if role == Role::Idle(State::Connecting) {
            secrets.iter().filter_map(|(_, state)| state.clone().err()).for_each(|problem| monitor.failed(problem));
        }
        let activity = match role {
            Role::Idle(_) => Activity::None,
            Role::Stream => {
                let (context, feed, monitor) = (Arc::clone(&self.context), Arc::clone(&key), Arc::clone(&monitor));
                let run = async move { match stream::run(&context, feed, &monitor).await {} };
                Activity::Task(self.tasks.spawn(reporting(Arc::clone(&key), run)))
            }
            Role::Schedule | Role::Orphan => {
                self.timers.insert((first_run_ms, Arc::clone(&key)));
                Activity::Timer(first_run_ms)
            }
        };
        self.slots.insert(key, Slot { revision, secrets, subject, role, monitor, activity });
    }

    fn start_due(&mut self) {
        let now = clock::unix_ms();
        while self.timers.first().is_some_and(|(due, _)| *due <= now)
            && let Ok(permit) = Arc::clone(&self.runs).try_acquire_owned()
            && let Some((_, key)) = self.timers.pop_first()
            && let Some(slot) = self.slots.get_mut(&key)
        {
            if slot.role == Role::Stream {
                // Its task panicked. Without a slot it is loaded like a new feed.
                self.adopt(Arc::clone(&key), None);
                self.outdated.insert(key);
                continue;
            }
            let (context, feed, monitor) = (Arc::clone(&self.context), Arc::clone(&key), Arc::clone(&slot.monitor));
            let run = async move {
                let _permit = permit;
                schedule::run(&context, feed, &monitor).await
            };
            slot.activity = Activity::Task(self.tasks.spawn(reporting(key, run)));
        }
    }

    fn task_ended(&mut self, id: Id, (key, next_run_ms): (Key, Option<u64>)) {
        let is_current = |slot: &&mut Slot| matches!(&slot.activity, Activity::Task(task) if task.id() == id);
        let Some(slot) = self.slots.get_mut(&key).filter(is_current) else { return };
        slot.activity = next_run_ms.map_or(Activity::None, Activity::Timer);
        self.timers.extend(next_run_ms.map(|due| (due, key)));
    }
}

/// Pairs the time of a feed's next run with its key.
async fn reporting(key: Key, run: impl Future<Output = Option<u64>>) -> (Key, Option<u64>) {
    let next_run_ms = FEEDS.isolate(&key, run).await;
    (key, next_run_ms.unwrap_or_else(|| Some(after(PANIC_RETRY))))
}

/// Whether there is any feed, and the keys of those assigned to this node. Blocking.
fn scan(context: &Context, placement: &Placement) -> Result<(bool, HashSet<Key>), Unavailable> {
    let (mut has_feeds, mut assigned) = (false, HashSet::new());
    context.groups.store().meta().visit_documents(Table::FEEDS, "", &mut |key, _| {
        has_feeds = true;
        if placement.owner(&key) == Some(context.groups.node()) {
            assigned.insert(Key::from(key));
        }
        ControlFlow::Continue(())
    })?;
    Ok((has_feeds, assigned))
}

/// `None` if the feed was deleted. Blocking.
fn plan(context: &Context, key: &str) -> Result<Option<Plan>, Unavailable> {
    let Some(loaded) = context.load(key)? else { return Ok(None) };
    let subscription = &loaded.subscription;
    let owner = context.owner_of(&loaded)?;
    let subject = match &owner {
        Owner::Allowed(identity) => Some(identity.subject.as_str().into()),
        Owner::Blocked | Owner::Deleted => None,
    };
    let (role, first_run_ms) = match (owner, loaded.source.delivery()) {
        (Owner::Deleted, _) => (Role::Orphan, 0),
        _ if subscription.disabled.is_some() => (Role::Idle(State::Disabled), 0),
        (Owner::Blocked, _) => (Role::Idle(State::Suspended), 0),
        // `adopt` reports the failure, and a change of the secret leads to a new plan.
        _ if secrets::problem(&loaded.secrets).is_some() => (Role::Idle(State::Connecting), 0),
        (Owner::Allowed(_), Delivery::Push) => (Role::Idle(State::Active), 0),
        (Owner::Allowed(_), Delivery::Stream) => (Role::Stream, 0),
        (Owner::Allowed(_), Delivery::Schedule(ticks)) => {
            (Role::Schedule, schedule::first_run(context, &loaded, ticks)?)
        }
    };
    let namespace = loaded.spec().namespace();
    let secrets =
        loaded.secrets.iter().map(|used| (format!("{namespace}/{}", used.name), used.state.clone())).collect();
    Ok(Some(Plan { revision: loaded.revision, secrets, source: loaded.source, subject, role, first_run_ms }))
}
