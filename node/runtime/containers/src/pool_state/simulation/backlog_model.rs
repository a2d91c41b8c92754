//! A model of one node's scheduler in `whisp-invoke`: `backlog/{queues,reservation,dispatch}.rs`, `scheduler.rs` and
//! `scheduler/forward.rs`. The constants have the names and values that they have there.
//!
//! It leaves out failures, drains, a caller's deadline and the forwarding of apps. `BRIEF_CALL` is shorter than a step, so
//! it never applies.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use protocol::{NodeId, peer::gossip::NodeLoad};
use rand::Rng;

use super::{
    network::{Host, Message, Outcome},
    node::{Ended, LeaseId, Start},
    workload::{Job, JobId, Lane},
};
use crate::{
    need::WorkClass,
    placement::{
        LocalState,
        rules::{self, Wish},
    },
    pool_state::WaitCause,
};

const STALE_MS: u64 = 50;
const ASKING: usize = 16;
const ASKING_TOGETHER: usize = 64;
const ASKING_FIRST: usize = 256;
/// Each namespace is taken to have its own shard, whose share of the requests exceeds `ASKING_EACH`.
const SHARDS: usize = 8;
const STARTS: u64 = 4;
const SHORT_TURN_MS: u64 = 250;
const LONG_TURN_MS: u64 = 5000;
const POSITION_TIMEOUT_MS: u64 = 20;
const BACKOFF_MS: u64 = 100;
const START_TIMEOUT_MS: u64 = 10_000;
const LINGER_MS: u64 = 1000;

#[derive(Default)]
pub(super) struct Scheduler {
    /// By pool.
    actions: BTreeMap<u32, Action>,
    /// Accepted work whose acceptance commits in the next step.
    accepting: Vec<Job>,
    placing: BTreeMap<JobId, Placing>,
    /// When each container that serves a queue began its turn.
    turns: BTreeMap<LeaseId, u64>,
    /// The senders of the forwarded blocking calls that run here.
    senders: BTreeMap<JobId, usize>,
    /// The pending notifications of `load_changed`.
    wakeups: usize,
}

/// An action's queue, and what its actor remembers.
#[derive(Default)]
struct Action {
    namespace: String,
    /// Each lane has jobs and their enqueue times.
    recovered: VecDeque<(Job, u64)>,
    new: VecDeque<(Job, u64)>,
    mapped: VecDeque<(Job, u64)>,
    is_turn_of_maps: bool,
    asking: usize,
    serving: usize,
    /// When the queue's watcher looks next.
    look_at_ms: Option<u64>,
    last_run_ms: Option<u64>,
    /// The number of consecutive forwarded calls, and the time of the last one.
    forwarded: Option<(u32, u64)>,
}

/// A job in the placement loop.
struct Placing {
    job: Job,
    source: Source,
    local: LocalRequest,
    stage: Stage,
    /// How often it has left the pool's queue to try the peers.
    attempts: u32,
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    Caller,
    /// A container request has taken the job out of its queue.
    Queue,
    Peer {
        sender: usize,
        deadline_ms: u64,
    },
}

#[derive(Clone, Copy, PartialEq)]
enum LocalRequest {
    None,
    Waiting,
    /// The container arrived while the job was with a peer.
    Granted(LeaseId),
}

#[derive(Clone, Copy)]
enum Stage {
    /// From this time on, a load update may wake the job.
    Queued {
        listens_from_ms: u64,
    },
    Forwarded {
        wish: Wish,
        since_ms: u64,
    },
}

impl Scheduler {
    pub fn submit(&mut self, host: &mut Host, job: Job) {
        if job.lane == Lane::Caller {
            let warm = if self.prefers_peer(host, &job) { None } else { host.node.take_warm(&job) };
            return match warm {
                Some(lease) => host.node.run(lease, job, Start::Immediate),
                None => self.place(host, job, Source::Caller),
            };
        }
        let may_start = job.lane != Lane::Recovered && self.action(&job).len() == 0;
        match may_start.then(|| host.node.take_warm(&job)).flatten() {
            Some(lease) => {
                self.begin_turn(host, &job, lease);
                run_owned(host, lease, job);
            }
            None if job.lane == Lane::Accepted => self.accepting.push(job),
            None => self.enqueue(host, job),
        }
    }

    /// The pool has a container for the job `id`.
    pub fn granted(&mut self, host: &mut Host, id: JobId, lease: LeaseId) {
        let Some(placing) = self.placing.get_mut(&id) else { return host.node.release(lease) };
        match (placing.local, placing.stage) {
            (LocalRequest::Waiting, Stage::Queued { .. }) => self.start(host, id, lease),
            (LocalRequest::Waiting, Stage::Forwarded { .. }) => placing.local = LocalRequest::Granted(lease),
            _ => host.node.release(lease),
        }
    }

    /// Passes the container of a job to the next in its queue, or else releases it.
    pub fn ended(&mut self, host: &mut Host, &Ended { ref job, lease, code_began_ms, .. }: &Ended) {
        let now_ms = host.node.now_ms;
        self.action(job).last_run_ms = Some(now_ms - code_began_ms);
        let Some(&since_ms) = self.turns.get(&lease) else {
            host.node.release(lease);
            if let Some(sender) = self.senders.remove(&job.id) {
                reply(host, sender, job, Outcome::Taken);
            }
            return;
        };
        let turn_ms = (STARTS * host.node.start_took_ms(lease)).clamp(SHORT_TURN_MS, LONG_TURN_MS);
        let may_keep = now_ms - since_ms < turn_ms && !host.node.exceeds_share(lease);
        if may_keep && let Some(next) = self.action(job).pop() {
            return run_owned(host, lease, next);
        }
        host.node.release(lease);
        self.turns.remove(&lease);
        self.action(job).serving -= 1;
        self.attend(host, job.pool);
    }

    /// Takes a forwarded job, or sends it back if another node seems better.
    pub fn receive(&mut self, host: &mut Host, sender: usize, job: Job, must_stay: bool, deadline_ms: u64) {
        let (own, wish) = (host.node.load_for(&job.program), self.wish(host, &job, Source::Caller));
        let own = NodeLoad { queued: own.queued + self.queued() as u32, ..own };
        if !must_stay && rules::better_place(&own, host.peers(), &wish).is_some() {
            return reply(host, sender, &job, Outcome::SentBack);
        }
        self.place(host, job, Source::Peer { sender, deadline_ms });
    }

    /// A peer has answered for the forwarded job `id`.
    pub fn answered(&mut self, host: &mut Host, id: JobId, outcome: Outcome) {
        let Stage::Forwarded { wish, since_ms } = self.placing[&id].stage else { panic!("the job was not forwarded") };
        self.wakeups += usize::from(outcome != Outcome::SentBack);
        match outcome {
            Outcome::Taken => {
                let Placing { job, source, .. } = self.remove(host, id);
                if source == Source::Queue {
                    self.request_container(host, job.pool);
                }
            }
            Outcome::SentBack if wish.is_last() => {
                let came = self.wish(host, &self.placing[&id].job, Source::Caller).came;
                self.try_peers(host, id, Wish { came, refusals: 0, ..wish }, since_ms);
            }
            Outcome::SentBack => self.try_peers(host, id, Wish { refusals: wish.refusals + 1, ..wish }, since_ms),
            Outcome::TimedOut => self.wait_here(host, id),
        }
    }

    pub fn tick(&mut self, host: &mut Host) {
        for job in std::mem::take(&mut self.accepting) {
            self.enqueue(host, job);
        }
        let is_due = |action: &Action| action.look_at_ms.is_some_and(|at_ms| at_ms <= host.node.now_ms);
        for pool in Vec::from_iter(self.actions.iter().filter(|(_, action)| is_due(action)).map(|(pool, _)| *pool)) {
            self.look(host, pool);
        }
        if host.has_peers() {
            self.expire(host);
            self.wakeups += usize::from(host.is_gossip_due());
            self.wake_waiters(host);
        }
    }

    /// The accepted work that the pools do not know of, which counts towards the node's load.
    pub fn queued(&self) -> usize {
        self.actions.values().map(Action::len).sum()
    }
}

/// The queue of accepted work.
impl Scheduler {
    fn action(&mut self, job: &Job) -> &mut Action {
        let new = || Action { namespace: job.program.namespace().to_owned(), ..Action::default() };
        self.actions.entry(job.pool).or_insert_with(new)
    }

    fn enqueue(&mut self, host: &mut Host, job: Job) {
        let (pool, now_ms, action) = (job.pool, host.node.now_ms, self.action(&job));
        action.look_at_ms.get_or_insert(now_ms);
        match job.lane {
            Lane::Recovered => action.recovered.push_back((job, now_ms)),
            Lane::Map(_) => action.mapped.push_back((job, now_ms)),
            Lane::Accepted | Lane::Caller => action.new.push_back((job, now_ms)),
        }
        self.attend(host, pool);
    }

    /// Requests a container if the queue has work, and neither a container nor a request.
    fn attend(&mut self, host: &mut Host, pool: u32) {
        let action = &self.actions[&pool];
        if action.len() > 0 && action.is_unattended() && self.capacity(action, ASKING_FIRST) > 0 {
            self.ask(host, pool, 1);
        }
    }

    /// Doubles the containers of a queue whose work is stale.
    fn look(&mut self, host: &mut Host, pool: u32) {
        let (action, now_ms) = (&self.actions[&pool], host.node.now_ms);
        let (more, look_at_ms) = match action.since_ms().map(|since_ms| since_ms + STALE_MS) {
            Some(stale_at_ms) if stale_at_ms <= now_ms => {
                let together = if action.is_unattended() { ASKING_FIRST } else { ASKING_TOGETHER };
                let capacity = ASKING.saturating_sub(action.asking).min(self.capacity(action, together));
                (action.serving.max(1).min(capacity), Some(now_ms + STALE_MS))
            }
            stale_at_ms => (0, stale_at_ms),
        };
        self.actions.get_mut(&pool).unwrap().look_at_ms = look_at_ms;
        self.ask(host, pool, more);
    }

    /// How many more requests the namespace of `action` may make under the total limit `most`.
    fn capacity(&self, action: &Action, most: usize) -> usize {
        let total: usize = self.actions.values().map(|other| other.asking).sum();
        let of_namespace = self.actions.values().filter(|other| other.namespace == action.namespace);
        let of_shard: usize = of_namespace.map(|other| other.asking).sum();
        most.saturating_sub(total).max(most.div_ceil(SHARDS).saturating_sub(of_shard))
    }

    fn ask(&mut self, host: &mut Host, pool: u32, requests: usize) {
        self.actions.get_mut(&pool).unwrap().asking += requests;
        (0..requests).for_each(|_| self.request_container(host, pool));
    }

    /// A request takes the next job out of the queue, and keeps it until it starts here or on a peer.
    fn request_container(&mut self, host: &mut Host, pool: u32) {
        let action = self.actions.get_mut(&pool).unwrap();
        match action.pop() {
            Some(job) => self.place(host, job, Source::Queue),
            None => action.asking -= 1,
        }
    }

    fn begin_turn(&mut self, host: &Host, job: &Job, lease: LeaseId) {
        self.action(job).serving += 1;
        self.turns.insert(lease, host.node.now_ms);
    }
}

/// The placement loop.
impl Scheduler {
    fn place(&mut self, host: &mut Host, job: Job, source: Source) {
        let (id, now_ms) = (job.id, host.node.now_ms);
        let peer = self.ask_actor(host, &job, source);
        let stage = Stage::Queued { listens_from_ms: now_ms };
        self.placing.insert(id, Placing { job, source, local: LocalRequest::None, stage, attempts: 0 });
        match peer {
            Some(peer) => {
                let wish = self.wish(host, &self.placing[&id].job, source);
                self.forward(host, id, peer, wish, now_ms);
            }
            None => self.wait_here(host, id),
        }
    }

    /// The peer that the action's actor names for a job that missed the warm path.
    fn ask_actor(&mut self, host: &mut Host, job: &Job, source: Source) -> Option<NodeId> {
        let now_ms = host.node.now_ms;
        let recent = self.action(job).forwarded.take().filter(|(_, last_ms)| now_ms < last_ms + LINGER_MS);
        if matches!(source, Source::Peer { .. }) || !may_leave(host, job) {
            return None;
        }
        let (load, containers) = (host.node.load_for(&job.program), host.node.containers(&job.program));
        let local = LocalState { load, containers, forwarded: recent.map_or(0, |(count, _)| count) };
        let wish = rules::for_miss(self.wish(host, job, source), &local)?;
        let peer = rules::better_place(&local.load, host.peers(), &wish)?;
        self.action(job).forwarded = Some((local.forwarded + 1, now_ms));
        Some(peer)
    }

    fn wait_here(&mut self, host: &mut Host, id: JobId) {
        let placing = self.placing.get_mut(&id).unwrap();
        placing.stage = Stage::Queued { listens_from_ms: host.node.now_ms + (BACKOFF_MS << placing.attempts) };
        match placing.local {
            LocalRequest::Waiting => {}
            LocalRequest::Granted(lease) => self.start(host, id, lease),
            LocalRequest::None => match host.node.take_warm(&placing.job) {
                Some(lease) => self.start(host, id, lease),
                None => {
                    placing.local = LocalRequest::Waiting;
                    host.node.request(&placing.job);
                }
            },
        }
    }

    fn start(&mut self, host: &mut Host, id: JobId, lease: LeaseId) {
        let Placing { job, source, .. } = self.placing.remove(&id).unwrap();
        match source {
            Source::Caller => host.node.run(lease, job, Start::Immediate),
            Source::Queue => {
                self.begin_turn(host, &job, lease);
                self.action(&job).asking -= 1;
                run_owned(host, lease, job);
            }
            Source::Peer { sender, .. } if job.lane == Lane::Caller => {
                self.senders.insert(id, sender);
                host.node.run(lease, job, Start::Immediate);
            }
            Source::Peer { sender, .. } => {
                self.begin_turn(host, &job, lease);
                reply(host, sender, &job, Outcome::Taken);
                host.node.run(lease, job, Start::AfterCommit);
            }
        }
    }

    fn try_peers(&mut self, host: &mut Host, id: JobId, wish: Wish, since_ms: u64) {
        match rules::better_place(&host.node.load_for(&self.placing[&id].job.program), host.peers(), &wish) {
            Some(peer) => self.forward(host, id, peer, wish, since_ms),
            None => self.wait_here(host, id),
        }
    }

    fn forward(&mut self, host: &mut Host, id: JobId, peer: NodeId, wish: Wish, since_ms: u64) {
        let placing = self.placing.get_mut(&id).unwrap();
        placing.stage = Stage::Forwarded { wish, since_ms };
        let deadline_ms = if placing.source == Source::Queue { since_ms + START_TIMEOUT_MS } else { u64::MAX };
        let message = Message::Forward { job: placing.job.clone(), must_stay: wish.is_last(), deadline_ms };
        host.outbox.push((peer.0 as usize, message));
    }

    fn remove(&mut self, host: &mut Host, id: JobId) -> Placing {
        let mut placing = self.placing.remove(&id).unwrap();
        placing.withdraw(host);
        placing
    }

    /// Gives up the queue positions of jobs that stay with a peer, and returns the peers' jobs that are overdue.
    fn expire(&mut self, host: &mut Host) {
        let (now_ms, mut overdue) = (host.node.now_ms, Vec::new());
        for placing in self.placing.values_mut() {
            match (placing.stage, placing.source) {
                (Stage::Forwarded { since_ms, .. }, _) if since_ms + POSITION_TIMEOUT_MS <= now_ms => {
                    self.wakeups += usize::from(placing.local != LocalRequest::None);
                    placing.withdraw(host);
                }
                (_, Source::Peer { sender, deadline_ms }) if deadline_ms <= now_ms => {
                    overdue.push((placing.job.id, sender));
                }
                _ => {}
            }
        }
        for (id, sender) in overdue {
            let job = self.remove(host, id).job;
            reply(host, sender, &job, Outcome::TimedOut);
        }
    }

    /// Each notification wakes the job that has listened longest. One is kept if no job listens.
    fn wake_waiters(&mut self, host: &mut Host) {
        let now_ms = host.node.now_ms;
        while self.wakeups > 0 {
            let listeners = self.placing.iter().filter_map(|(id, placing)| match placing.stage {
                Stage::Queued { listens_from_ms } if listens_from_ms <= now_ms => Some((listens_from_ms, *id)),
                _ => None,
            });
            let Some((_, id)) = listeners.min() else {
                self.wakeups = 1;
                return;
            };
            self.wakeups -= 1;
            let sees_vacancy = self.sees_vacancy(host, &self.placing[&id]);
            let placing = self.placing.get_mut(&id).unwrap();
            match placing.source {
                _ if !sees_vacancy => placing.stage = Stage::Queued { listens_from_ms: now_ms },
                Source::Peer { sender, .. } => {
                    let job = self.remove(host, id).job;
                    reply(host, sender, &job, Outcome::SentBack);
                }
                source => {
                    placing.attempts += 1;
                    let wish = self.wish(host, &self.placing[&id].job, source);
                    self.try_peers(host, id, wish, now_ms);
                }
            }
        }
    }

    fn sees_vacancy(&self, host: &mut Host, Placing { job, source, .. }: &Placing) -> bool {
        let cause = match (host.node.wait_cause(&job.program), source) {
            (Some(WaitCause::Memory | WaitCause::Deadlock), _) => WaitCause::Memory,
            (None, _) | (_, Source::Peer { .. }) => return false,
            (Some(cause), _) => cause,
        };
        let wish = self.wish(host, job, Source::Caller);
        let relieving = host.peers().filter(|peer| rules::may_relieve(cause, peer.load, &wish));
        may_leave(host, job) && rules::has_vacancy(&host.node.load_for(&job.program), relieving, &wish)
    }

    fn prefers_peer(&self, host: &mut Host, job: &Job) -> bool {
        if !may_leave(host, job) || host.node.leases() < host.node.size.cores {
            return false;
        }
        let wish = self.wish(host, job, Source::Caller);
        !wish.is_brief && rules::better_place(&host.node.load_for(&job.program), host.peers(), &wish).is_some()
    }

    fn wish(&self, host: &mut Host, job: &Job, source: Source) -> Wish {
        let action = self.actions.get(&job.pool);
        let brief_limit = rules::brief_limit(host.node.leases(), host.node.size.cores as u16);
        let last_run = action.and_then(|action| action.last_run_ms).map(Duration::from_millis);
        Wish {
            key: job.pool,
            memory_mb: job.program.need.memory.as_mib() as u32,
            more_wait: source == Source::Queue && action.is_some_and(|action| action.len() > 0),
            is_brief: last_run.is_some_and(|run| run < brief_limit),
            // The loads that arrived in this step are older than the request.
            came: host.node.now() + Duration::from_micros(1),
            lot: host.random.random(),
            refusals: 0,
        }
    }
}

impl Action {
    fn len(&self) -> usize {
        self.recovered.len() + self.new.len() + self.mapped.len()
    }

    fn is_unattended(&self) -> bool {
        self.serving == 0 && self.asking == 0
    }

    fn since_ms(&self) -> Option<u64> {
        [&self.recovered, &self.new, &self.mapped].into_iter().filter_map(|lane| Some(lane.front()?.1)).min()
    }

    fn pop(&mut self) -> Option<Job> {
        let lanes = if self.is_turn_of_maps {
            [&mut self.recovered, &mut self.mapped, &mut self.new]
        } else {
            [&mut self.recovered, &mut self.new, &mut self.mapped]
        };
        self.is_turn_of_maps = !self.is_turn_of_maps;
        lanes.into_iter().find_map(VecDeque::pop_front).map(|(job, _)| job)
    }
}

impl Placing {
    /// Ends the request for a local container.
    fn withdraw(&mut self, host: &mut Host) {
        match std::mem::replace(&mut self.local, LocalRequest::None) {
            LocalRequest::None => {}
            LocalRequest::Waiting => host.node.cancel(&self.job),
            LocalRequest::Granted(lease) => host.node.release(lease),
        }
    }
}

/// Runs accepted work on its owner, where an item needs no committed start.
fn run_owned(host: &mut Host, lease: LeaseId, job: Job) {
    let start = if job.is_item() { Start::Immediate } else { Start::AfterCommit };
    host.node.run(lease, job, start);
}

fn may_leave(host: &Host, job: &Job) -> bool {
    host.has_peers() && job.program.need.class() == WorkClass::Function
}

fn reply(host: &mut Host, sender: usize, job: &Job, outcome: Outcome) {
    host.outbox.push((sender, Message::Reply { job: job.clone(), outcome }));
}
