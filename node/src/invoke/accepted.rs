//! Work that was answered with 202: durable first ([`acceptance`]), then placed by its owner, started at most once, ended in exactly
//! one record.
//!
//! The owner keeps ids only; what to run is read back when a container is held for it.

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
    in_flight::Hold,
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
pub(super) struct Mine {
    waiting: Waiting,
    hold: Hold,
}

/// The session in which accepted work begins here, and what ends it with the session.
struct Session {
    id: SessionId,
    end: CancellationToken,
}

/// A container goes on with one action's accepted work for so many times as long as its start took before it is offered to
/// others. Where actions wait for each other's memory, starts would cost more than the activations.
const STARTS: u32 = 4;
/// But not for less than this …
const SHORT_TURN: Duration = Duration::from_millis(250);
/// … nor for more.
const LONG_TURN: Duration = Duration::from_secs(5);

/// What becomes of accepted work that does not run here: its record, or it stays in its shard, for others or the next session.
type Ended = Option<Box<Activation>>;

fn without_container(work: &AcceptedWork, action: &ResolvedAction, error: &AcquireError) -> Ended {
    no_container(work, error).map(|response| Box::new(never_ran(work, action, response)))
}

/// A container that has just run accepted work, and goes on with it.
struct Held {
    key: PoolKey,
    lease: Lease,
    turn: Turn,
}

fn give_back(held: Option<Held>) {
    if let Some(held) = held {
        if held.lease.initialized {
            held.lease.give_back()
        } else {
            held.lease.hand_back()
        }
        // Behind it, so that who asks next finds it.
        drop(held.turn);
    }
}

/// Waits for `answer`. The container `held` is for others meanwhile if that takes long, as it does while nobody leads.
async fn lend_while<T>(held: Option<Held>, answer: impl Future<Output = T>) -> (T, Option<Held>) {
    let mut answer = std::pin::pin!(answer);
    if held.is_some() {
        match tokio::time::timeout(PROPOSE_TIMEOUT, &mut answer).await {
            Ok(answer) => return (answer, held),
            Err(_elapsed) => give_back(held),
        }
    }
    (answer.await, None)
}

/// A container's time with the accepted work of one action. When the last ends, another container is asked for what waits.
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

/// The task that asks for a container.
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
    /// Places what `inbox` brings, beside new work: what earlier sessions of this node and others left. Ends when nothing is
    /// placed any more.
    pub async fn take_over(self, inbox: Inbox) {
        loop {
            let assigned = tokio::select! {
                biased;
                () = self.0.stopping.cancelled() => return,
                assigned = inbox.next() => assigned,
            };
            // Beside what comes after it: its shard may have no leader now.
            let invoker = self.clone();
            self.background(async move { invoker.place_all(assigned).await });
        }
    }

    /// Payloads are read one by one, and only to learn which action each is for.
    async fn place_all(&self, assigned: Vec<Waiting>) {
        for waiting in assigned {
            let Some(hold) = self.0.in_hand.take(waiting) else { continue };
            if self.is_stopping() {
                // In hand once, it is released.
                continue;
            }
            if let Some(work) = self.read(waiting).await {
                self.enqueue((work.namespace, work.action), Mine { waiting, hold });
            }
        }
    }

    /// Gives back to their shards what this node owns and will not start any more, for others to run; for ever, as more may come.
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
        // Beside what comes after it: its shard may have no leader now.
        let mut releasing = FuturesUnordered::new();
        let mut look = tokio::time::interval(FULL_PAUSE);
        loop {
            tokio::select! {
                _ = look.tick() => releasing.extend(self.0.in_hand.release().into_iter().map(release)),
                Some(()) = releasing.next() => {}
            }
        }
    }

    /// The cluster gave this node up for lost: what it had accepted is others' now, and ends here at once. Nothing begins until
    /// there is another session.
    pub fn end_session(&self) {
        self.0.session_end.lock().cancel();
        // It would only get containers to hear that it may not start.
        drop(self.0.accepted.take_all());
    }

    /// Another session was opened.
    pub fn begin_session(&self) {
        *self.0.session_end.lock() = CancellationToken::new();
    }

    /// `None` while there is none.
    fn session(&self) -> Option<Session> {
        // The end first: if it is that of an earlier session, it has come by now.
        let end = self.0.session_end.lock().clone();
        let id = self.0.parts.groups.session()?;
        (!end.is_cancelled()).then_some(Session { id, end })
    }

    fn enqueue(&self, key: QueueKey, mine: Mine) {
        let Pushed { ask, watch } = self.0.accepted.push(&key, mine, Instant::now());
        if ask {
            self.ask(key.clone());
        }
        if watch {
            let invoker = self.clone();
            self.background(async move { invoker.watch(key).await });
        }
    }

    /// Sees to it that what waits under `key` has containers enough, until nothing waits.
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

    /// Finds a container for what waits under `key`, which then goes on with it.
    fn ask(&self, key: QueueKey) {
        let asking = Asking { invoker: self.clone(), key };
        self.background(async move {
            let Asking { invoker, key } = &asking;
            while let Some(mine) = invoker.0.accepted.next(key) {
                if invoker.is_stopping() || invoker.place(key, mine, None).await {
                    return;
                }
            }
        });
    }

    fn background(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.0.tasks.spawn_on(work, &self.0.parts.background);
    }

    /// Reads what `mine` runs and starts it, on the container `held` or else on one that it gets for it. The run goes
    /// on beside. False: it does not run here.
    async fn place(&self, key: &QueueKey, mine: Mine, held: Option<Held>) -> bool {
        let (work, held) = lend_while(held, self.read(mine.waiting)).await;
        match work {
            Some(work) => in_transaction(transaction(&work), self.place_work(key, mine, work, held)).await,
            None => {
                give_back(held);
                false
            }
        }
    }

    async fn place_work(&self, key: &QueueKey, mine: Mine, work: AcceptedWork, held: Option<Held>) -> bool {
        let (action, held) = lend_while(held, self.resolve(key, &work)).await;
        let action = match action {
            Ok(action) => action,
            Err(ended) => {
                give_back(held);
                self.end_unstarted(&work, ended, mine).await;
                return false;
            }
        };
        let held = match held {
            Some(held) if held.key == pool_key(&work, &action) => held,
            // The action was updated meanwhile.
            other => {
                give_back(other);
                let leave = || async { self.start_elsewhere(mine.waiting, &work, &action).await.then_some(()) };
                if leave().await.is_some() {
                    return false;
                }
                match self.stand_in_line(&work, &action, || self.acquire(&work, &action), leave).await {
                    Waited::Left(()) => return false,
                    Waited::Here(Ok(held)) => held,
                    Waited::Here(Err(ended)) => {
                        self.end_unstarted(&work, ended, mine).await;
                        return false;
                    }
                }
            }
        };
        self.start(mine, work, action, held).await
    }

    /// Starts work that another node owns, or says why not.
    pub(super) async fn start_for_owner(
        &self,
        waiting: Waiting,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        deadline: Instant,
    ) -> RunOutcome {
        let Some(hold) = self.0.in_hand.take(waiting) else { return RunOutcome::Bounced };
        if self.space().is_short() {
            return RunOutcome::Bounced;
        }
        let pools = &self.0.parts.pools;
        let acquire = || pools.acquire(need(pools, &work, &action), Some(deadline));
        // It leaves by way of its owner.
        let held = match self.stand_in_line(&work, &action, acquire, || async { Some(()) }).await {
            Waited::Here(Ok(lease)) => self.hold(&work, &action, lease),
            Waited::Here(Err(_)) => return RunOutcome::Bounced,
            Waited::Left(()) => return RunOutcome::Elsewhere,
        };
        if self.start(Mine { waiting, hold }, work, action, held).await {
            RunOutcome::Started
        } else {
            RunOutcome::Bounced
        }
    }

    fn hold(&self, work: &AcceptedWork, action: &ResolvedAction, lease: Lease) -> Held {
        let turn = Turn::begin(self, (work.namespace.clone(), work.action.clone()));
        Held { key: pool_key(work, action), lease, turn }
    }

    /// Runs work on the container `held`, beside, if its shard grants the start. False: it does not run here.
    async fn start(&self, mine: Mine, work: AcceptedWork, action: Arc<ResolvedAction>, held: Held) -> bool {
        let Mine { waiting, hold } = mine;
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
            // Nobody else may run it any more, so it gets one also while this node stops.
            None => match self.container_and_room(&work, &action).await {
                Ok(lease) => self.hold(&work, &action, lease),
                Err(error) => {
                    self.end(&work, without_container(&work, &action, &error), hold).await;
                    return false;
                }
            },
        };
        self.run_beside(work, action, held, hold, session);
        true
    }

    /// The session in which `waiting` may run; `None`: it may not.
    async fn may_start(&self, waiting: Waiting) -> Option<Session> {
        tokio::select! {
            granted = self.ask_to_start(waiting) => granted,
            // Its shard has no leader. Should it be granted after all, the work is recorded as lost.
            () = self.given_up() => None,
        }
    }

    async fn ask_to_start(&self, waiting: Waiting) -> Option<Session> {
        let session = loop {
            match self.session() {
                Some(session) => break session,
                // The next is being opened, and may own this work.
                None => tokio::time::sleep(FULL_PAUSE).await,
            }
        };
        let groups = &self.0.parts.groups;
        let granted = lifecycle::may_start(groups, waiting.shard, waiting.id, session.id, waiting.attempt).await;
        granted.then_some(session)
    }

    /// Waits until this node stops, and has waited for a leader in vain.
    async fn given_up(&self) {
        self.0.stopping.cancelled().await;
        tokio::time::sleep(LAST_PATIENCE).await;
    }

    /// The action that `work` runs, if it still can.
    async fn resolve(&self, key: &QueueKey, work: &AcceptedWork) -> Result<Arc<ResolvedAction>, Ended> {
        // The latest revision runs, whatever it was when the work was accepted. This node may have been away since.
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
    async fn acquire(&self, work: &AcceptedWork, action: &ResolvedAction) -> Result<Held, Ended> {
        let asked = tokio::select! {
            biased;
            // Nothing is started for what will not run.
            () = self.0.stopping.cancelled() => return Err(None),
            asked = self.container_and_room(work, action) => asked,
        };
        match asked {
            Ok(lease) => Ok(self.hold(work, action, lease)),
            Err(error) => Err(without_container(work, action, &error)),
        }
    }

    /// A container, once there is room for the record, too. Whoever needs none may have the container until then.
    async fn container_and_room(&self, work: &AcceptedWork, action: &ResolvedAction) -> Result<Lease, AcquireError> {
        loop {
            self.space().room().await;
            let lease = self.container(work, action).await?;
            if !self.space().was_short() {
                return Ok(lease);
            }
            lease.give_back();
        }
    }

    /// What `waiting` runs; `None`: it is over, as a fence or its own record ended it.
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

    fn run_beside(&self, work: AcceptedWork, action: Arc<ResolvedAction>, held: Held, hold: Hold, session: Session) {
        hold.begins();
        let invoker = self.clone();
        let run = async move {
            let id = work.activation_id;
            let run = invoker.run_started(work, action, held, hold);
            // Dropped, it takes its container along.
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
    async fn run_started(&self, work: AcceptedWork, action: Arc<ResolvedAction>, held: Held, hold: Hold) {
        if self.0.parts.keys.is_blocked(&work.subject) {
            give_back(Some(held));
            let response = failure(ActivationStatus::ApplicationError, messages::NAMESPACE_BLACKLISTED);
            let record = record::fallback(&work, Some(action.action.version), response, clock::unix_ms());
            return self.end(&work, Some(Box::new(record)), hold).await;
        }
        let Held { key, lease, turn } = held;
        let ran = run::run(self, &work, &action, lease).await;
        let Ran { response, times, used } = ran;
        let store = self.stores(self.0.parts.config.store_accepted, &work, &response);
        let record = Arc::new(record::record(&work, &action, response, &times));
        let free = |lease| self.pass_on(Held { key, lease, turn });
        run::end(self, used, record, &action, Ending { accepted: true, store }, free, hold).await;
    }

    /// The container takes what waits next for the same action, until its turn is over.
    fn pass_on(&self, held: Held) {
        let turn = (STARTS * held.lease.start_took).clamp(SHORT_TURN, LONG_TURN);
        let over = held.turn.since.elapsed() >= turn || self.is_draining() || self.space().was_short();
        match if over { None } else { self.0.accepted.next(&held.turn.key) } {
            Some(mine) => {
                let invoker = self.clone();
                let key = held.turn.key.clone();
                // Boxed: each run ends by beginning the next.
                let next: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move {
                    invoker.place(&key, mine, Some(held)).await;
                });
                self.background(next);
            }
            None => give_back(Some(held)),
        }
    }

    /// Ends `work` without a run. It stays in this node's hand until its record is written: else it could come back and run.
    async fn end(&self, work: &AcceptedWork, ended: Ended, hold: Hold) {
        let Some(record) = ended else { return };
        hold.begins();
        self.0.parts.metrics.ended(&record);
        let store = !self.0.parts.keys.is_blocked(&work.subject)
            && self.stores(self.0.parts.config.store_accepted, work, &record.response);
        if let Some(place) = self.0.parts.records.place(&record, true).await {
            self.0.parts.records.finish(Arc::new(*record), store, place, hold).await;
        }
    }

    /// The same for work whose start is not granted yet: another may run it by now.
    async fn end_unstarted(&self, work: &AcceptedWork, ended: Ended, Mine { waiting, hold }: Mine) {
        if ended.is_some() && self.may_start(waiting).await.is_some() {
            self.end(work, ended, hold).await;
        }
    }
}
