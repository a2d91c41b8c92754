//! Unpacks a new version's code and dependencies and installs its toolchains before its first call (decision 0025).
//!
//! Every node learns of new versions from the changes of `meta`, so the nodes need not coordinate. Nothing is retried,
//! because a cold start does whatever is left, and reports a failure to its caller.

mod queue;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use protocol::{
    ByteSize, FullyQualifiedName,
    app::{App, Form},
    built::BuildRecord,
    command::MetaKey,
    entity::{Action, Entity, Exec},
};
use raft_store::MetaChange;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use whisp_base::{background::loops::PREFETCH, clock, metrics::list, task::boxed};
use whisp_cluster::entities::decode;
use whisp_containers::{
    backend::{Backend, PrefetchOutcome, PrefetchRequest},
    kinds::labels,
};

use self::queue::{Queue, TimeBudget};
use super::Invoker;
use crate::{built, context::Context};

/// A smaller archive adds little to a cold start.
const MIN_ARCHIVE: ByteSize = ByteSize::mib(1);
/// The most that prefetching delays the response to a `PUT`.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// A node that applies an older write is catching up.
const MAX_AGE_MS: u64 = 5 * 60_000;
/// A first call usually runs on the node that receives it, which can be any. Up to this many nodes all prefetch.
const SMALL_CLUSTER: usize = 5;

/// Prefetches one version at a time.
pub struct Prefetcher {
    invoker: Invoker,
    started_ms: u64,
    queue: Mutex<Queue<FullyQualifiedName>>,
    queued: Notify,
    done: Counter,
    skipped: Counter,
    failed: Counter,
}

impl Prefetcher {
    /// Watches for new versions until the node stops.
    pub fn start(invoker: &Invoker, backend: Arc<dyn Backend>, registry: &mut Registry) -> Arc<Self> {
        let outcomes = Family::<[(&'static str, &'static str); 1], Counter>::default();
        let counter = |outcome: &'static str| outcomes.get_or_create(&[("outcome", outcome)]).clone();
        let prefetcher = Arc::new(Self {
            invoker: invoker.clone(),
            started_ms: clock::unix_ms(),
            queue: Mutex::new(Queue::new()),
            queued: Notify::new(),
            done: counter("done"),
            skipped: counter("skipped"),
            failed: counter("failed"),
        });
        list::CODE_PREFETCHES.register(registry, outcomes);
        let (context, observer, worker) = (prefetcher.context(), Arc::clone(&prefetcher), Arc::clone(&prefetcher));
        context.groups.observe_meta(move |changes| changes.iter().for_each(|change| observer.observe(change)));
        PREFETCH.spawn(&context.background, (worker, backend), |(worker, backend)| async move {
            worker.context().stopping.run_until_cancelled(worker.run(&*backend)).await;
        });
        prefetcher
    }

    /// Prefetches a version that this node has just stored. Waits for a function, which may be called at once. An app's
    /// client waits for the rollout instead.
    #[boxed]
    pub async fn after_put(&self, action: &Action) {
        if !self.is_useful(action) {
            return;
        }
        let Some(finished) = self.enqueue(action) else { return };
        let name = action.fqn();
        // One namespace's archives must not delay the deployments of another.
        let is_behind_others = self.queue.lock().ahead_of(&name).any(|it| it.path.namespace != name.path.namespace);
        if !is_behind_others && !matches!(App::of(action), Ok(Some(_))) {
            let waiting = tokio::time::timeout(MAX_WAIT, finished.cancelled());
            self.context().stopping.run_until_cancelled(waiting).await;
        }
    }

    fn context(&self) -> &Context {
        &self.invoker.0.context
    }

    /// Runs within `apply`. A snapshot, as after a restore, is no `Put`.
    fn observe(&self, change: &MetaChange) {
        let MetaChange::Put { key: MetaKey::Entity(name), value, .. } = change else { return };
        let Ok(Entity::Action(action)) = decode(name, value) else { return };
        let is_new = action.updated_ms >= self.started_ms.max(clock::unix_ms().saturating_sub(MAX_AGE_MS));
        if is_new && self.is_useful(&action) && self.expects_calls(name) {
            self.enqueue(&action);
        }
    }

    fn is_useful(&self, action: &Action) -> bool {
        let context = self.context();
        is_slow_to_unpack(action)
            && !matches!(App::of(action), Ok(Some(App { form: Form::Static, .. })))
            && !context.is_draining()
            && context.members.runs_here(labels::built_label(action).as_deref().unwrap_or(action.exec.kind()))
    }

    fn expects_calls(&self, name: &FullyQualifiedName) -> bool {
        let (context, name) = (self.context(), name.to_string());
        let nodes = context.members.live().len() + 1;
        nodes <= SMALL_CLUSTER || context.pools.report().actions.iter().any(|pool| pool.action == name)
    }

    fn enqueue(&self, action: &Action) -> Option<CancellationToken> {
        let finished = self.queue.lock().push(action.fqn(), action.updated_ms);
        match finished {
            Some(_) => self.queued.notify_one(),
            None => self.skip(&action.fqn(), "the queue is full"),
        }
        finished
    }

    async fn run(&self, backend: &dyn Backend) {
        let mut budget = TimeBudget::new(Instant::now());
        loop {
            let next = self.queue.lock().pop();
            let Some(entry) = next else {
                self.queued.notified().await;
                continue;
            };
            let began = Instant::now();
            if budget.allows(began) {
                let outcome = PREFETCH.isolate(&entry.name, self.prefetch(backend, &entry.name)).await;
                let outcome = outcome.unwrap_or_else(|| Err("the action is set aside after a panic".to_owned()));
                budget.spend(began.elapsed());
                self.report(&entry.name, outcome, began.elapsed());
            } else {
                self.skip(&entry.name, "earlier deployments have used up the time for it");
            }
            entry.finished.cancel();
        }
    }

    /// Takes the newest version, because the action may have been updated or deleted while it was queued.
    async fn prefetch(&self, backend: &dyn Backend, name: &FullyQualifiedName) -> Result<PrefetchOutcome, String> {
        let entities = self.context().entities.clone();
        let newest = entities.action(name, None).await.map_err(|error| error.to_string())?;
        let Some(action) = newest.filter(|it| self.is_useful(&it.action)) else { return Ok(PrefetchOutcome::Unneeded) };
        if let Some(image) = whisp_plan::uploaded_image::UploadedImage::of(&action.action) {
            if image.node_architecture() != std::env::consts::ARCH {
                return Ok(PrefetchOutcome::Unneeded);
            }
            return backend.prefetch_image(image).await.map_err(|error| error.to_string());
        }
        let Some(code) = action.action.exec.code().cloned() else { return Ok(PrefetchOutcome::Unneeded) };
        let image = match &action.action.exec {
            Exec::Blackbox { image, .. } => Some(image.clone()),
            _ => None,
        };
        let (kind, is_app) = (action.action.exec.kind().to_owned(), action.app.is_some());
        let build = built::offer(&entities, &action);
        let read_code = async move {
            let bytes = entities.code(&action).await.map_err(|error| error.to_string())?;
            bytes.ok_or_else(|| "the version has no code".to_owned())
        };
        let request = PrefetchRequest { kind, image, is_app, code, read_code: read_code.boxed(), build };
        backend.prefetch(request).await.map_err(|error| error.to_string())
    }

    fn report(&self, action: &FullyQualifiedName, outcome: Result<PrefetchOutcome, String>, elapsed: Duration) {
        match outcome {
            Ok(PrefetchOutcome::Unneeded) => {}
            Ok(PrefetchOutcome::Done) => {
                tracing::info!(%action, elapsed_ms = elapsed.as_millis() as u64, "prefetched code");
                self.done.inc();
            }
            Ok(PrefetchOutcome::NoSpace) => self.skip(action, "the disk or the code cache is short of space"),
            Err(error) => {
                tracing::warn!(%action, error, "failed to prefetch code");
                self.failed.inc();
            }
        }
    }

    fn skip(&self, action: &FullyQualifiedName, reason: &str) {
        tracing::info!(%action, reason, "skipped prefetching code");
        self.skipped.inc();
    }
}

fn is_slow_to_unpack(action: &Action) -> bool {
    let has_more_than_code = |record: BuildRecord| {
        record.layer.is_some() || record.toolchains.iter().any(|pin| pin.at_runtime && !pin.packages.is_empty())
    };
    action.exec.code().is_some_and(|code| code.binary && code.size >= MIN_ARCHIVE.bytes())
        || built::has_large_files(action)
        || BuildRecord::of(action).is_some_and(has_more_than_code)
}
