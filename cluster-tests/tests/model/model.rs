//! The model of a node: which operations are possible, how the node may answer them, and their effect on all work.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    entities::{Choice, Entities, Unresolved},
    execution::{Conditions, DeadLetter, Execution, Outcome, State},
    operation::{Call, CancelBy, Index, Namespace, Operation, Role, Target, Weight},
    ordering::{KEY_LIMIT, OrderingKey, Predecessors},
};

/// Blocking calls can exceed the backlog. This bound keeps all running work within the node's memory.
pub const MAX_UNFINISHED: usize = 8;

/// The kind of a history. Each needs its own node, because a backlog that histories can fill has no room for a queue
/// behind an ordering key.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub enum Profile {
    #[default]
    Unordered,
    /// All rules are ordered, and most calls have an ordering key.
    Ordered,
}

impl Profile {
    /// `activations.backlog`, low enough for histories to reach it or the limit of a key.
    pub const fn backlog(self) -> usize {
        match self {
            Self::Unordered => 4,
            Self::Ordered => 30,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Model {
    pub profile: Profile,
    pub entities: Entities,
    pub work: BTreeMap<Index, Work>,
    pub closed_gates: BTreeSet<Index>,
    pub memory_is_full: bool,
    pub user: User,
    /// The role of the caller's key.
    pub role: Role,
    /// How often the user was deleted.
    generation: u32,
    /// How often the namespace lost its last user.
    namespace_generation: u32,
    pub has_feeds: bool,
}

/// Who a piece of work belongs to, with their generation at its submission.
#[derive(Debug, Clone, Copy)]
enum Owner {
    User(u32),
    Namespace(u32),
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub enum User {
    #[default]
    Active,
    Blocked,
    Deleted,
}

/// An invocation, a rule's activation or a redrive.
#[derive(Debug, Clone)]
pub struct Work {
    /// The allowed outcomes so far; never empty. The checks remove those that the node has ruled out.
    pub executions: Vec<Execution>,
    owner: Owner,
    /// False for a blocking call that keeps running after a 503.
    is_accepted: bool,
    is_delayed: bool,
    pub is_blocking: bool,
    pub key: Option<OrderingKey>,
}

impl Model {
    pub fn new(profile: Profile) -> Self {
        Self { profile, ..Self::default() }
    }

    /// The statuses with which the node may answer, the usual one first. `None` if the operation is impossible now, or
    /// if its effect would depend on timing.
    pub fn statuses(&self, operation: &Operation) -> Option<Vec<u16>> {
        let needed = match operation {
            Operation::Invoke(..)
            | Operation::InvokeBlocking(..)
            | Operation::InvokeDelayed(..)
            | Operation::Fire(_)
            | Operation::ReadFeedInSequence => Role::Invoker,
            Operation::Redrive(..) | Operation::AsCaller(_) => Role::Deployer,
            _ => Role::Viewer,
        };
        self.statuses_if_permitted(operation).map(|statuses| if self.role < needed { vec![403] } else { statuses })
    }

    fn statuses_if_permitted(&self, operation: &Operation) -> Option<Vec<u16>> {
        let ok_if = |possible: bool| possible.then(|| vec![200]);
        let action = |target: &Target| self.entities.action(*target);
        let admission = |_| self.admission(self.key_of(operation), &[202], &[429]);
        match operation {
            Operation::Invoke(call, pin) => self.invocation(0, call, *pin).map(admission),
            Operation::InvokeDelayed(call, pin) => {
                // Beyond its share, it would start whenever other work ends. Any function has room while the backlog has more
                // free places than due calls, which therefore count twice.
                let unfinished = self.work.values().filter(|work| work.is_accepted && !work.has_ended());
                let places: usize = unfinished.map(|work| 1 + usize::from(work.is_delayed)).sum();
                let has_room = places < self.profile.backlog();
                self.invocation(0, call, *pin).filter(|_| call.key.is_none() && has_room).map(|_| vec![202])
            }
            Operation::Fire(call) => self.invocation(0, call, None).map(admission),
            Operation::Event(_) if !self.has_feeds => Some(vec![404]),
            Operation::Event(call) => self.execution(0, call, None).map(admission),
            Operation::CreateFeeds => ok_if(!self.has_feeds && self.can_call_feed_action()),
            Operation::ReadFeedInSequence => {
                let status = if self.role < Role::Deployer { 502 } else { 200 };
                (self.has_feeds && self.can_call_feed_action()).then(|| vec![status])
            }
            Operation::InvokeBlocking(call, pin) if call.key.is_some() => self.ordered_blocking_statuses(call, *pin),
            Operation::InvokeBlocking(call, pin) => self.blocking_statuses(call, *pin),
            Operation::Cancel(work, by) => self.cancel_statuses(self.work.get(work)?, *by),
            Operation::Redrive(work, target) => self.redrive_statuses(*work, *target),
            Operation::Deploy(target, definition, weight) => {
                let is_valid = self.entities.unresolved_components(definition).is_empty();
                let status = if self.entities.lacks_secret(*target, definition) { 400 } else { 200 };
                (is_valid && (weight.is_none() || action(target).is_some())).then(|| vec![status])
            }
            Operation::Delete(target) => ok_if(action(target).is_some()),
            Operation::SetWeight(target, weight) => {
                // The version that gains traffic must be able to run.
                let canary = action(target)?.canary.as_ref()?;
                let gaining = match weight {
                    _ if *weight == canary.weight => return ok_if(true),
                    Weight::Zero => &canary.stable,
                    Weight::Hundred => &action(target)?.current,
                };
                self.statuses(&Operation::Deploy(*target, gaining.definition.clone(), None))
            }
            Operation::Promote(target) => {
                let candidate = &action(target).filter(|action| action.canary.is_some())?.current;
                self.statuses(&Operation::Deploy(*target, candidate.definition.clone(), None))
            }
            Operation::Abort(target) => {
                // An abort stores the stable version again, so that must still be valid.
                let stable = &action(target)?.canary.as_ref()?.stable;
                self.statuses(&Operation::Deploy(*target, stable.definition.clone(), None))
            }
            Operation::Bind | Operation::Unshare => ok_if(self.entities.is_shared),
            Operation::Unbind => ok_if(self.entities.binding.is_some()),
            Operation::Share | Operation::SetSecret(_) => ok_if(true),
            Operation::DeleteSecret { namespace, force } => {
                let status = if !force && self.entities.uses_secret(*namespace) { 409 } else { 200 };
                self.entities.secrets.contains_key(namespace).then(|| vec![status])
            }
            Operation::AsCaller(request) => {
                let namespace = match &**request {
                    Operation::Deploy(target, ..)
                    | Operation::Delete(target)
                    | Operation::SetWeight(target, _)
                    | Operation::Abort(target)
                    | Operation::Promote(target) => target.namespace(),
                    Operation::SetSecret(namespace) | Operation::DeleteSecret { namespace, .. } => *namespace,
                    Operation::Cancel(..) | Operation::Bind | Operation::Unbind => Namespace::Caller,
                    _ => return None,
                };
                self.statuses(request).filter(|_| namespace == Namespace::Caller && self.user == User::Active)
            }
            Operation::Block | Operation::SwitchKey(_) => ok_if(self.user == User::Active),
            Operation::Unblock => ok_if(self.user == User::Blocked),
            Operation::DeleteUser | Operation::Rotate | Operation::ReplaceUsers => ok_if(self.user != User::Deleted),
            Operation::CreateUser => ok_if(self.user == User::Deleted),
            Operation::Restart => ok_if(self.work.values().all(|work| work.is_accepted || work.has_ended())),
            Operation::FillMemory => ok_if(!self.memory_is_full),
            Operation::FreeMemory => ok_if(self.memory_is_full),
            Operation::CloseGate(code) => ok_if(!self.closed_gates.contains(code)),
            // On a full node, queued work would race for the container that this frees.
            Operation::OpenGate(code) => ok_if(self.closed_gates.contains(code) && !self.memory_is_full),
        }
    }

    /// Applies an operation that the node answered with `status`, and lets all work run until it ends or must wait.
    pub fn apply(&mut self, index: Index, operation: &Operation, status: u16) {
        let key = self.key_of(operation);
        match operation {
            _ if matches!(status, 400..500) => {}
            Operation::Invoke(call, pin) => {
                self.add(index, key, Vec::from_iter(self.invocation(index, call, *pin)));
            }
            Operation::InvokeDelayed(call, pin) => {
                let choice = self.choice(call, *pin).expect("the call is possible");
                let execution = Execution::delayed(&self.entities, call.target, choice, call.payload(index));
                self.add(index, key, vec![execution]).is_delayed = true;
            }
            Operation::InvokeBlocking(call, pin) => {
                let mut execution = self.blocking_invocation(index, call, *pin).expect("the call is possible");
                if let (503, State::Queued(step)) = (status, &mut execution.state) {
                    step.retry = None;
                }
                let work = self.add(index, key, vec![execution]);
                (work.is_blocking, work.is_accepted) = (key.is_none(), status != 503);
            }
            Operation::Fire(call) => {
                self.add(index, key, vec![self.rule_activation(index, call)]);
            }
            Operation::Event(call) => {
                let owner = Owner::Namespace(self.namespace_generation);
                self.add(index, key, vec![self.rule_activation(index, call)]).owner = owner;
            }
            Operation::CreateFeeds => self.has_feeds = true,
            Operation::ReadFeedInSequence | Operation::Rotate => {}
            Operation::Cancel(work, _) => {
                let executions = &mut self.work.get_mut(work).expect("known work").executions;
                executions.iter_mut().for_each(|execution| execution.cancel(&self.entities));
            }
            Operation::Redrive(work, target) => {
                let redrives =
                    self.dead_letters(*work, *target).map(|letter| Execution::redrive(&self.entities, letter));
                let redrives = redrives.map(|redrive| Execution { is_blocked: key.is_some(), ..redrive });
                let owner = match self.work[work].owner {
                    Owner::User(_) => Owner::User(self.generation),
                    Owner::Namespace(_) => Owner::Namespace(self.namespace_generation),
                };
                self.add(index, key, redrives.collect()).owner = owner;
                for execution in &mut self.work.get_mut(work).expect("known work").executions {
                    execution.dead_letters.retain(|letter| letter.step.target != *target);
                }
            }
            Operation::Deploy(target, definition, weight) => {
                self.entities.deploy(index, *target, definition.clone(), *weight);
            }
            Operation::Delete(target) => self.entities.delete(*target),
            Operation::SetWeight(target, weight) => self.entities.set_weight(*target, *weight),
            Operation::Abort(target) => self.entities.abort(index, *target),
            Operation::Promote(target) => self.entities.promote(*target),
            Operation::Bind => self.entities.binding = Some(index),
            Operation::Unbind => self.entities.binding = None,
            Operation::Share => (self.entities.is_shared, self.entities.package) = (true, index),
            Operation::Unshare => (self.entities.is_shared, self.entities.package) = (false, index),
            Operation::SetSecret(namespace) => _ = self.entities.secrets.insert(*namespace, index),
            Operation::DeleteSecret { namespace, .. } => _ = self.entities.secrets.remove(namespace),
            // Accepted work continues after its key is revoked.
            Operation::SwitchKey(role) => self.role = *role,
            Operation::AsCaller(request) => return self.apply(index, request, status),
            Operation::CreateUser => (self.user, self.role) = (User::Active, Role::Owner),
            Operation::Block => self.user = User::Blocked,
            Operation::Unblock => self.user = User::Active,
            Operation::DeleteUser => (self.user, self.generation) = (User::Deleted, self.generation + 1),
            Operation::ReplaceUsers => {
                (self.user, self.role, self.has_feeds) = (User::Active, Role::Owner, false);
                self.generation += 1;
                self.namespace_generation += 1;
            }
            Operation::Restart => {
                self.memory_is_full = false;
                let executions = self.work.values_mut().flat_map(|work| &mut work.executions);
                executions.for_each(|execution| execution.lose_node(&self.entities));
            }
            Operation::FillMemory => self.memory_is_full = true,
            Operation::FreeMemory => self.memory_is_full = false,
            Operation::CloseGate(code) => _ = self.closed_gates.insert(*code),
            Operation::OpenGate(code) => _ = self.closed_gates.remove(code),
        }
        self.advance();
    }

    fn advance(&mut self) {
        // In the order of acceptance, so that work sees how far its predecessors have come.
        for (index, mut work) in std::mem::take(&mut self.work) {
            let conditions = self.conditions(work.owner, self.predecessors(work.key, index));
            for next in std::mem::take(&mut work.executions).into_iter().flat_map(|one| one.advance(conditions)) {
                if !work.executions.contains(&next) {
                    work.executions.push(next);
                }
            }
            self.work.insert(index, work);
        }
    }

    fn conditions(&self, owner: Owner, predecessors: Predecessors) -> Conditions<'_> {
        Conditions {
            predecessors,
            entities: &self.entities,
            closed_gates: &self.closed_gates,
            memory_is_full: self.memory_is_full,
            is_authorized: match owner {
                Owner::User(generation) => self.user == User::Active && generation == self.generation,
                // The colleague is never blocked.
                Owner::Namespace(generation) => generation == self.namespace_generation,
            },
        }
    }

    /// The ordering key of the work that `operation` submits.
    pub fn key_of(&self, operation: &Operation) -> Option<OrderingKey> {
        match operation {
            Operation::Invoke(call, _) | Operation::InvokeBlocking(call, _) => OrderingKey::of_call(call),
            Operation::Fire(call) | Operation::Event(call) => OrderingKey::of_event(call, self.profile),
            Operation::Redrive(work, _) => self.work.get(work)?.key,
            _ => None,
        }
    }

    fn rule_activation(&self, index: Index, call: &Call) -> Execution {
        match self.profile {
            Profile::Unordered => Execution::invoke(&self.entities, call.target, Choice::Open, call.payload(index)),
            Profile::Ordered => Execution::ordered(&self.entities, call.target, Choice::Open, call.payload(index)),
        }
    }

    fn add(&mut self, index: Index, key: Option<OrderingKey>, executions: Vec<Execution>) -> &mut Work {
        let work = Work {
            executions,
            owner: Owner::User(self.generation),
            is_accepted: true,
            is_delayed: false,
            is_blocking: false,
            key,
        };
        self.work.entry(index).or_insert(work)
    }

    fn can_call_feed_action(&self) -> bool {
        self.user == User::Active && !self.memory_is_full
    }

    /// The work that a call creates, if the caller can make it.
    fn invocation(&self, index: Index, call: &Call, pin: Option<u32>) -> Option<Execution> {
        self.execution(index, call, pin).filter(|_| self.user == User::Active)
    }

    fn blocking_invocation(&self, index: Index, call: &Call, pin: Option<u32>) -> Option<Execution> {
        let accept = if call.key.is_some() { Execution::ordered_blocking } else { Execution::invoke_blocking };
        self.invocation(index, call, pin)?;
        Some(accept(&self.entities, call.target, self.choice(call, pin)?, call.payload(index)))
    }

    /// The work that a call creates, if its namespace can make it.
    fn execution(&self, index: Index, call: &Call, pin: Option<u32>) -> Option<Execution> {
        let choice = self.choice(call, pin)?;
        let definition = &self.entities.resolve(call.target, choice).ok()?.definition;
        // A call of a sequence is refused if the caller cannot access the package of a component.
        let is_forbidden =
            self.entities.unresolved_components(definition).iter().any(|why| *why != Unresolved::Missing);
        let accept = if call.key.is_some() { Execution::ordered } else { Execution::invoke };
        (!is_forbidden).then(|| accept(&self.entities, call.target, choice, call.payload(index)))
    }

    /// The version that a call asks for, if it can.
    fn choice(&self, call: &Call, pin: Option<u32>) -> Option<Choice> {
        let choice = match pin {
            None => Choice::Open,
            // Only the action's own namespace can choose a version.
            Some(_) if call.target.stored() == Target::Shared => return None,
            Some(number) => {
                Choice::Pinned(self.entities.action(call.target)?.versions().find(|one| one.number == number)?.revision)
            }
        };
        Some(choice)
    }

    /// `with_room` if the backlog and `key` have room, `when_full` if one is full, and both if the model allows either.
    fn admission(&self, key: Option<OrderingKey>, with_room: &[u16], when_full: &[u16]) -> Vec<u16> {
        let is_full = |has_ended: fn(&Work) -> bool| {
            let in_backlog = self.work.values().filter(|work| work.is_accepted && !has_ended(work));
            let with_key = self.earlier_work(key, Index::MAX).filter(|(_, work)| !has_ended(work));
            in_backlog.count() >= self.profile.backlog() || with_key.count() >= KEY_LIMIT
        };
        let may_be_full = is_full(Work::has_ended);
        let may_have_room = !is_full(Work::may_have_ended);
        [if may_be_full { when_full } else { &[] }, if may_have_room { with_room } else { &[] }].concat()
    }

    /// How far a new blocking call comes before it ends or must wait, if that is certain.
    fn predict(&self, call: &Call, pin: Option<u32>) -> Option<Execution> {
        let predecessors = self.predecessors(OrderingKey::of_call(call), Index::MAX);
        let conditions = self.conditions(Owner::User(self.generation), predecessors);
        let mut executions = self.blocking_invocation(0, call, pin)?.advance(conditions);
        executions.pop().filter(|_| executions.is_empty())
    }

    fn ordered_blocking_statuses(&self, call: &Call, pin: Option<u32>) -> Option<Vec<u16>> {
        self.predict(call, pin)?;
        let status = match self.awaited_outcome(call, pin) {
            None => 202,
            Some(Outcome::Success(_)) => 200,
            Some(_) => 502,
        };
        Some(self.admission(OrderingKey::of_call(call), &[status], &[429]))
    }

    /// The outcome that a waiting caller gets, unless the call is held: that of a whole flow, or of a first attempt.
    pub fn awaited_outcome(&self, call: &Call, pin: Option<u32>) -> Option<Outcome> {
        let Execution { records, state, .. } = self.predict(call, pin)?;
        let awaited =
            if call.target.is_flow() { records.last().filter(|_| state == State::Ended) } else { records.first() };
        awaited.map(|record| record.outcome.clone())
    }

    fn blocking_statuses(&self, call: &Call, pin: Option<u32>) -> Option<Vec<u16>> {
        // The call must be held before anything fails, because only failures after the wait are retried.
        let execution = self.predict(call, pin)?;
        let step = execution.current_step()?;
        let has_failed = execution.records.iter().any(|record| !matches!(record.outcome, Outcome::Success(_)));
        if has_failed || self.work.values().filter(|work| !work.has_ended()).count() >= MAX_UNFINISHED {
            return None;
        }
        let when_full: &[u16] = match step.retry {
            _ if call.target.is_flow() => return Some(self.admission(None, &[202], &[0])).filter(|all| *all == [202]),
            _ if self.memory_is_full => &[429],
            // On a busy machine, the wait can end before the call starts.
            Some(_) => &[503, 429],
            None => &[202, 429],
        };
        Some(self.admission(None, &[202], when_full))
    }

    fn cancel_statuses(&self, work: &Work, by: CancelBy) -> Option<Vec<u16>> {
        // On a full node, queued work would race for the container that this frees.
        if work.has_ended() || (self.memory_is_full && work.is_running()) {
            return None;
        }
        let is_possible = match (by, &work.executions[..]) {
            (CancelBy::Work, _) => true,
            (CancelBy::CurrentAttempt, [_]) => true,
            (CancelBy::PreviousAttempt, [execution]) => execution.current_step()?.follows_record,
            _ => false,
        };
        is_possible.then(|| if work.may_have_ended() { vec![200, 202, 404, 409] } else { vec![200, 202] })
    }

    fn redrive_statuses(&self, work: Index, target: Target) -> Option<Vec<u16>> {
        let letter = self.dead_letters(work, target).next()?;
        let is_certain = self.dead_letters(work, target).count() == self.work[&work].executions.len();
        if self.user != User::Active
            || !self.work[&work].has_ended()
            || !is_certain
            || self.work[&work].may_have_orphans()
        {
            return None;
        }
        let key = self.work[&work].key;
        Some(match self.entities.resolve_anew(target, letter.step.choice) {
            Ok(_) => self.admission(key, &[202], &[429]),
            Err(Unresolved::Missing | Unresolved::Unbound) => self.admission(key, &[409], &[409, 429]),
            Err(Unresolved::Forbidden) => self.admission(key, &[403], &[403, 429]),
        })
    }

    /// The dead letter for `target` in each execution of `work` that has one.
    fn dead_letters(&self, work: Index, target: Target) -> impl Iterator<Item = &DeadLetter> {
        let executions = self.work.get(&work).into_iter().flat_map(|work| &work.executions);
        executions.filter_map(move |execution| execution.dead_letters.iter().find(|one| one.step.target == target))
    }

    /// The operations that end all work, one at a time.
    pub fn next_cleanup(&self) -> Option<Operation> {
        let free = self.memory_is_full.then_some(Operation::FreeMemory);
        let open = self.closed_gates.first().map(|code| Operation::OpenGate(*code));
        let unfinished = self.work.iter().find(|(_, work)| !work.has_ended());
        free.or(open).or(unfinished.map(|(index, _)| Operation::Cancel(*index, CancelBy::Work)))
    }
}

impl Work {
    pub fn has_ended(&self) -> bool {
        self.executions.iter().all(|execution| execution.state == State::Ended)
    }

    pub fn may_have_ended(&self) -> bool {
        self.executions.iter().any(|execution| execution.state == State::Ended)
    }

    pub fn may_have_orphans(&self) -> bool {
        self.executions.iter().any(|execution| execution.has_orphans)
    }

    pub fn is_running(&self) -> bool {
        self.executions.iter().any(|execution| execution.running_code().is_some())
    }
}
