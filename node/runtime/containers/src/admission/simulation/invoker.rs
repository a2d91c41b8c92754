//! Plays the part of `whisp-invoke` on one node: it queues work, and runs or sends it where the queue says.
//!
//! It leaves out failures, drains and a caller's deadline.

use std::{collections::BTreeMap, time::Duration};

use protocol::{ActivationId, NodeId, peer::gossip::NodeLoad};

use super::{
    network::{Host, Message, Outcome},
    node::{Detour, Ended, LeaseId, Start},
    workload::{Job, JobId, Lane},
};
use crate::{
    placement::{self, PlacementRequest},
    queue::{self, Entry, Origin, Redirect, Ticket},
};

/// A peer declines accepted work that has no container after this long.
const START_TIMEOUT_MS: u64 = 10_000;

#[derive(Default)]
pub(super) struct Invoker {
    /// Accepted work whose acceptance commits in the next step.
    accepting: Vec<Job>,
    queued: BTreeMap<JobId, (Job, Entry)>,
    forwarded: BTreeMap<JobId, Forwarded>,
    /// The senders of the peers' jobs that have yet to be answered.
    senders: BTreeMap<JobId, usize>,
    /// The peers' accepted work, by its deadline.
    deadlines: BTreeMap<(u64, JobId), Ticket>,
    /// The items that go back to their shard.
    pub returned_items: Vec<Job>,
}

struct Forwarded {
    job: Job,
    entry: Entry,
    request: PlacementRequest,
    deadline_ms: Option<u64>,
    detour: Option<Detour>,
}

impl Invoker {
    pub fn submit(&mut self, host: &mut Host, job: Job) {
        let may_start = job.lane != Lane::Caller || !prefers_peer(host, &job);
        match may_start.then(|| host.node.take_warm(&job)).flatten() {
            Some(lease) => run_owned(host, lease, job),
            None if job.lane == Lane::Accepted => self.accepting.push(job),
            None => self.queue_owned(host, job),
        }
    }

    /// Takes a forwarded job, or sends it back if another node seems better.
    pub fn receive(&mut self, host: &mut Host, sender: usize, job: Job, must_stay: bool, deadline_ms: Option<u64>) {
        let own = host.node.load_for(&job.program);
        let own = NodeLoad { queued: own.queued + host.node.unrequested(), ..own };
        let request = host.view.lock().request(&job.program.spec, &own);
        if !must_stay && placement::better_peer(&own, host.view.lock().peers(), &request).is_some() {
            return host.outbox.push((sender, Message::Reply { job, outcome: Outcome::SentBack }));
        }
        let (id, entry) = (job.id, new_entry(host, &job, Origin::Peer));
        self.senders.insert(id, sender);
        let ticket = self.queue(host, job, entry);
        self.deadlines.extend(deadline_ms.map(|deadline_ms| ((deadline_ms, id), ticket)));
    }

    pub fn granted(&mut self, host: &mut Host, id: JobId, lease: LeaseId) {
        let (job, entry) = self.queued.remove(&id).expect("a job is answered once");
        if entry.origin == Origin::Peer && job.lane != Lane::Caller {
            self.reply(host, &job, Outcome::Taken);
            host.node.run(lease, job, Start::AfterCommit);
        } else {
            run_owned(host, lease, job);
        }
    }

    pub fn redirected(&mut self, host: &mut Host, id: JobId, to: Redirect, detour: Option<Detour>) {
        let (job, entry) = self.queued.remove(&id).expect("a job is answered once");
        match to {
            _ if entry.origin == Origin::Peer => self.reply(host, &job, Outcome::SentBack),
            Redirect::Peer(peer) => {
                let request = host.view.lock().request(&job.program.spec, &host.node.load_for(&job.program));
                let request = PlacementRequest { has_followers: detour.is_some(), ..request };
                let deadline_ms = detour.is_some().then_some(host.node.now_ms + START_TIMEOUT_MS);
                self.forward(host, peer, Forwarded { job, entry, request, deadline_ms, detour });
            }
            Redirect::Shard => {
                self.returned_items.push(job);
                host.node.end_detour(detour);
            }
            Redirect::Recheck => panic!("every node can run every version"),
        }
    }

    /// A peer has answered for the forwarded job `id`.
    pub fn answered(&mut self, host: &mut Host, id: JobId, outcome: Outcome) {
        let mut forwarded = self.forwarded.remove(&id).expect("the job was forwarded");
        if outcome == Outcome::SentBack && !forwarded.request.is_last() {
            forwarded.request.refusals += 1;
            let own = host.node.load_for(&forwarded.job.program);
            let peer = placement::better_peer(&own, host.view.lock().peers(), &forwarded.request);
            if let Some(peer) = peer {
                return self.forward(host, peer, forwarded);
            }
        }
        if outcome != Outcome::Taken {
            self.queue(host, forwarded.job, Entry { is_returned: true, ..forwarded.entry });
        }
        host.node.end_detour(forwarded.detour);
    }

    pub fn ended(&mut self, host: &mut Host, &Ended { ref job, lease, code_began_ms, .. }: &Ended) {
        host.view.lock().last_runs.insert(job.pool, Duration::from_millis(host.node.now_ms - code_began_ms));
        host.node.release(lease);
        self.reply(host, job, Outcome::Taken);
    }

    pub fn tick(&mut self, host: &mut Host) {
        while let Some(due) = self.deadlines.first_entry().filter(|due| due.key().0 <= host.node.now_ms) {
            let ((_, id), ticket) = due.remove_entry();
            if self.queued.get(&id).is_some_and(|(job, _)| host.node.cancel(job, ticket)) {
                let (job, _) = self.queued.remove(&id).unwrap();
                self.reply(host, &job, Outcome::TimedOut);
            }
        }
        for job in std::mem::take(&mut self.accepting) {
            self.queue_owned(host, job);
        }
    }

    fn queue_owned(&mut self, host: &mut Host, job: Job) {
        let origin = match job.lane {
            Lane::Caller if job.program.class().is_command() => Origin::Local,
            Lane::Caller => Origin::Client,
            _ => Origin::Shard,
        };
        let entry = new_entry(host, &job, origin);
        self.queue(host, job, entry);
    }

    fn queue(&mut self, host: &mut Host, job: Job, entry: Entry) -> Ticket {
        let ticket = host.node.submit(&job, entry, &host.view);
        self.queued.insert(job.id, (job, entry));
        ticket
    }

    fn forward(&mut self, host: &mut Host, peer: NodeId, forwarded: Forwarded) {
        let Forwarded { ref job, request, deadline_ms, .. } = forwarded;
        let message = Message::Forward { job: job.clone(), must_stay: request.is_last(), deadline_ms };
        host.outbox.push((peer.0 as usize, message));
        self.forwarded.insert(job.id, forwarded);
    }

    /// Answers the sender of `job`, if one waits.
    fn reply(&mut self, host: &mut Host, job: &Job, outcome: Outcome) {
        if let Some(sender) = self.senders.remove(&job.id) {
            host.outbox.push((sender, Message::Reply { job: job.clone(), outcome }));
        }
    }
}

/// Whether a call skips the warm path, because the cores are busy and a peer is better.
fn prefers_peer(host: &Host, job: &Job) -> bool {
    let mut view = host.view.lock();
    if view.peers.is_empty() || host.node.leases() < host.node.size.cores {
        return false;
    }
    let own = host.node.load_for(&job.program);
    let request = view.request(&job.program.spec, &own);
    !request.is_brief && placement::better_peer(&own, view.peers(), &request).is_some()
}

/// The first owner of an item needs no committed start.
fn run_owned(host: &mut Host, lease: LeaseId, job: Job) {
    let is_immediate = job.lane == Lane::Caller || job.is_item() && job.attempt == 0;
    host.node.run(lease, job, if is_immediate { Start::Immediate } else { Start::AfterCommit });
}

fn new_entry(host: &Host, job: &Job, origin: Origin) -> Entry {
    let position = if job.lane == Lane::Caller { 0 } else { u128::from(job.arrived_ms) << 64 | u128::from(job.id) };
    Entry { position, depth: job.depth, attempt: job.attempt, ..Entry::new(queue_lane(job), origin, host.node.now()) }
}

fn queue_lane(job: &Job) -> queue::Lane {
    match job.lane {
        Lane::Caller => queue::Lane::Callers,
        Lane::Accepted => queue::Lane::Accepted,
        Lane::Recovered => queue::Lane::Recovered,
        Lane::Map(index) => queue::Lane::Map(ActivationId::from_bytes((index as u128).to_be_bytes())),
    }
}
