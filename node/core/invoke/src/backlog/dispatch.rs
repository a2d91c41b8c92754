//! Performs the effects of the [`Machine`] for one accepted activation.

use std::{sync::Arc, time::Instant};

use futures_util::future::join;
use protocol::{NodeId, activation::Response, peer::invoke::RunOutcome, retry::RetryPolicy};
use whisp_base::clock;
use whisp_cluster::{
    raft::PROPOSE_TIMEOUT,
    sessions::{confirmation::GrantedStart, lifecycle, lifecycle::Waiting},
};
use whisp_containers::{
    AcquireError, Lease, PoolId,
    pool::Assignment,
    queue::{Lane, Origin, Redirect},
};
use whisp_entities::resolved::ResolvedAction;

use super::{
    Backlog, OwnedActivation, Session,
    execution::{Started, holds_key},
    items, key_rates,
    machine::{Effect, Event, Machine},
    payload::Loaded,
    queueing::{ReservedContainer, accepted_entry, release},
};
use crate::{
    FULL_PAUSE,
    error::recursion_failure,
    forwarding::{
        OwnedWork,
        support::{self, Attempts, Support},
    },
    job::{Job, never_ran, transaction},
    scheduler::Scheduled,
    shortage::no_container,
    start::{self, Facts, Verdict},
};
use whisp_logging::in_transaction;
use whisp_records::activations::record;

/// One activation on its way to its start.
pub(super) struct Dispatcher {
    backlog: Arc<Backlog>,
    machine: Machine<Session>,
    owned: OwnedActivation,
    job: Job,
    /// The policy under which the shard retries the work.
    policy: Option<RetryPolicy>,
    /// A container for the work. It is released during a long wait, as there is without a leader.
    held: Option<ReservedContainer>,
    answer: Option<QueueAnswer>,
    /// What the last decision found: see [`key_rates::interval_ms`].
    start_interval_ms: Option<u64>,
}

/// What the queue of `pool` has given the work instead of a container. It applies only while the work resolves to that pool.
pub(super) struct QueueAnswer {
    pub pool: PoolId,
    pub assignment: Assignment,
    /// Whether the node could create containers when the work was queued.
    pub could_create: bool,
}

impl Backlog {
    /// Reads the payload of `owned` and takes it to its start, on `held` if that container suits it, or else to its queue.
    pub(super) async fn dispatch(
        self: &Arc<Self>,
        owned: OwnedActivation,
        mut held: Option<ReservedContainer>,
        answer: Option<QueueAnswer>,
    ) -> Option<Started> {
        let loaded = self.gate(owned.waiting.shard).await_leader(&mut held, self.load(owned.waiting)).await;
        let Some(Loaded { job, policy, rejection }) = loaded else {
            release(held);
            return None;
        };
        // Work that has ended while it was queued counts neither as a start nor as a call.
        held.iter_mut().for_each(|held| held.lease.begin());
        let mut dispatcher =
            Dispatcher { policy, answer, ..Dispatcher::new(self, Machine::owned(None), owned, job, held) };
        let first = rejection.map_or(Effect::Decide, |rejection| dispatcher.machine.on(Event::Failed(rejection)));
        dispatcher.run(first).await
    }

    /// Starts work that the node `owner` owns, or says why not.
    pub async fn start_for_owner(
        self: &Arc<Self>,
        owner: Option<NodeId>,
        waiting: Waiting,
        job: Job,
        action: Arc<ResolvedAction>,
        deadline: Instant,
    ) -> RunOutcome {
        let Some(claim) = self.in_flight.take(waiting) else { return RunOutcome::Bounced };
        if self.context.space().is_short()
            || self.context.groups.is_cut_off_from(waiting.shard)
            || items::is_in_cooldown(self, &job)
        {
            return RunOutcome::Bounced;
        }
        // The shard also counts the end of a predecessor as an attempt.
        let lane = if waiting.attempt > 0 && !holds_key(&job) { Lane::Recovered } else { Lane::Accepted };
        let entry = accepted_entry(&job, waiting, lane, Origin::Peer);
        let assignment = match self.scheduler.wait(&job.work, &action, entry, deadline).await {
            Assignment::Recursion => Assignment::Refused(recursion_failure()),
            assignment => assignment,
        };
        let held = match assignment {
            Assignment::Container(lease) => {
                ReservedContainer { pool: self.context.pool_of(&lease, &job.work, &action), lease }
            }
            // An owner that does not run the action cannot reproduce the failure, and would offer the work forever.
            Assignment::Refused(error) if owner.is_some_and(|owner| self.context.hosts(&action).exclude(owner)) => {
                let Some(response) = no_container(&self.scheduler.shortages, &job.work, &action, &error) else {
                    return RunOutcome::Bounced;
                };
                let Some(session) = self.grant(waiting).await else { return RunOutcome::Bounced };
                let (backlog, rejection) = (Arc::clone(self), never_ran(&job.work, &action, response).into());
                self.context.spawn_in_transaction(async move { backlog.reject(job, rejection, claim, &session).await });
                return RunOutcome::Started;
            }
            // Only the owner can move the work to another node.
            Assignment::Redirect(Redirect::Peer(_)) => return RunOutcome::Elsewhere,
            Assignment::Redirect(_) | Assignment::Refused(_) | Assignment::Recursion => return RunOutcome::Bounced,
        };
        let owned = OwnedActivation::new(waiting, claim);
        // If the work has ended here, the shard denies the owner a start.
        match Dispatcher::new(self, Machine::offered(action), owned, job, Some(held)).run(Effect::Decide).await {
            Some(started) => {
                self.spawn_execution(started);
                RunOutcome::Started
            }
            None => RunOutcome::Bounced,
        }
    }

    /// The session in which `waiting` may start, or `None` if it may not.
    async fn grant(&self, waiting: Waiting) -> Option<Session> {
        let ask = async {
            // The next session may still be opening, and own this work.
            let session = self.next_session().await;
            lifecycle::may_start(&self.context.groups, waiting.shard, waiting.id, session.id, waiting.attempt)
                .await
                .then_some(session)
        };
        // If the start is granted after this node has given up, the work is recorded as lost.
        self.unless_given_up(ask).await.flatten()
    }

    /// Waits until this node has applied every acknowledged write. Returns false if it stops first.
    async fn catch_up(&self) -> bool {
        while !self.context.groups.knows_all(PROPOSE_TIMEOUT).await {
            if self.context.is_stopping() {
                return false;
            }
            tokio::time::sleep(FULL_PAUSE).await;
        }
        true
    }
}

impl Dispatcher {
    pub fn new(
        backlog: &Arc<Backlog>,
        machine: Machine<Session>,
        owned: OwnedActivation,
        job: Job,
        held: Option<ReservedContainer>,
    ) -> Self {
        Self {
            backlog: Arc::clone(backlog),
            machine,
            owned,
            job,
            policy: None,
            held,
            answer: None,
            start_interval_ms: None,
        }
    }

    pub fn with_policy(self, policy: Option<RetryPolicy>) -> Self {
        Self { policy, ..self }
    }

    /// Returns the work if it is to run here.
    pub async fn run(self, first: Effect<Session>) -> Option<Started> {
        in_transaction(transaction(&self.job.work), self.perform(first)).await
    }

    async fn perform(mut self, mut effect: Effect<Session>) -> Option<Started> {
        loop {
            if !matches!(effect, Effect::Decide | Effect::Grant | Effect::Run(..)) {
                release(self.held.take());
            }
            let event = match effect {
                Effect::Decide => self.decide().await,
                Effect::Place(action) => {
                    let answer = self
                        .answer
                        .take()
                        .filter(|answer| answer.pool == self.backlog.context.pool_id(&self.job.work, &action));
                    let is_returned = answer.is_some();
                    match Box::pin(self.follow(&action, answer)).await {
                        Some(event) => event,
                        None => {
                            self.backlog.push(&self.job, &action, self.owned, is_returned);
                            return None;
                        }
                    }
                }
                Effect::Acquire(action) if !self.is_allowed_here(&action) => {
                    let reason =
                        "The action was updated while it started, and its node lacks what the new version needs.";
                    Event::Failed(never_ran(&self.job.work, &action, support::unplaceable(reason)).into())
                }
                Effect::Acquire(action) => {
                    let acquired = Box::pin(self.backlog.context.container_for_started(&self.job.work, &action)).await;
                    self.hold(&action, acquired).await
                }
                Effect::Grant => self.ask_to_start().await,
                Effect::Expand(action) => Box::pin(self.expand(&action)).await,
                Effect::Run(action, session) => {
                    let held = self.held.expect("the machine runs only work that was just seen to hold a container");
                    self.owned.claim.begins();
                    let granted = GrantedStart { work: self.owned.waiting, session: session.id }.into();
                    let job = Job { unmerged: None, granted, ..self.job };
                    return Some(Started { job, action, held, claim: self.owned.claim, session });
                }
                Effect::End(rejection, session) => {
                    Box::pin(self.backlog.reject(self.job, rejection, self.owned.claim, &session)).await;
                    return None;
                }
                Effect::Leave => return None,
            };
            effect = self.machine.on(event);
        }
    }

    async fn decide(&mut self) -> Event<Session> {
        let (backlog, is_granted) = (&self.backlog, self.machine.is_granted());
        let read = async {
            // Granted work has caught up just before, and must not wait for a leader: it could only be lost meanwhile.
            if is_granted || backlog.catch_up().await {
                Some(Facts::read(&backlog.context, &self.job).await)
            } else {
                None
            }
        };
        let gate = backlog.gate(self.owned.waiting.shard);
        let Some(facts) = gate.await_leader(&mut self.held, read).await else { return Event::Gone };
        let verdict = start::decide(&mut self.job, facts);
        let verdict = super::first_decisions::of(&self.job).map_or(verdict, Verdict::Run);
        let needs_start = match &verdict {
            Verdict::Run(_) => self.held.as_ref().is_some_and(|held| !held.lease.initialized),
            Verdict::Expand(_) | Verdict::Reject(_) => true,
        };
        let verdict = items::return_of(backlog, &self.job, needs_start).await.map_or(verdict, Verdict::Reject);
        self.start_interval_ms = match &verdict {
            Verdict::Run(action) | Verdict::Expand(action) => key_rates::interval_ms(&self.job, action),
            Verdict::Reject(_) => None,
        };
        let Verdict::Run(action) = &verdict else {
            release(self.held.take());
            return Event::Decided { verdict, has_container: false };
        };
        let has_container =
            self.held.as_ref().is_some_and(|held| held.pool == self.backlog.context.pool_id(&self.job.work, action));
        if let Some(held) = self.held.as_ref().filter(|_| !has_container) {
            held.lease.report_outdated();
        }
        Event::Decided { verdict, has_container }
    }

    /// Follows the queue's `answer`. Returns `None` if the work is to be queued.
    async fn follow(&mut self, action: &Arc<ResolvedAction>, answer: Option<QueueAnswer>) -> Option<Event<Session>> {
        let QueueAnswer { assignment, could_create, .. } = answer?;
        let (scheduler, began) = (&self.backlog.scheduler, Instant::now());
        let work =
            OwnedWork::new(&scheduler.forwarder, &self.job, action, self.owned.waiting, self.owned.since.elapsed());
        match scheduler.follow(&work, assignment, could_create).await {
            Scheduled::Here(acquired) => Some(self.hold(action, acquired).await),
            Scheduled::Forwarded(()) => Some(Event::Gone),
            Scheduled::Returned if scheduler.forwarder.runs_here(action) => None,
            Scheduled::Returned => self.wait_for_host(action, began).await,
        }
    }

    /// Fails work whose kind no node has. Work waits for a node with its other requirements, because such nodes come and go.
    /// The last attempt to forward it `began` then.
    async fn wait_for_host(&self, action: &Arc<ResolvedAction>, began: Instant) -> Option<Event<Session>> {
        let (context, scheduler, attempts) =
            (&self.backlog.context, &self.backlog.scheduler, Attempts(self.owned.since));
        // No caller waits for accepted work, so it can outlast a restart of the only node with its kind.
        if scheduler.forwarder.support(action, attempts).await == Support::None
            && !context.members.peer_kinds().may_return(support::label(action))
            && scheduler.is_current(&self.job, action).await
        {
            return Some(Event::Failed(never_ran(&self.job.work, action, support::unsupported(action)).into()));
        }
        // Work that has waited in a peer's queue needs no pause.
        if began.elapsed() < PROPOSE_TIMEOUT {
            context.stopping.run_until_cancelled(attempts.pause()).await;
        }
        None
    }

    fn is_allowed_here(&self, action: &ResolvedAction) -> bool {
        let context = &self.backlog.context;
        context.hosts(action).is_allowed_on(context.groups.node())
    }

    async fn hold(&mut self, action: &Arc<ResolvedAction>, acquired: Result<Lease, AcquireError>) -> Event<Session> {
        let work = &self.job.work;
        match acquired.map_err(|error| no_container(&self.backlog.scheduler.shortages, work, action, &error)) {
            Ok(lease) => {
                self.held = Some(ReservedContainer { pool: self.backlog.context.pool_of(&lease, work, action), lease });
                Event::Waited
            }
            // The failure of a version that has been replaced, such as an aborted candidate, is not this work's.
            Err(Some(_)) if !self.backlog.scheduler.is_current(&self.job, action).await => Event::Waited,
            Err(Some(response)) => Event::Failed(never_ran(work, action, response).into()),
            // It may get a container on another node or in another session.
            Err(None) => Event::Gone,
        }
    }

    async fn ask_to_start(&mut self) -> Event<Session> {
        let (backlog, waiting) = (&self.backlog, self.owned.waiting);
        if self.held.is_some() && backlog.context.is_stopping() {
            return Event::Gone;
        }
        if self.held.is_some()
            && items::is_item(&self.job)
            && let Some(session) = items::local_grant(backlog, waiting)
        {
            return Event::Granted(session);
        }
        let commits = join(key_rates::commit(backlog, waiting, self.start_interval_ms), backlog.grant(waiting));
        let ((), Some(session)) = backlog.gate(waiting.shard).await_leader(&mut self.held, commits).await else {
            tracing::info!(
                activation_id = %waiting.id,
                "activation not started: reassigned or already finished"
            );
            return Event::Gone;
        };
        Event::Granted(session)
    }

    /// This needs no grant: it runs no code, so another node repeats it if this one fails first.
    async fn expand(&self, action: &Arc<ResolvedAction>) -> Event<Session> {
        let backlog = &self.backlog;
        if backlog.context.is_stopping() && !self.machine.is_granted() {
            return Event::Gone;
        }
        let Some(session) = backlog.unless_given_up(backlog.next_session()).await else { return Event::Gone };
        key_rates::commit(backlog, self.owned.waiting, self.start_interval_ms).await;
        let fail = |response: Response| record::fallback(&self.job.work, None, response, clock::unix_ms()).into();
        match backlog.expand(&self.job, action, self.policy, &session).await {
            Ok(()) => Event::Gone,
            Err(response) => Event::Failed(fail(response)),
        }
    }
}
