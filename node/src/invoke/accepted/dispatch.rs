//! Takes one accepted activation from its queue to a granted start, as a machine of named [`State`]s.
//!
//! ```text
//! Unmerged → Loaded → Resolved → Reserved → Granted → running here
//!     │         │         └→ running on a peer
//!     │         └→ Rejected (from any state) → a record without a run
//!     └→ Expanding → replaced by the first step of its flow
//! ```
//!
//! Retryable work that no rule caused enters at `Retryable`, which leads to `Loaded`.
//!
//! Work that leaves the machine in any other way stays in its shard for another node or session.

use std::{sync::Arc, time::Instant};

use protocol::{
    Activation, ActivationId, ActivationStatus, NodeId, RawJson, codec,
    command::AcceptedWork,
    messages,
    peer::invoke::RunOutcome,
    work::{FireInput, StoredWork},
};
use whisp_base::clock;
use whisp_cluster::{
    raft::{PROPOSE_TIMEOUT, ProposeError},
    sessions::{lifecycle, lifecycle::Waiting},
};
use whisp_containers::AcquireError;

use super::{
    OwnedActivation, Session,
    reservation::{ReservedContainer, give_back, lend_while},
    retries,
};
use crate::{
    activations::record,
    entities::{
        EntityError,
        arguments::rule_payload,
        resolved::{ActionType, ResolvedAction},
    },
    invoke::{
        FULL_PAUSE, Invoker, Job, failure,
        kinds::{self, Attempts, Support},
        never_ran, no_container, pool_key,
        remote::Offered,
        schedule::{Scheduled, Source},
        transaction,
    },
    telemetry::{in_this_transaction, in_transaction},
};

/// How far an activation has come.
pub(super) enum State {
    /// A rule's activation. Its arguments are the fire's input, without the action's parameters.
    Unmerged,
    /// An attempt of retryable work, which is stored without the action's parameters.
    Retryable,
    /// The payload is in memory.
    Loaded,
    /// The action exists and may run. The work needs a container, here or on a peer.
    Resolved(Arc<ResolvedAction>),
    /// A container was found here. The shard has yet to grant the start.
    Reserved(Arc<ResolvedAction>),
    /// No other node may run it now.
    Granted(Arc<ResolvedAction>, Session),
    /// A rule's action is a sequence or a conductor.
    Expanding(Arc<ResolvedAction>),
    /// It ends in this record without running, if the shard grants the start: a peer may be running it.
    Rejected(Box<Activation>),
}

/// Whether a dispatch has started the work on a container of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dispatched {
    Here,
    NotHere,
}

/// One activation on its way through the states.
pub(super) struct Dispatcher {
    pub invoker: Invoker,
    pub owned: OwnedActivation,
    pub job: Job,
    /// A container for the work. It is given back while a state waits long, as it does without a leader.
    pub held: Option<ReservedContainer>,
}

impl Invoker {
    /// Reads the payload of `owned` and dispatches it, on `held` if that container suits it.
    pub(super) async fn dispatch(&self, owned: OwnedActivation, held: Option<ReservedContainer>) -> Dispatched {
        let (loaded, held) = lend_while(held, self.load_job(owned.waiting)).await;
        let Some((job, state)) = loaded else {
            give_back(held);
            return Dispatched::NotHere;
        };
        in_transaction(transaction(&job.work), Dispatcher { invoker: self.clone(), owned, job, held }.run(state)).await
    }

    /// Starts work that the node `owner` owns, or says why not.
    pub(in crate::invoke) async fn start_for_owner(
        &self,
        owner: Option<NodeId>,
        waiting: Waiting,
        job: Job,
        action: Arc<ResolvedAction>,
        deadline: Instant,
    ) -> RunOutcome {
        let Some(claim) = self.0.in_flight.take(waiting) else { return RunOutcome::Bounced };
        if self.space().is_short() {
            return RunOutcome::Bounced;
        }
        let work = &job.work;
        let held = match self.schedule(&job, &action, Source::Peer { deadline }, None).await {
            Scheduled::Here(Ok(lease)) => Some(self.reserve(work, &action, lease)),
            // An owner that lacks the kind cannot reproduce the failure, and would offer the work forever.
            Scheduled::Here(Err(error)) if owner.is_some_and(|owner| self.is_unable(owner, &action)) => {
                let Some(record) = without_container(work, &action, &error) else { return RunOutcome::Bounced };
                let Some(session) = self.grant(waiting).await else { return RunOutcome::Bounced };
                let invoker = self.clone();
                let end = async move { invoker.end_unstarted(job, record, claim, &session).await };
                self.background(in_this_transaction(end));
                return RunOutcome::Started;
            }
            Scheduled::Here(Err(_)) => return RunOutcome::Bounced,
            // Only the owner can move the work to another node.
            Scheduled::Left(_) => return RunOutcome::Elsewhere,
        };
        let dispatcher = Dispatcher { invoker: self.clone(), owned: OwnedActivation { waiting, claim }, job, held };
        match dispatcher.run(State::Reserved(action)).await {
            Dispatched::Here => RunOutcome::Started,
            Dispatched::NotHere => RunOutcome::Bounced,
        }
    }

    /// The job of `waiting` and its first state. `None` if it is unreadable or has finished.
    async fn load_job(&self, waiting: Waiting) -> Option<(Job, State)> {
        let read = || self.0.parts.groups.accepted_work(waiting.shard, waiting.id);
        let (stored, is_retryable) = self.read_payload(waiting.id, read, retries::decode).await?;
        let (mut job, mut state) = self.unseal_job(waiting, stored).await?;
        if is_retryable {
            retries::become_attempt(&mut job, waiting.id);
            match &mut state {
                State::Loaded => state = State::Retryable,
                State::Rejected(record) => record.activation_id = waiting.id,
                _ => {}
            }
        }
        Some((job, state))
    }

    async fn unseal_job(&self, waiting: Waiting, stored: StoredWork) -> Option<(Job, State)> {
        match stored {
            StoredWork::Action(mut work) => {
                let state = if self.unseal_arguments(&mut work) { State::Loaded } else { undecryptable(&work) };
                Some((Job::plain(work), state))
            }
            StoredWork::Step { work, sealed_arguments, flow } => {
                let (arguments, state) = match self.unseal(work.activation_id, &sealed_arguments) {
                    Some(arguments) => (arguments, State::Loaded),
                    None => (String::new(), undecryptable(&work)),
                };
                Some((Job { work: AcceptedWork { arguments, ..work }, stream: None, flow: Some(flow) }, state))
            }
            StoredWork::Rule { mut work, fire } => {
                let read = || self.0.parts.groups.fire_input(waiting.shard, fire);
                let input: FireInput = self.read_payload(waiting.id, read, codec::decode).await?;
                let headers = self.unseal(fire, &input.sealed_headers).map(|headers| RawJson::checked(&headers));
                let payload =
                    headers.and_then(|headers| rule_payload(&input.parameters, &headers, &input.payload).ok());
                let state = if payload.is_some() { State::Unmerged } else { undecryptable(&work) };
                work.arguments.extend(payload.as_ref().map(RawJson::as_str));
                Some((Job::plain(work), state))
            }
        }
    }

    /// Reads the payload of `waiting`. Returns `None` if it is unreadable or the activation has finished.
    pub(super) async fn read(&self, waiting: Waiting) -> Option<StoredWork> {
        let read = || self.0.parts.groups.accepted_work(waiting.shard, waiting.id);
        self.read_payload(waiting.id, read, StoredWork::decode).await
    }

    /// Retries `read` while the shard has no leader.
    async fn read_payload<T, F: Future<Output = Result<Option<Vec<u8>>, ProposeError>>>(
        &self,
        id: ActivationId,
        read: impl Fn() -> F,
        decode: fn(&[u8]) -> Result<T, codec::DecodeError>,
    ) -> Option<T> {
        let error = loop {
            match read().await {
                Ok(bytes) => match decode(&bytes?) {
                    Ok(payload) => return Some(payload),
                    Err(error) => break error.to_string(),
                },
                Err(error) if error.may_pass() && !self.is_stopping() => tokio::time::sleep(FULL_PAUSE).await,
                Err(error) => break error.to_string(),
            }
        };
        tracing::error!(activation_id = %id, error, "failed to read accepted activation");
        None
    }

    /// The latest revision of the action of `work`. `Err` is the next state, if there is one.
    async fn latest_action(&self, work: &AcceptedWork) -> Result<Arc<ResolvedAction>, Option<State>> {
        // Catch up first: this node may have missed updates.
        while !self.0.parts.groups.knows_all(PROPOSE_TIMEOUT).await {
            if self.is_stopping() {
                return Err(None);
            }
            tokio::time::sleep(FULL_PAUSE).await;
        }
        let (status, text) = match self.0.parts.entities.action_for(work).await {
            Ok(Some(action)) => return Ok(action),
            Ok(None) => (ActivationStatus::ApplicationError, messages::ACTION_REMOVED),
            Err(error) => {
                tracing::error!(activation_id = %work.activation_id, %error, "failed to read action");
                let text = match error {
                    EntityError::Refused(..) | EntityError::Corrupted(_) => messages::ACTION_VERSION_MISMATCH,
                    _ => messages::ACTION_FETCH_ERROR,
                };
                (ActivationStatus::WhiskError, text)
            }
        };
        Err(Some(rejected(work, status, text)))
    }

    /// The session in which `waiting` may start, or `None` if it may not.
    async fn grant(&self, waiting: Waiting) -> Option<Session> {
        let ask = async {
            // The next session may still be opening, and own this work.
            let session = self.next_session().await;
            let groups = &self.0.parts.groups;
            lifecycle::may_start(groups, waiting.shard, waiting.id, session.id, waiting.attempt)
                .await
                .then_some(session)
        };
        // If the start is granted after this node has given up, the work is recorded as lost.
        self.unless_given_up(ask).await.flatten()
    }
}

impl Dispatcher {
    /// Runs the machine from `state` in the background.
    pub fn spawn(self, state: State) {
        self.invoker.clone().background(in_this_transaction(async move {
            self.run(state).await;
        }));
    }

    async fn run(mut self, mut state: State) -> Dispatched {
        loop {
            let next = match state {
                State::Unmerged => self.merge().await,
                State::Retryable => self.add_parameters().await,
                State::Loaded => self.resolve().await,
                State::Resolved(action) => self.place(action).await,
                State::Reserved(action) => self.ask_to_start(action).await,
                State::Granted(action, session) => return self.start(action, session).await,
                State::Expanding(action) => {
                    give_back(self.held.take());
                    // It is not started, so another node expands it if this one fails first.
                    if !self.invoker.is_stopping()
                        && let Some(session) = self.invoker.unless_given_up(self.invoker.next_session()).await
                    {
                        Box::pin(self.invoker.expand(self.job.work, &action, &session)).await;
                    }
                    return Dispatched::NotHere;
                }
                State::Rejected(record) => {
                    give_back(self.held.take());
                    if let Some(session) = self.invoker.grant(self.owned.waiting).await {
                        self.invoker.end_unstarted(self.job, *record, self.owned.claim, &session).await;
                    }
                    return Dispatched::NotHere;
                }
            };
            let Some(next) = next else {
                give_back(self.held);
                return Dispatched::NotHere;
            };
            state = next;
        }
    }

    async fn action(&mut self) -> Result<Arc<ResolvedAction>, Option<State>> {
        let action;
        (action, self.held) = lend_while(self.held.take(), self.invoker.latest_action(&self.job.work)).await;
        action
    }

    /// Merges the input of a rule's activation with the parameters of its action.
    async fn merge(&mut self) -> Option<State> {
        let action = match self.action().await {
            Ok(action) => action,
            Err(next) => return next,
        };
        let work = &mut self.job.work;
        // `load_job` has validated the input, which may be large.
        if !action.takes_payload_as_is() {
            match action.arguments(&work.arguments) {
                Ok(merged) => (work.arguments, work.init_env) = (merged.run.as_str().to_owned(), merged.init_env),
                // The action was updated after the fire was checked.
                Err(error) => return Some(rejected(work, ActivationStatus::ApplicationError, &error.to_string())),
            }
        }
        Some(if action.action_type == ActionType::Primitive { self.admit(action) } else { State::Expanding(action) })
    }

    async fn add_parameters(&mut self) -> Option<State> {
        let action = match self.action().await {
            Ok(action) => action,
            Err(next) => return next,
        };
        Some(match retries::add_parameters(&mut self.job.work, &action) {
            Ok(()) => State::Loaded,
            Err(text) => rejected(&self.job.work, ActivationStatus::ApplicationError, &text),
        })
    }

    async fn resolve(&mut self) -> Option<State> {
        let action = match self.action().await {
            Ok(action) => action,
            Err(next) => return next,
        };
        Some(match (action.action_type, &self.job.flow) {
            // A composition runs its conductor as a step.
            (ActionType::Primitive, _) | (ActionType::Conductor, Some(_)) => self.admit(action),
            // The action has become a flow since the work was accepted.
            _ => rejected(&self.job.work, ActivationStatus::WhiskError, messages::ACTION_VERSION_MISMATCH),
        })
    }

    fn admit(&self, action: Arc<ResolvedAction>) -> State {
        match self.invoker.beyond_limits(&self.job.work, &action) {
            Some(record) => State::Rejected(Box::new(record)),
            None => State::Resolved(action),
        }
    }

    /// Finds a container, however long it takes, or starts the work on a peer.
    async fn place(&mut self, action: Arc<ResolvedAction>) -> Option<State> {
        let (invoker, job, waiting) = (&self.invoker, &self.job, self.owned.waiting);
        if self.held.as_ref().is_some_and(|held| held.key == pool_key(&job.work, &action)) {
            return Some(State::Reserved(action));
        }
        // A container that is held here belongs to an earlier revision.
        give_back(self.held.take());
        if !invoker.runs_here(&action) {
            return Box::pin(self.place_on_peer(&action)).await;
        }
        match invoker.schedule(job, &action, Source::Shard(waiting), None).await {
            Scheduled::Left(_) => None,
            Scheduled::Here(Ok(lease)) => {
                self.held = Some(invoker.reserve(&job.work, &action, lease));
                Some(State::Reserved(action))
            }
            Scheduled::Here(Err(error)) => {
                without_container(&job.work, &action, &error).map(Box::new).map(State::Rejected)
            }
        }
    }

    /// Offers work whose kind this node lacks to peers, until one starts it or none is left that could.
    async fn place_on_peer(&self, action: &ResolvedAction) -> Option<State> {
        let (invoker, job, waiting) = (&self.invoker, &self.job, self.owned.waiting);
        let mut attempts = Attempts::new();
        while !invoker.is_stopping() {
            match invoker.start_elsewhere(waiting, job, action, None).await {
                Offered::Started => return None,
                Offered::TimedOut => attempts = Attempts::new(),
                Offered::Kept => {}
            }
            match invoker.latest_action(&job.work).await {
                Ok(latest) if latest.revision == action.revision && !invoker.runs_here(action) => {}
                Ok(_) => return Some(State::Loaded),
                Err(next) => return next,
            }
            // Nobody waits for accepted work, so it can outlast a restart of the only node with its kind.
            if invoker.support(action, &attempts).await == Support::None
                && !invoker.members().peer_kinds().may_return(action.action.exec.kind())
            {
                return Some(State::Rejected(Box::new(never_ran(&job.work, action, kinds::unsupported(action)))));
            }
            attempts.pause().await;
            // Peers also refuse work that has started or has another owner. That ends when the work is finished.
            invoker.read(waiting).await?;
        }
        None
    }

    async fn ask_to_start(&mut self, action: Arc<ResolvedAction>) -> Option<State> {
        if self.invoker.is_stopping() {
            return None;
        }
        let waiting = self.owned.waiting;
        let granted;
        (granted, self.held) = lend_while(self.held.take(), self.invoker.grant(waiting)).await;
        if granted.is_none() {
            tracing::info!(activation_id = %waiting.id, "activation not started: reassigned or already finished");
        }
        granted.map(|session| State::Granted(action, session))
    }

    async fn start(self, action: Arc<ResolvedAction>, session: Session) -> Dispatched {
        let Self { invoker, owned, job, held } = self;
        let held = match held {
            Some(held) => held,
            // No other node may run the work now, so acquire a container even during shutdown.
            None => match invoker.container_and_disk_space(&job.work, &action).await {
                Ok(lease) => invoker.reserve(&job.work, &action, lease),
                Err(error) => {
                    if let Some(record) = without_container(&job.work, &action, &error) {
                        invoker.end_unstarted(job, record, owned.claim, &session).await;
                    }
                    return Dispatched::NotHere;
                }
            },
        };
        invoker.spawn_run(job, action, held, owned.claim, session);
        Dispatched::Here
    }
}

fn rejected(work: &AcceptedWork, status: ActivationStatus, text: &str) -> State {
    State::Rejected(Box::new(record::fallback(work, None, failure(status, text), clock::unix_ms())))
}

fn undecryptable(work: &AcceptedWork) -> State {
    tracing::error!(activation_id = %work.activation_id, "failed to decrypt the input of an accepted activation");
    rejected(work, ActivationStatus::WhiskError, messages::CORRUPTED)
}

/// The record of work that gets no container, or `None` if it may get one on another node or in another session.
fn without_container(work: &AcceptedWork, action: &ResolvedAction, error: &AcquireError) -> Option<Activation> {
    no_container(work, error).map(|response| never_ran(work, action, response))
}
