//! Seeded histories of ops, compared with the [`Reference`] after each.

use rand::{Rng, SeedableRng, rngs::StdRng};

use super::{
    reference::{Item, Phase, Reference, Scope},
    *,
};

const HISTORIES: u64 = 40;
const LENGTH: usize = 300;

#[test]
fn any_history_matches_the_reference_and_leaves_nothing_behind() {
    for seed in 0..HISTORIES {
        println!("seed {seed}");
        let mut history = History::new(seed);
        (0..LENGTH).for_each(|_| history.step());
        history.drain();
        assert_is_idle(&history.shard);
    }
}

struct History {
    random: StdRng,
    shard: Shard,
    reference: Reference,
    sessions: [SessionId; 2],
    /// The ops that took effect. A proposer that lost the reply may repeat one at any later time.
    applied: Vec<ShardOp>,
}

impl History {
    fn new(seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        Self { random, shard: raised(), reference: Reference::default(), sessions: [ME, PEER], applied: Vec::new() }
    }

    fn step(&mut self) {
        let unfinished = self.reference.unfinished.len();
        let has_dead_letters = !self.reference.dead_letters.is_empty();
        let position = self.random.random_range(0..unfinished.max(1));
        match self.random.random_range(0..40) {
            0..26 if unfinished > 0 => self.progress(position),
            26..28 if unfinished > 0 => self.cancel(position),
            28 if has_dead_letters => self.redrive(),
            29 if has_dead_letters => self.purge(),
            30 => self.fence(),
            31..35 if !self.applied.is_empty() => self.repeat(),
            35..37 => self.fire(),
            _ => self.call(),
        }
    }

    /// Runs all work to its end, which shows that no key is stranded.
    fn drain(&mut self) {
        while !self.reference.unfinished.is_empty() {
            self.progress(0);
        }
        while !self.reference.dead_letters.is_empty() {
            self.purge();
        }
    }

    fn call(&mut self) {
        let session = self.pick(self.sessions);
        let item = self.new_item(session);
        self.admit(submit(session, item.to_work()), vec![vec![item]]);
        self.check(Some(session));
    }

    /// One fire, or a feed's commit of several.
    fn fire(&mut self) {
        let session = self.pick(self.sessions);
        let (mut fires, mut items) = (Vec::new(), Vec::new());
        for _ in 0..self.pick([1, 2, 3]) {
            let rules: Vec<Item> = (0..self.pick([1, 1, 2])).map(|_| self.new_item(session)).collect();
            fires.push(fire(self.new_id(), session, rules.iter().map(Item::to_work).collect()));
            items.push(rules);
        }
        let op = if fires.len() == 1 { ShardOp::Fire(Arc::new(fires.remove(0))) } else { commit(session, fires) };
        self.admit(op, items);
        self.check(Some(session));
    }

    fn redrive(&mut self) {
        let (letter, id) = (self.reference.dead_letters[0].clone(), self.new_id());
        let phase = if letter.scope.is_some() { Phase::Blocked } else { Phase::Unowned };
        let item = Item { id, first_attempt: id, flow: None, retries: 0, phase, ..letter };
        if self.admit(redrive(letter.first_attempt, id), vec![vec![item]]) {
            self.reference.dead_letters.remove(0);
        }
        self.check(None);
    }

    /// Returns whether `op` is accepted, with the items of all its `fires`.
    fn admit(&mut self, op: ShardOp, fires: Vec<Vec<Item>>) -> bool {
        if let Some(expected) = self.reference.refusal(&fires) {
            let refused = refusal(&mut self.shard, &op);
            assert_eq!((refused.reason, refused.acceptable_fires), expected);
            return false;
        }
        self.run(op);
        self.reference.unfinished.extend(fires.concat());
        true
    }

    fn purge(&mut self) {
        let letter = self.reference.dead_letters.remove(0);
        self.run(purge(letter.first_attempt));
        self.check(None);
    }

    fn cancel(&mut self, position: usize) {
        let item = self.reference.unfinished.remove(position);
        self.run(cancel(item.id));
        self.check(item.holder());
    }

    /// Takes the work at `position` to its next phase, or tries to if it is blocked.
    fn progress(&mut self, position: usize) {
        let item = self.reference.unfinished[position].clone();
        let attempt = self.shard.unfinished(item.id).unwrap().attempt;
        let session = self.pick(self.sessions);
        match (item.phase, self.random.random_range(0..6)) {
            (Phase::Blocked, _) => {
                assert_eq!(self.shard.run(&assign(item.id, session, attempt)), ShardReply::NotAssigned);
                assert_eq!(self.shard.run(&start(item.id, session, attempt)), ShardReply::NotGranted);
            }
            (Phase::Backoff, _) => {
                self.shard.run(&wake());
                let woken = self.reference.unfinished.iter_mut().filter(|item| item.phase == Phase::Backoff);
                woken.for_each(|item| item.phase = Phase::Unowned);
            }
            (Phase::Unowned, _) => self.change(position, assign(item.id, session, attempt), Phase::Owned(session)),
            (Phase::Owned(owner), 0) => self.change(position, release(item.id, owner, attempt), Phase::Unowned),
            (Phase::Owned(owner), 1 | 2) if item.flow.is_none() && item.scope.is_some() => {
                let step = self.new_step(owner, item.id);
                self.run(expand(owner, item.id, step.to_work()));
                self.reference.unfinished[position] = Item { scope: item.scope, ..step };
            }
            (Phase::Owned(_), _) => self.change(position, start(item.id, session, attempt), Phase::Started(session)),
            (Phase::Started(runner), _) => self.end_attempt(position, runner),
        }
        self.check(item.holder());
    }

    fn change(&mut self, position: usize, op: ShardOp, phase: Phase) {
        self.run(op);
        self.reference.unfinished[position].phase = phase;
    }

    /// A flow may continue after a failed step too, as a composition does.
    fn end_attempt(&mut self, position: usize, session: SessionId) {
        let Item { id, flow, scope, .. } = self.reference.unfinished[position];
        let status = self.pick([ActivationStatus::Success, ActivationStatus::ApplicationError]);
        let next = self.pick([flow, None]).map(|flow| self.new_step(session, flow));
        self.run(match flow {
            Some(flow) => advance(ended(id, session, status), flow, next.as_ref().map(Item::to_work)),
            None => ShardOp::Finish(Arc::new(ended(id, session, status))),
        });
        let is_retried = status != ActivationStatus::Success && self.reference.fail(position, &self.shard);
        match next {
            _ if is_retried => {}
            Some(step) => self.reference.unfinished[position] = Item { scope, ..step },
            None => _ = self.reference.unfinished.remove(position),
        }
    }

    fn fence(&mut self) {
        let node: usize = self.pick([0, 1]);
        let lost = self.sessions[node];
        self.sessions[node].incarnation += 1;
        self.run(fence(lost));
        for position in (0..self.reference.unfinished.len()).rev() {
            let phase = self.reference.unfinished[position].phase;
            if phase == Phase::Owned(lost) {
                self.reference.unfinished[position].phase = Phase::Unowned;
            } else if phase == Phase::Started(lost) && !self.reference.fail(position, &self.shard) {
                self.reference.unfinished.remove(position);
            }
        }
        self.check(None);
    }

    fn repeat(&mut self) {
        let op = &self.applied[self.random.random_range(0..self.applied.len())];
        let before = self.shard.state.clone();
        let reply = self.shard.run(op);
        assert!(!matches!(reply, ShardReply::OrderingRefused(_)), "the repeated {op:?} got {reply:?}");
        assert!(self.shard.state == before, "the repeated {op:?} changed the state");
        self.check(None);
    }

    fn run(&mut self, op: ShardOp) {
        self.shard.run(&op);
        self.applied.push(op);
    }

    /// Compares the states. What the last op unblocked must be announced: once to `owner`, or else to recovery.
    fn check(&mut self, owner: Option<SessionId>) {
        let mut expected = Vec::new();
        for id in self.reference.unblock(owner) {
            match owner {
                Some(owner) => expected.push(UnblockedWork { id, owner, attempt: 1 }),
                None => assert!(self.shard.batch.changes.contains(&ShardChange::TakenBack(id))),
            }
        }
        let mut delivered = std::mem::take(&mut self.shard.batch.unblocked);
        delivered.sort_by_key(|work| work.id);
        expected.sort_by_key(|work| work.id);
        assert_eq!(delivered, expected);
        self.reference.assert_matches(&self.shard);
    }

    /// The names are prefixes of each other, as those of stored keys can be.
    fn new_item(&mut self, owner: SessionId) -> Item {
        let item = self.new_unordered(owner);
        if self.random.random_bool(0.1) {
            return item;
        }
        let (action, table) = self.pick([("ns/a", "t"), ("ns/a", "t"), ("ns/a", "t"), ("ns/a", "tt"), ("ns/at", "t")]);
        let rows: [&[&str]; 7] = [&["1"], &["1"], &["11"], &["2"], &["1", "11"], &["11", "2"], &[]];
        Item { scope: Some(Scope { action, table, rows: self.pick(rows) }), phase: Phase::Blocked, ..item }
    }

    fn new_step(&mut self, owner: SessionId, flow: ActivationId) -> Item {
        Item { flow: Some(flow), ..self.new_unordered(owner) }
    }

    fn new_unordered(&mut self, owner: SessionId) -> Item {
        let (id, max_retries) = (self.new_id(), self.pick([None, Some(0), Some(2)]));
        Item { id, first_attempt: id, flow: None, scope: None, max_retries, retries: 0, phase: Phase::Owned(owner) }
    }

    fn new_id(&mut self) -> ActivationId {
        id(self.random.random())
    }

    fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.random.random_range(0..N)]
    }
}
