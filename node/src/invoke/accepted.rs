//! Activations answered with 202. Each is persisted ([`acceptance`]), scheduled by its owner, started at most once and
//! finished with exactly one record.
//!
//! The owner queues only ids and reads the payload back from the shard when it schedules the activation.

mod acceptance;

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use protocol::{
    Activation, ActivationStatus, SessionId, codec,
    command::{AcceptedWork, ShardOp},
    messages,
    peer::invoke::RunOutcome,
};
use tokio_util::sync::CancellationToken;
use whisp_base::clock;
use whisp_cluster::{
    raft::PROPOSE_TIMEOUT,
    sessions::{lifecycle, lifecycle::Waiting, recovery::Inbox},
};
use whisp_containers::{AcquireError, Lease, PoolKey};

use super::{
    FULL_PAUSE, Invoker,
    container_wait::Waited,
    failure,
    in_flight::ClaimGuard,
    need, never_ran, no_container, pool_key,
    queues::{Look, Pushed, QueueKey},
    run,
    run::{Ending, Ran},
    transaction,
};
use crate::{
    activations::{record, store::LAST_PATIENCE},
    entities::{EntityError, resolved::ResolvedAction},
    telemetry::{in_this_transaction, in_transaction},
};

/// Accepted work that this process is to run.
pub(super) struct OwnedActivation {
    waiting: Waiting,
    claim: ClaimGuard,
}

/// The session in which accepted work starts, and the token that cancels the work when the session ends.
struct Session {
    id: SessionId,
    end: CancellationToken,
}

/// A container serves one action's queue for this multiple of its startup time before it is released. Otherwise, when
/// actions compete for memory, cold starts would cost more than the activations.
const STARTS: u32 = 4;
/// Lower bound of a container's turn.
const SHORT_TURN: Duration = Duration::from_millis(250);
/// Upper bound of a container's turn.
const LONG_TURN: Duration = Duration::from_secs(5);

/// The record of accepted work that does not run here. `None` leaves the work in its shard for another node or session.
type Ended = Option<Box<Activation>>;

fn without_container(work: &AcceptedWork, action: &ResolvedAction, error: &AcquireError) -> Ended {
    no_container(work, error).map(|response| Box::new(never_ran(work, action, response)))
}

/// A container reserved for one action's accepted work.
struct ReservedContainer {
    key: PoolKey,
    lease: Lease,
    turn: Turn,
}

fn give_back(held: Option<ReservedContainer>) {
    if let Some(held) = held {
        if held.lease.initialized {
            held.lease.give_back()
        } else {
            held.lease.hand_back()
        }
        // End the turn after releasing the lease, so that the next request finds the container.
        drop(held.turn);
    }
}

/// Awaits `answer`, releasing the container `held` if that takes long, as it does without a leader.
async fn lend_while<T>(
    held: Option<ReservedContainer>,
    answer: impl Future<Output = T>,
) -> (T, Option<ReservedContainer>) {
    let mut answer = std::pin::pin!(answer);
    if held.is_some() {
        match tokio::time::timeout(PROPOSE_TIMEOUT, &mut answer).await {
            Ok(answer) => return (answer, held),
            Err(_elapsed) => give_back(held),
        }
    }
    (answer.await, None)
}

/// A container's time slice on one action's queue. When the last turn ends, another container is requested for the
/// remaining work.
struct Turn {
    invoker: Invoker,
    key: QueueKey,
    since: Instant,
}

impl Turn {
    fn begin(invoker: &Invoker, key: QueueKey) -> Self {
        invoker.0.accepted.serves(&key);
        Self { invoker: invoker.clone(), key, since: Instant::now() }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.invoker.0.accepted.served(&self.key) && !self.invoker.is_stopping() {
            self.invoker.ask(self.key.clone());
        }
    }
}

/// The guard of a task that is acquiring a container.
struct Asking {
    invoker: Invoker,
    key: QueueKey,
}

impl Drop for Asking {
    fn drop(&mut self) {
        if self.invoker.0.accepted.asked(&self.key) && !self.invoker.is_stopping() {
            self.invoker.ask(self.key.clone());
        }
    }
}

impl Invoker {
    /// Schedules work from `inbox`, which ended sessions of this node or others left behind. Returns when scheduling
    /// stops.
    pub async fn take_over(self, inbox: Inbox) {
        loop {
            let assigned = tokio::select! {
                biased;
                () = self.0.stopping.cancelled() => return,
                assigned = inbox.next() => assigned,
            };
            // Use a separate task, so that a leaderless shard does not block later batches.
            let invoker = self.clone();
            self.background(async move { invoker.place_all(assigned).await });
        }
    }

    /// Payloads are read one by one, and only to learn which action each is for.
    async fn place_all(&self, assigned: Vec<Waiting>) {
        for waiting in assigned {
            let Some(claim) = self.0.in_flight.take(waiting) else { continue };
            if self.is_stopping() {
                // The claim above is enough for `release_waiting` to release the work.
                continue;
            }
            if let Some(work) = self.read(waiting).await {
                self.enqueue((work.namespace, work.action), OwnedActivation { waiting, claim });
            }
        }
    }

    /// Releases this node's unstarted activations to their shards for other nodes to run. Never returns, as more may
    /// arrive.
    pub async fn release_waiting(&self) -> Infallible {
        let groups = &self.0.parts.groups;
        let release = |Waiting { id, shard, attempt }| async move {
            let Some(session) = groups.session() else { return };
            if let Err(error) = groups.insist_shard(shard, ShardOp::Release { id, session, attempt }).await {
                tracing::warn!(
                    activation_id = %id,
                    %error,
                    "failed to release activation; it stays queued until this node's session ends"
                );
            }
        };
        // Release concurrently, so that a leaderless shard does not block the others.
        let mut releasing = FuturesUnordered::new();
        let mut look = tokio::time::interval(FULL_PAUSE);
        loop {
            tokio::select! {
                _ = look.tick() => releasing.extend(self.0.in_flight.release().into_iter().map(release)),
                Some(()) = releasing.next() => {}
            }
        }
    }

    /// Handles session expiry: aborts accepted work, which this node no longer owns. None starts until a new session
    /// opens.
    pub fn end_session(&self) {
        self.0.session_end.lock().cancel();
        // Queued work would acquire containers only to have its start denied.
        drop(self.0.accepted.take_all());
    }

    /// Another session was opened.
    pub fn begin_session(&self) {
        *self.0.session_end.lock() = CancellationToken::new();
    }

    /// `None` while there is none.
    fn session(&self) -> Option<Session> {
        // Read the token first: if it belongs to an earlier session, it is cancelled by the time of the check.
        let end = self.0.session_end.lock().clone();
        let id = self.0.parts.groups.session()?;
        (!end.is_cancelled()).then_some(Session { id, end })
    }

    fn enqueue(&self, key: QueueKey, owned: OwnedActivation) {
        let Pushed { ask, watch } = self.0.accepted.push(&key, owned, Instant::now());
        if ask {
            self.ask(key.clone());
        }
        if watch {
            let invoker = self.clone();
            self.background(async move { invoker.watch(key).await });
        }
    }

    /// Requests containers as needed until the queue of `key` is empty.
    async fn watch(self, key: QueueKey) {
        while let Look::Ask(more, again) = self.0.accepted.look(&key, Instant::now()) {
            (0..more).for_each(|_| self.ask(key.clone()));
            tokio::select! {
                biased;
                () = self.0.stopping.cancelled() => return,
                () = tokio::time::sleep_until(again.into()) => {}
            }
        }
    }

    /// Spawns a task that acquires one container for the queue of `key`.
    fn ask(&self, key: QueueKey) {
        let asking = Asking { invoker: self.clone(), key };
        self.background(async move {
            let Asking { invoker, key } = &asking;
            while let Some(owned) = invoker.0.accepted.next(key) {
                if invoker.is_stopping() || invoker.place(key, owned, None).await {
                    return;
                }
            }
        });
    }

    fn background(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.0.tasks.spawn_on(work, &self.0.parts.background);
    }

    /// Reads the payload of `owned` and starts it in the background, on `held` or a newly acquired container. Returns
    /// false if it does not run here.
    async fn place(&self, key: &QueueKey, owned: OwnedActivation, held: Option<ReservedContainer>) -> bool {
        let (work, held) = lend_while(held, self.read(owned.waiting)).await;
        match work {
            Some(work) => in_transaction(transaction(&work), self.place_work(key, owned, work, held)).await,
            None => {
                give_back(held);
                false
            }
        }
    }

    async fn place_work(
        &self,
        key: &QueueKey,
        owned: OwnedActivation,
        work: AcceptedWork,
        held: Option<ReservedContainer>,
    ) -> bool {
        let (action, held) = lend_while(held, self.resolve(key, &work)).await;
        let action = match action {
            Ok(action) => action,
            Err(ended) => {
                give_back(held);
                self.end_unstarted(&work, ended, owned).await;
                return false;
            }
        };
        let held = match held {
            Some(held) if held.key == pool_key(&work, &action) => held,
            // The action was updated meanwhile.
            other => {
                give_back(other);
                let leave = || async { self.start_elsewhere(owned.waiting, &work, &action).await.then_some(()) };
                if leave().await.is_some() {
                    return false;
                }
                match self.acquire_or_forward(&work, &action, || self.acquire(&work, &action), leave).await {
                    Waited::Left(()) => return false,
                    Waited::Here(Ok(held)) => held,
                    Waited::Here(Err(ended)) => {
                        self.end_unstarted(&work, ended, owned).await;
                        return false;
                    }
                }
            }
        };
        self.start(owned, work, action, held).await
    }

    /// Starts work that another node owns, or says why not.
    pub(super) async fn start_for_owner(
        &self,
        waiting: Waiting,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        deadline: Instant,
    ) -> RunOutcome {
        let Some(claim) = self.0.in_flight.take(waiting) else { return RunOutcome::Bounced };
        if self.space().is_short() {
            return RunOutcome::Bounced;
        }
        let pools = &self.0.parts.pools;
        let acquire = || pools.acquire(need(pools, &work, &action), Some(deadline));
        // Only the owner can move the work to another node.
        let held = match self.acquire_or_forward(&work, &action, acquire, || async { Some(()) }).await {
            Waited::Here(Ok(lease)) => self.reserve(&work, &action, lease),
            Waited::Here(Err(_)) => return RunOutcome::Bounced,
            Waited::Left(()) => return RunOutcome::Elsewhere,
        };
        if self.start(OwnedActivation { waiting, claim }, work, action, held).await {
            RunOutcome::Started
        } else {
            RunOutcome::Bounced
        }
    }

    fn reserve(&self, work: &AcceptedWork, action: &ResolvedAction, lease: Lease) -> ReservedContainer {
        let turn = Turn::begin(self, (work.namespace.clone(), work.action.clone()));
        ReservedContainer { key: pool_key(work, action), lease, turn }
    }

    /// Runs the work on `held` in the background if its shard grants the start. Returns false if it does not run here.
    async fn start(
        &self,
        owned: OwnedActivation,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        held: ReservedContainer,
    ) -> bool {
        let OwnedActivation { waiting, claim } = owned;
        if self.is_stopping() {
            give_back(Some(held));
            return false;
        }
        let (granted, held) = lend_while(Some(held), self.may_start(waiting)).await;
        let Some(session) = granted else {
            tracing::info!(activation_id = %waiting.id, "activation not started: reassigned or already finished");
            give_back(held);
            return false;
        };
        let held = match held {
            Some(held) => held,
            // No other node may run the work now, so acquire a container even during shutdown.
            None => match self.container_and_disk_space(&work, &action).await {
                Ok(lease) => self.reserve(&work, &action, lease),
                Err(error) => {
                    self.end(&work, without_container(&work, &action, &error), claim).await;
                    return false;
                }
            },
        };
        self.spawn_run(work, action, held, claim, session);
        true
    }

    /// The session in which `waiting` may run; `None`: it may not.
    async fn may_start(&self, waiting: Waiting) -> Option<Session> {
        tokio::select! {
            granted = self.ask_to_start(waiting) => granted,
            // The shard has no leader. If the start is granted later, the work is recorded as lost.
            () = self.given_up() => None,
        }
    }

    async fn ask_to_start(&self, waiting: Waiting) -> Option<Session> {
        let session = loop {
            match self.session() {
                Some(session) => break session,
                // The next session is being opened and may own this work.
                None => tokio::time::sleep(FULL_PAUSE).await,
            }
        };
        let groups = &self.0.parts.groups;
        let granted = lifecycle::may_start(groups, waiting.shard, waiting.id, session.id, waiting.attempt).await;
        granted.then_some(session)
    }

    /// Completes when shutdown has begun and the timeout for finding a leader has expired.
    async fn given_up(&self) {
        self.0.stopping.cancelled().await;
        tokio::time::sleep(LAST_PATIENCE).await;
    }

    /// The action that `work` runs, if it still can.
    async fn resolve(&self, key: &QueueKey, work: &AcceptedWork) -> Result<Arc<ResolvedAction>, Ended> {
        // Accepted work runs the latest revision. Catch up first: this node may have missed updates.
        while !self.0.parts.groups.knows_all(PROPOSE_TIMEOUT).await {
            if self.is_stopping() {
                return Err(None);
            }
            tokio::time::sleep(FULL_PAUSE).await;
        }
        let record = match self.0.parts.entities.action(&key.1, work.binding.as_ref()).await {
            Ok(Some(action)) => match self.beyond_limits(work, &action) {
                None => return Ok(action),
                Some(record) => record,
            },
            Ok(None) => {
                let response = failure(ActivationStatus::ApplicationError, messages::ACTION_REMOVED);
                record::fallback(work, None, response, clock::unix_ms())
            }
            Err(error) => {
                tracing::error!(activation_id = %work.activation_id, %error, "failed to read action");
                let text = match error {
                    EntityError::Refused(..) | EntityError::Corrupted(_) => messages::ACTION_VERSION_MISMATCH,
                    _ => messages::ACTION_FETCH_ERROR,
                };
                let response = failure(ActivationStatus::WhiskError, text);
                record::fallback(work, None, response, clock::unix_ms())
            }
        };
        Err(Some(Box::new(record)))
    }

    /// A container for `work`, however long it takes.
    async fn acquire(&self, work: &AcceptedWork, action: &ResolvedAction) -> Result<ReservedContainer, Ended> {
        let asked = tokio::select! {
            biased;
            // Do not start a container for work that will not run.
            () = self.0.stopping.cancelled() => return Err(None),
            asked = self.container_and_disk_space(work, action) => asked,
        };
        match asked {
            Ok(lease) => Ok(self.reserve(work, action, lease)),
            Err(error) => Err(without_container(work, action, &error)),
        }
    }

    /// Acquires a container once there is disk space for the record. Until then containers stay available to calls that
    /// need no space.
    async fn container_and_disk_space(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
    ) -> Result<Lease, AcquireError> {
        loop {
            self.space().room().await;
            let lease = self.container(work, action).await?;
            if !self.space().was_short() {
                return Ok(lease);
            }
            lease.give_back();
        }
    }

    /// Reads the payload of `waiting`. Returns `None` if it is unreadable, or the activation has finished or was
    /// fenced.
    async fn read(&self, waiting: Waiting) -> Option<AcceptedWork> {
        loop {
            match self.0.parts.groups.accepted_work(waiting.shard, waiting.id).await {
                Ok(work) => match codec::decode(&work?) {
                    Ok(work) => return Some(work),
                    Err(error) => {
                        tracing::error!(activation_id = %waiting.id, %error, "failed to read accepted activation");
                        return None;
                    }
                },
                Err(error) if error.may_pass() && !self.is_stopping() => tokio::time::sleep(FULL_PAUSE).await,
                Err(error) => {
                    tracing::error!(activation_id = %waiting.id, %error, "failed to read accepted activation");
                    return None;
                }
            }
        }
    }

    fn spawn_run(
        &self,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        held: ReservedContainer,
        claim: ClaimGuard,
        session: Session,
    ) {
        claim.begins();
        let invoker = self.clone();
        let run = async move {
            let id = work.activation_id;
            let run = invoker.run_started(work, action, held, claim);
            // Cancelling the run destroys its container.
            if session.end.run_until_cancelled(run).await.is_none() {
                tracing::warn!(
                    activation_id = %id,
                    "activation aborted: the cluster recorded it as lost with this node"
                );
            }
        };
        self.background(in_this_transaction(run));
    }

    /// Runs work whose start is committed.
    async fn run_started(
        &self,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        held: ReservedContainer,
        claim: ClaimGuard,
    ) {
        if self.0.parts.keys.is_blocked(&work.subject) {
            give_back(Some(held));
            let response = failure(ActivationStatus::ApplicationError, messages::NAMESPACE_BLACKLISTED);
            let record = record::fallback(&work, Some(action.action.version), response, clock::unix_ms());
            return self.end(&work, Some(Box::new(record)), claim).await;
        }
        let ReservedContainer { key, lease, turn } = held;
        let ran = run::run(self, &work, &action, lease).await;
        let Ran { response, times, used } = ran;
        let store = self.stores(self.0.parts.config.store_accepted, &work, &response);
        let record = Arc::new(record::record(&work, &action, response, &times));
        let free = |lease| self.pass_on(ReservedContainer { key, lease, turn });
        run::end(self, used, record, &action, Ending { accepted: true, store }, free, claim).await;
    }

    /// Reuses the container for the action's next queued activation, unless its turn is over.
    fn pass_on(&self, held: ReservedContainer) {
        let turn = (STARTS * held.lease.start_took).clamp(SHORT_TURN, LONG_TURN);
        let over = held.turn.since.elapsed() >= turn || self.is_draining() || self.space().was_short();
        match if over { None } else { self.0.accepted.next(&held.turn.key) } {
            Some(owned) => {
                let invoker = self.clone();
                let key = held.turn.key.clone();
                // Boxed: each run ends by beginning the next.
                let next: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move {
                    invoker.place(&key, owned, Some(held)).await;
                });
                self.background(next);
            }
            None => give_back(Some(held)),
        }
    }

    /// Finishes `work` without running it. The claim lasts until the record is written, so that a redelivery cannot run
    /// it.
    async fn end(&self, work: &AcceptedWork, ended: Ended, claim: ClaimGuard) {
        let Some(record) = ended else { return };
        claim.begins();
        self.0.parts.metrics.ended(&record);
        let store = !self.0.parts.keys.is_blocked(&work.subject)
            && self.stores(self.0.parts.config.store_accepted, work, &record.response);
        if let Some(place) = self.0.parts.records.place(&record, true).await {
            self.0.parts.records.finish(Arc::new(*record), store, place, claim).await;
        }
    }

    /// Like [`Self::end`], but first obtains the start grant, because another node may be running the work.
    async fn end_unstarted(
        &self,
        work: &AcceptedWork,
        ended: Ended,
        OwnedActivation { waiting, claim }: OwnedActivation,
    ) {
        if ended.is_some() && self.may_start(waiting).await.is_some() {
            self.end(work, ended, claim).await;
        }
    }
}
