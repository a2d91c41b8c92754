//! Generates a history from a seed alone.
//!
//! The generator runs the model to see which work is unfinished, and prefers operations that affect it. Uniformly
//! random operations would rarely meet any.

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::{
    entities::Choice,
    execution::{Execution, State},
    model::{MAX_UNFINISHED, Model, Profile, User},
    operation::{Backoff, Body, Call, CancelBy, Definition, Index, Namespace, Operation, Retry, Role, Target, Weight},
    ordering::Predecessors,
};

const LENGTH: usize = 120;

/// The first operations create every entity.
pub const SETUP_LENGTH: usize = 10;

pub fn history(profile: Profile, seed: u64) -> Vec<Operation> {
    let mut generator =
        Generator { random: StdRng::seed_from_u64(seed), model: Model::new(profile), history: Vec::new() };
    generator.push(Operation::SetSecret(Namespace::Caller));
    generator.push(Operation::SetSecret(Namespace::Provider));
    generator.push(Operation::Share);
    generator.push(Operation::Bind);
    for target in Target::ALL.into_iter().filter(|target| *target != Target::Bound) {
        let definition = generator.definition(target);
        generator.push(Operation::Deploy(target, definition, None));
    }
    assert_eq!(generator.history.len(), SETUP_LENGTH);
    while generator.history.len() < LENGTH {
        let mut candidates = generator.candidates();
        candidates.retain(|(_, operation)| generator.model.statuses(operation).is_some());
        let (_, operation) =
            candidates.choose_weighted(&mut generator.random, |(weight, _)| *weight).expect("an update");
        let as_caller = Operation::AsCaller(Box::new(operation.clone()));
        let is_callers = generator.random.random_bool(0.3) && generator.model.statuses(&as_caller).is_some();
        let operation = if is_callers { as_caller } else { generator.delay_some(operation) };
        generator.push(operation);
    }
    generator.history
}

struct Generator {
    random: StdRng,
    /// Follows the usual answer and the first allowed execution.
    model: Model,
    history: Vec<Operation>,
}

impl Generator {
    fn push(&mut self, operation: Operation) {
        let status = self.model.statuses(&operation).expect("a possible operation")[0];
        self.model.apply(self.history.len(), &operation, status);
        self.model.work.values_mut().for_each(|work| work.executions.truncate(1));
        self.history.push(operation);
    }

    /// Delays every third non-blocking call, if the model allows that.
    fn delay_some(&self, operation: &Operation) -> Operation {
        let Operation::Invoke(call, pin) = operation else { return operation.clone() };
        let delayed = Operation::InvokeDelayed(call.clone(), *pin);
        let is_chosen = self.history.len().is_multiple_of(3) && self.model.statuses(&delayed).is_some();
        if is_chosen { delayed } else { operation.clone() }
    }

    /// Operations with their relative frequencies. The caller drops the impossible ones.
    fn candidates(&mut self) -> Vec<(u32, Operation)> {
        [
            self.submissions(),
            self.feeds(),
            self.changes(),
            self.keys_and_secrets(),
            self.follow_ups(),
            self.scheduling(),
            self.contention(),
        ]
        .concat()
    }

    fn submissions(&mut self) -> Vec<(u32, Operation)> {
        let call = self.call();
        let pin = self.pin(call.target);
        // At a full backlog, these two are only refused.
        let share = if self.has_room() { 30 } else { 2 };
        let mut all = vec![(2 * share, Operation::Invoke(call, pin)), (share, Operation::Fire(self.call()))];
        for target in Target::ALL {
            let call = self.call_of(target);
            let blocking = Operation::InvokeBlocking(call, self.pin(target));
            // A call that continues after a 503 needs a full backlog and a closed gate, which is rare.
            let is_rare = self.model.statuses(&blocking).is_some_and(|statuses| statuses.contains(&503));
            all.push((if is_rare { 150 } else { 4 }, blocking));
        }
        all
    }

    /// More work for the ordering keys that are busy, and a crash while work waits for one.
    fn contention(&self) -> Vec<(u32, Operation)> {
        let mut all = Vec::new();
        for (index, work) in self.model.work.iter().filter(|(_, work)| work.key.is_some() && !work.has_ended()) {
            if work.executions[0].is_blocked {
                all.extend((!self.history.contains(&Operation::Restart)).then_some((4, Operation::Restart)));
                continue;
            }
            let (Operation::Invoke(call, _)
            | Operation::InvokeBlocking(call, _)
            | Operation::Fire(call)
            | Operation::Event(call)) = &self.history[*index]
            else {
                continue;
            };
            let repeats = [
                Operation::Invoke(call.clone(), None),
                Operation::InvokeBlocking(call.clone(), None),
                Operation::Fire(call.clone()),
                Operation::Event(call.clone().without_defaults()),
            ];
            for repeat in repeats.into_iter().filter(|repeat| self.model.key_of(repeat) == work.key) {
                let is_accepted = self.has_room() && self.model.statuses(&repeat) == Some(vec![202]);
                all.push((if is_accepted { 40 } else { 3 }, repeat));
            }
        }
        all
    }

    fn feeds(&mut self) -> Vec<(u32, Operation)> {
        let is_accepted = self.model.has_feeds && self.has_room();
        vec![
            (if is_accepted { 40 } else { 3 }, Operation::Event(self.call().without_defaults())),
            (200, Operation::CreateFeeds),
            (if self.model.role == Role::Invoker { 40 } else { 2 }, Operation::ReadFeedInSequence),
        ]
    }

    /// Changes of entities and of the user.
    fn changes(&mut self) -> Vec<(u32, Operation)> {
        let upcoming: Vec<Target> = self.executions().flat_map(|(_, execution)| execution.upcoming()).collect();
        let failed = self.dead_letters().into_iter().map(|(_, target)| target);
        let affected: Vec<Target> = upcoming.iter().copied().chain(failed).chain([self.pick(&Target::ALL)]).collect();
        let target = self.pick(&affected).stored();
        let weight = self.pick(&[Weight::Zero, Weight::Hundred, Weight::Hundred]);
        let if_used = |target| if upcoming.contains(&target) { 10 } else { 1 };
        let if_busy = if upcoming.is_empty() { 0 } else { 6 };
        let mut all = vec![
            (20, Operation::Deploy(target, self.definition(target), None)),
            (20, Operation::Deploy(target, self.definition(target), Some(weight))),
            (12, Operation::Delete(target)),
            (20, Operation::SetWeight(target, self.pick(&[Weight::Zero, Weight::Hundred]))),
            (20, Operation::Abort(target)),
            (10, Operation::Promote(target)),
            (if_used(Target::Bound), Operation::Unbind),
            (if_used(Target::Bound).max(if_used(Target::Shared)), Operation::Unshare),
            (if self.model.entities.binding.is_none() { 20 } else { if_used(Target::Bound) }, Operation::Bind),
            (if self.model.entities.is_shared { if_used(Target::Shared) } else { 20 }, Operation::Share),
            (if_busy, Operation::Block),
            (if_busy, Operation::Rotate),
            (if_busy / 2, Operation::ReplaceUsers),
            (if self.model.user == User::Blocked { 30 } else { if_busy }, Operation::DeleteUser),
            (60, Operation::Unblock),
            (120, Operation::CreateUser),
        ];
        for target in Target::ALL {
            if self.model.entities.action(target).is_none() {
                all.push((15, Operation::Deploy(target.stored(), self.definition(target.stored()), None)));
            }
        }
        all
    }

    /// A low role and a missing secret are brief, because little else happens meanwhile.
    fn keys_and_secrets(&mut self) -> Vec<(u32, Operation)> {
        let weight = match self.model.role {
            Role::Viewer => 150,
            Role::Invoker => 50,
            Role::Deployer | Role::Owner => 15,
        };
        let role = self.pick(&[Role::Viewer, Role::Invoker, Role::Deployer, Role::Deployer, Role::Owner]);
        let mut all = vec![(weight, Operation::SwitchKey(role))];
        for namespace in [Namespace::Caller, Namespace::Provider] {
            let is_needed =
                self.executions().flat_map(|(_, one)| one.upcoming()).any(|next| next.namespace() == namespace);
            let weight = if is_needed { 12 } else { 4 };
            let exists = self.model.entities.secrets.contains_key(&namespace);
            all.push((if exists { weight } else { 40 }, Operation::SetSecret(namespace)));
            all.push((weight / 2, Operation::DeleteSecret { namespace, force: self.random.random_bool(0.6) }));
        }
        all
    }

    /// Cancellations and redrives.
    fn follow_ups(&mut self) -> Vec<(u32, Operation)> {
        let mut all = Vec::new();
        for (work, execution) in self.executions() {
            let weight = if matches!(execution.state, State::Backoff(_)) { 10 } else { 2 };
            all.push((weight, Operation::Cancel(work, CancelBy::Work)));
            all.push((weight, Operation::Cancel(work, CancelBy::CurrentAttempt)));
            all.push((20, Operation::Cancel(work, CancelBy::PreviousAttempt)));
        }
        for (work, target) in self.dead_letters().into_iter().rev().take(4) {
            let mut letters = self.model.work[&work].executions[0].dead_letters.iter();
            let choice = letters.find(|letter| letter.step.target == target).expect("a dead letter").step.choice;
            // Most redrives follow a change of the action, as they do in practice.
            let is_unchanged = self.model.entities.resolve(target, Choice::Open).is_ok_and(|version| {
                [Choice::Drawn(version.revision), Choice::Pinned(version.revision)].contains(&choice)
            });
            let redrive = Operation::Redrive(work, target);
            let is_key_busy = self.model.predecessors(self.model.work[&work].key, Index::MAX) != Predecessors::Ended;
            let weight = match choice {
                _ if is_key_busy && !self.history.contains(&redrive) => 150,
                _ if is_unchanged || self.history.contains(&redrive) => 3,
                Choice::Pinned(_) => 90,
                _ => 30,
            };
            all.push((weight, redrive));
        }
        all
    }

    /// Operations that hold work or let it continue.
    fn scheduling(&mut self) -> Vec<(u32, Operation)> {
        let running: Vec<Index> = self.executions().filter_map(|(_, execution)| execution.running_code()).collect();
        let unfinished = self.unfinished();
        let mut all = vec![
            (15, Operation::FillMemory),
            (5 + 15 * unfinished as u32, Operation::FreeMemory),
            (u32::from(unfinished > 0 && !self.history.contains(&Operation::Restart)), Operation::Restart),
        ];
        all.extend(running.into_iter().map(|code| (25, Operation::OpenGate(code))));
        for target in Target::ALL.into_iter().filter(|target| !target.is_sequence()) {
            let version = self.model.entities.resolve(target, Choice::Open);
            all.extend(version.map(|version| (6, Operation::CloseGate(version.code))));
        }
        all
    }

    fn call(&mut self) -> Call {
        let target = self.pick(&Target::ALL);
        self.call_of(target)
    }

    fn call_of(&mut self, target: Target) -> Call {
        let length =
            if matches!(target, Target::Conductor | Target::Outer) { self.random.random_range(1..=2) } else { 0 };
        let components = [Target::Alpha, Target::Beta, Target::Bound, Target::Inner];
        let key = match self.model.profile {
            Profile::Unordered => None,
            Profile::Ordered => self.pick(&[Some("a"), Some("a"), Some("a"), Some("b"), None]),
        };
        let entities = &self.model.entities;
        let version = entities.resolve(target, Choice::Open);
        let defaults = version.map(|version| entities.parameters(target, version)).unwrap_or_default();
        Call { target, key, defaults, route: (0..length).map(|_| self.pick(&components)).collect() }
    }

    fn pin(&mut self, target: Target) -> Option<u32> {
        let numbers: Vec<u32> = self.model.entities.action(target)?.versions().map(|version| version.number).collect();
        (target.stored() != Target::Shared && self.random.random_bool(0.5)).then(|| self.pick(&numbers))
    }

    fn definition(&mut self, target: Target) -> Definition {
        let body = if target.is_sequence() {
            let components: Vec<Target> = Target::ALL.into_iter().filter(|component| *component < target).collect();
            Body::Sequence((0..self.random.random_range(2..=3)).map(|_| self.pick(&components)).collect())
        } else if self.random.random_bool(if target == Target::Conductor { 0.1 } else { 0.35 }) {
            Body::Fail
        } else {
            Body::Echo
        };
        let retry = |max, backoff| Some(Retry { max, backoff });
        let policies = [
            None,
            None,
            None,
            retry(0, Backoff::Zero),
            retry(1, Backoff::Zero),
            retry(2, Backoff::Zero),
            retry(1, Backoff::Hour),
        ];
        let previous = self.model.entities.action(target).map(|action| action.current.definition.keeps_history);
        let keeps_history = previous.unwrap_or_else(|| self.random.random_bool(0.25));
        let names_secret = !target.is_sequence() && self.random.random_bool(0.5);
        Definition { body, retry: self.pick(&policies), keeps_history, names_secret }
    }

    fn executions(&self) -> impl Iterator<Item = (Index, &Execution)> {
        self.model.work.iter().map(|(index, work)| (*index, &work.executions[0]))
    }

    fn has_room(&self) -> bool {
        self.unfinished() < self.model.profile.backlog().min(MAX_UNFINISHED)
    }

    fn unfinished(&self) -> usize {
        self.model.work.values().filter(|work| !work.has_ended()).count()
    }

    fn dead_letters(&self) -> Vec<(Index, Target)> {
        let letters =
            self.executions().flat_map(|(work, one)| one.dead_letters.iter().map(move |letter| (work, letter)));
        letters.map(|(work, letter)| (work, letter.step.target)).collect()
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).expect("a choice")
    }
}
