//! Actions as registers: clients store, read and delete them through all nodes at once, and whatever each saw must fit into
//! one order in which every operation happened between its request and its answer (linearizability).

mod state;

use std::{
    collections::HashSet,
    sync::{Mutex, PoisonError},
    thread::sleep,
};

use rand::{Rng, rngs::StdRng};
use serde_json::{Value, json};
use todc_utils::{
    linearizability::{
        WGLChecker,
        history::{Action, History},
    },
    specifications::Specification,
};

use super::{Clients, was_never_sent};
use crate::client::{Api, Reply};

/// Registers in use at a time.
const LIVE: usize = 3;
/// Then another takes its place: checking costs much more for long histories …
const OPERATIONS: usize = 60;
/// … and for those with many unknown ends.
const UNKNOWN: usize = 5;

/// What an action holds: a number in its parameters, and which revision of it that is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Stored {
    value: u64,
    version: u64,
}

impl Stored {
    /// The value of a state key.
    fn unversioned(value: u64) -> Option<Self> {
        Some(Self { value, version: 0 })
    }
}

/// One operation with what was answered. Those that begin with `Maybe` have no known end: they may happen at any time after
/// their request. One that never happens is as good as one that happens after all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Read(Option<Stored>),
    Put(Stored),
    /// Refused if there is one.
    Create(u64, bool),
    /// Returns what it took away.
    Delete(Option<Stored>),
    MaybePut(u64),
    MaybeCreate(u64),
    MaybeDelete,
    /// Returns the sum.
    Increment(u64),
    MaybeIncrement,
    /// Compare-and-set. Without `succeeded`, it has no known end.
    Swap {
        old: Option<u64>,
        new: u64,
        succeeded: Option<bool>,
    },
}

struct Register;

impl Specification for Register {
    type State = Option<Stored>;
    type Operation = Operation;

    fn init() -> Self::State {
        None
    }

    fn apply(operation: &Operation, state: &Self::State) -> (bool, Self::State) {
        let next = |value| Some(Stored { value, version: state.map_or(1, |old| old.version + 1) });
        let current = state.map(|stored| stored.value);
        match *operation {
            Operation::Read(seen) => (seen == *state, *state),
            Operation::Put(stored) => (Some(stored) == next(stored.value), Some(stored)),
            Operation::Create(value, true) => (state.is_none(), next(value)),
            Operation::Create(_, false) => (state.is_some(), *state),
            Operation::Delete(taken) => (taken == *state, None),
            Operation::MaybePut(value) => (true, next(value)),
            Operation::MaybeCreate(value) => (true, state.or_else(|| next(value))),
            Operation::MaybeDelete => (true, None),
            Operation::Increment(sum) => (sum == current.unwrap_or(0) + 1, Stored::unversioned(sum)),
            Operation::MaybeIncrement => (true, Stored::unversioned(current.unwrap_or(0) + 1)),
            Operation::Swap { old, new, succeeded } if old == current => {
                (succeeded != Some(false), Stored::unversioned(new))
            }
            Operation::Swap { succeeded, .. } => (succeeded != Some(true), *state),
        }
    }
}

/// All that was seen.
#[derive(Default)]
pub(super) struct Registers(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    all: Vec<OneRegister>,
    /// Places in `all`.
    live: [Option<usize>; LIVE],
    values: u64,
}

#[derive(Default)]
struct OneRegister {
    /// In the order in which they happened. The number tells operations apart; a call's own operation is of no account.
    actions: Vec<(usize, Action<Operation>)>,
    operations: usize,
    unknown: Vec<(usize, Operation)>,
}

/// An operation under way.
struct Call {
    register: usize,
    number: usize,
    value: u64,
}

impl Registers {
    /// One client, until the run is over.
    pub fn use_them(&self, clients: &Clients, mut rng: StdRng) {
        while clients.go_on() {
            let api = clients.any(&mut rng);
            let call = self.call(rng.random_range(0..LIVE));
            let path = format!("/actions/register-{}", call.register);
            match rng.random_range(0..100) {
                0..50 => self.end(&call, read(api, &path), None),
                50..80 => self.end(&call, put(api, &path, call.value), Some(Operation::MaybePut(call.value))),
                80..90 => self.end(&call, create(api, &path, call.value), Some(Operation::MaybeCreate(call.value))),
                _ => self.end(&call, delete(api, &path), Some(Operation::MaybeDelete)),
            }
            sleep(clients.think_time);
        }
    }

    fn seen(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call(&self, place: usize) -> Call {
        let mut seen = self.seen();
        let Seen { all, live, values } = &mut *seen;
        let is_used_up = |one: usize| all[one].operations >= OPERATIONS || all[one].unknown.len() >= UNKNOWN;
        let register = match live[place] {
            Some(register) if !is_used_up(register) => register,
            _ => {
                all.push(OneRegister::default());
                live[place] = Some(all.len() - 1);
                all.len() - 1
            }
        };
        *values += 1;
        let one = &mut all[register];
        let number = one.operations;
        one.operations += 1;
        one.actions.push((number, Action::Call(Operation::Read(None))));
        Call { register, number, value: *values }
    }

    /// `unknown`: what it may do yet if nobody knows its end.
    fn end(&self, call: &Call, outcome: Outcome, unknown: Option<Operation>) {
        let one = &mut self.seen().all[call.register];
        match (outcome, unknown) {
            (Outcome::Done(operation), _) => one.actions.push((call.number, Action::Response(operation))),
            (Outcome::Unknown, Some(operation)) => one.unknown.push((call.number, operation)),
            (Outcome::Nothing, _) | (Outcome::Unknown, None) => {
                one.actions.retain(|(number, _)| *number != call.number)
            }
        }
    }

    /// The number of operations whose end is known, and the histories that fit into no order.
    pub fn check(self) -> (usize, Vec<String>) {
        let seen = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        let mut wrong = Vec::new();
        let mut operations = 0;
        for (number, mut one) in seen.all.into_iter().enumerate() {
            let unknown: HashSet<usize> = one.unknown.iter().map(|(number, _)| *number).collect();
            one.actions.extend(one.unknown.iter().map(|(number, operation)| (*number, Action::Response(*operation))));
            if one.actions.is_empty() {
                continue;
            }
            operations += one.actions.len() / 2 - unknown.len();
            let shown = describe(&one.actions, &unknown);
            if !WGLChecker::<Register>::is_linearizable(History::from_actions(one.actions)) {
                wrong.push(format!("the history of register-{number} fits into no order:\n{shown}"));
            }
        }
        (operations, wrong)
    }
}

fn describe(actions: &[(usize, Action<Operation>)], unknown: &HashSet<usize>) -> String {
    let lines = actions.iter().map(|(number, action)| match action {
        Action::Call(_) => format!("  {number} asks"),
        Action::Response(operation) if unknown.contains(number) => {
            format!("  {number} has no known end: {operation:?}")
        }
        Action::Response(operation) => format!("  {number} is answered {operation:?}"),
    });
    lines.collect::<Vec<_>>().join("\n")
}

enum Outcome {
    Done(Operation),
    /// It may happen yet.
    Unknown,
    /// It was refused, and never happens.
    Nothing,
}

fn read(api: &Api, path: &str) -> Outcome {
    match api.request("GET", path, None) {
        Ok(reply) if reply.status == 200 => known(&reply, |stored| Operation::Read(Some(stored))),
        Ok(reply) if reply.status == 404 => Outcome::Done(Operation::Read(None)),
        _ => Outcome::Nothing,
    }
}

fn body(value: u64) -> Value {
    json!({ "exec": { "kind": "nodejs:20", "code": "x" }, "parameters": [{ "key": "value", "value": value }] })
}

fn put(api: &Api, path: &str, value: u64) -> Outcome {
    match api.request("PUT", &format!("{path}?overwrite=true"), Some(&body(value))) {
        Ok(reply) if reply.status == 200 => known(&reply, Operation::Put),
        other => not_done(other),
    }
}

fn create(api: &Api, path: &str, value: u64) -> Outcome {
    match api.request("PUT", path, Some(&body(value))) {
        Ok(reply) if reply.status == 200 => Outcome::Done(Operation::Create(value, true)),
        Ok(reply) if reply.status == 409 && reply.text.contains("already exists") => {
            Outcome::Done(Operation::Create(value, false))
        }
        other => not_done(other),
    }
}

fn delete(api: &Api, path: &str) -> Outcome {
    match api.request("DELETE", path, None) {
        Ok(reply) if reply.status == 200 => known(&reply, |stored| Operation::Delete(Some(stored))),
        Ok(reply) if reply.status == 404 => Outcome::Done(Operation::Delete(None)),
        other => not_done(other),
    }
}

fn known(reply: &Reply, operation: impl Fn(Stored) -> Operation) -> Outcome {
    let body = reply.json();
    let value = body.pointer("/parameters/0/value").and_then(Value::as_u64);
    match (value, super::version(&body)) {
        (Some(value), Some(version)) => Outcome::Done(operation(Stored { value, version })),
        _ => panic!("an action without number or version: {body}"),
    }
}

fn not_done(outcome: Result<Reply, ureq::Error>) -> Outcome {
    match outcome {
        // Somebody else changed it meanwhile, and the node says that it gave up.
        Ok(reply) if reply.status == 409 => Outcome::Nothing,
        Err(error) if was_never_sent(&error) => Outcome::Nothing,
        _ => Outcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_fine(actions: &[(usize, Action<Operation>)]) -> bool {
        WGLChecker::<Register>::is_linearizable(History::from_actions(actions.to_vec()))
    }

    fn call(number: usize) -> (usize, Action<Operation>) {
        (number, Action::Call(Operation::Read(None)))
    }

    fn answer(number: usize, operation: Operation) -> (usize, Action<Operation>) {
        (number, Action::Response(operation))
    }

    #[test]
    fn a_lost_or_repeated_increment_and_two_winners_of_a_swap_are_found() {
        let concurrent = |first, second| is_fine(&[call(0), call(1), answer(0, first), answer(1, second)]);
        assert_eq!(
            [1, 2, 3].map(|sum| concurrent(Operation::Increment(sum), Operation::Increment(1))),
            [false, true, false]
        );
        let swap = |succeeded| Operation::Swap { old: None, new: 7, succeeded: Some(succeeded) };
        assert_eq!([true, false].map(|succeeded| concurrent(swap(succeeded), swap(true))), [false, true]);
    }

    #[test]
    fn an_old_value_and_a_write_that_happened_twice_are_found() {
        let first = Stored { value: 7, version: 1 };
        let written = [call(0), answer(0, Operation::Put(first)), call(1)];
        let with = |seen| [&written[..], &[answer(1, Operation::Read(seen))]].concat();
        assert!(is_fine(&with(Some(first))));
        assert!(!is_fine(&with(None)));
        assert!(!is_fine(&with(Some(Stored { value: 7, version: 2 }))));
    }

    #[test]
    fn what_has_no_known_end_may_have_happened_or_not() {
        let first = Stored { value: 7, version: 1 };
        for seen in [None, Some(first)] {
            let history = [call(0), call(1), answer(1, Operation::Read(seen)), answer(0, Operation::MaybePut(7))];
            assert!(is_fine(&history));
        }
        // But not, then not.
        let undone = [
            call(0),
            call(1),
            answer(1, Operation::Read(Some(first))),
            call(2),
            answer(2, Operation::Read(None)),
            answer(0, Operation::MaybePut(7)),
        ];
        assert!(!is_fine(&undone));
    }
}
