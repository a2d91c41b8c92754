//! What the documentation says about maps. Each map runs one input at a time.

pub const INPUTS: usize = 3;

/// A version of the action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// The index of the operation that deployed it. Its results and errors show this.
    pub mark: usize,
    pub fails: bool,
    pub names_secret: bool,
}

/// Maps are numbered in the order of their creation.
#[derive(Debug, Clone, Copy)]
pub enum Operation {
    Deploy(Version),
    /// The weight is 0 or 100.
    DeployCanary(Version, u8),
    AbortCanary,
    ClearHistory,
    DeleteAction,
    /// Without force. The driver then sets it again.
    DeleteSecret,
    Start {
        max_failures: Option<usize>,
    },
    /// Lets the running input of the map end.
    Step(usize),
    Cancel(usize),
    Rerun(usize),
    /// `kill -9`.
    Restart,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Running,
    Succeeded,
    Failed,
    Cancelled,
}

#[derive(Debug)]
pub struct Map {
    pub state: State,
    /// The version in which each input has ended.
    pub outcomes: [Option<Version>; INPUTS],
    version: Version,
    max_failures: Option<usize>,
}

#[derive(Debug, Default)]
pub struct Model {
    pub current: Option<Version>,
    /// The stable version, and the weight of the current one.
    pub canary: Option<(Version, u8)>,
    pub maps: Vec<Map>,
    /// How often the `then` action has been invoked.
    pub reductions: usize,
    pub restarts: usize,
}

impl Map {
    pub fn next_input(&self) -> Option<usize> {
        self.outcomes.iter().position(Option::is_none)
    }

    pub fn failed(&self) -> usize {
        self.outcomes.iter().flatten().filter(|version| version.fails).count()
    }

    pub fn succeeded(&self) -> usize {
        self.outcomes.iter().flatten().count() - self.failed()
    }

    fn stop(&mut self, state: State) {
        if self.state == State::Running {
            self.state = state;
        }
    }
}

impl Model {
    pub fn running(&self) -> Vec<usize> {
        (0..self.maps.len()).filter(|number| self.maps[*number].state == State::Running).collect()
    }

    pub fn next_cleanup(&self) -> Option<Operation> {
        self.running().pop().map(Operation::Step)
    }

    pub fn status(&self, operation: Operation) -> u16 {
        use Operation::*;
        match operation {
            Start { .. } | Rerun(_) | ClearHistory | DeleteAction if self.current.is_none() => 404,
            AbortCanary if self.canary.is_none() => 404,
            ClearHistory if self.canary.is_some() => 409,
            DeleteSecret if self.in_service().any(|version| version.names_secret) => 409,
            Rerun(number) if matches!(self.maps[number].state, State::Running | State::Succeeded) => 409,
            Start { .. } | Rerun(_) => 202,
            _ => 200,
        }
    }

    pub fn apply(&mut self, operation: Operation) {
        if self.status(operation) >= 400 {
            return;
        }
        match operation {
            Operation::Deploy(version) => (self.current, self.canary) = (Some(version), None),
            Operation::DeployCanary(version, weight) => {
                self.canary = self.stable().or(self.current).map(|stable| (stable, weight));
                self.current = Some(version);
            }
            Operation::AbortCanary => (self.current, self.canary) = (self.stable(), None),
            Operation::DeleteAction => {
                (self.current, self.canary) = (None, None);
                self.maps.iter_mut().for_each(|map| map.stop(State::Failed));
            }
            Operation::Start { max_failures } => {
                let version = self.serving();
                self.maps.push(Map { state: State::Running, outcomes: [None; INPUTS], version, max_failures });
            }
            Operation::Step(number) => self.step(number),
            Operation::Cancel(number) => self.maps[number].stop(State::Cancelled),
            Operation::Rerun(number) => {
                let version = self.serving();
                let map = &mut self.maps[number];
                (map.state, map.version) = (State::Running, version);
                map.outcomes = map.outcomes.map(|outcome| outcome.filter(|version| !version.fails));
            }
            Operation::Restart => self.restarts += 1,
            Operation::ClearHistory | Operation::DeleteSecret => {}
        }
    }

    fn step(&mut self, number: usize) {
        let map = &mut self.maps[number];
        let input = map.next_input().expect("the map runs");
        map.outcomes[input] = Some(map.version);
        let failed = map.failed();
        if map.next_input().is_none() {
            map.stop(if failed == 0 { State::Succeeded } else { State::Failed });
            self.reductions += usize::from(failed <= map.max_failures.unwrap_or(0));
        } else if map.max_failures.is_some_and(|allowed| failed > allowed) {
            map.stop(State::Failed);
        }
    }

    fn stable(&self) -> Option<Version> {
        self.canary.map(|(stable, _)| stable)
    }

    fn serving(&self) -> Version {
        match self.canary {
            Some((stable, 0)) => stable,
            _ => self.current.expect("the action exists"),
        }
    }

    fn in_service(&self) -> impl Iterator<Item = Version> {
        let held = self.running().into_iter().map(|number| self.maps[number].version);
        held.chain(self.current).chain(self.stable())
    }
}
