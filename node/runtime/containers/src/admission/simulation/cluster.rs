//! Steps the nodes of a [`Workload`], delivers their messages, and plays the clients and the shard that feeds maps.

use std::{collections::BTreeMap, rc::Rc, time::Instant};

use protocol::peer::gossip::NodeLoad;

use super::{
    invoker::Invoker,
    network::{Host, Message, Outcome},
    node::{Ended, Event, LeaseId, Rules, STEP_MS, SimulatedNode},
    statistics::{Fault, Statistics},
    workload::{Demand, Job, JobId, Lane, Program, RandomClient, Submission, Workload},
};
use crate::{spec::WaitCause, workload::Workload as Class};

/// Work that has not ended by then starves.
const DEADLINE_MS: u64 = 300_000;
/// One in this many items of a map goes round robin, and not to the node that ended the previous item.
const REBALANCE_INTERVAL: usize = 64;

pub(super) fn simulate(workload: &Workload) -> Statistics {
    Cluster::new(workload, Rules::Current).run()
}

struct Member {
    host: Host,
    invoker: Invoker,
}

struct Envelope {
    from: usize,
    to: usize,
    /// The sender's load, which gossip and replies carry.
    load: Option<NodeLoad>,
    message: Message,
}

struct Map {
    program: Rc<Program>,
    inputs: usize,
    /// The inputs that have entered the window.
    fed: usize,
}

/// Who waits for the end of a blocking call.
enum Caller {
    Client { node: usize, calls_left: usize },
    Random(Box<RandomClient>),
    Parent { node: usize, lease: LeaseId },
}

#[derive(Default)]
pub(super) struct Cluster {
    members: Vec<Member>,
    now_ms: u64,
    next_job: JobId,
    /// Jobs and their nodes, by the time at which they reach them.
    arrivals: BTreeMap<(u64, JobId), (usize, Job)>,
    /// They arrive in the next step.
    in_transit: Vec<Envelope>,
    callers: BTreeMap<JobId, Caller>,
    maps: Vec<Map>,
    /// Counts the items that went round robin.
    next_owner: usize,
    /// The submitted jobs that have yet to end, apart from those that repeat.
    unfinished: usize,
    statistics: Statistics,
}

impl Cluster {
    pub fn new(workload: &Workload, rules: Rules) -> Self {
        let (mut cluster, epoch) = (Self::default(), Instant::now());
        cluster.statistics.nodes = workload.nodes.clone();
        cluster.statistics.updates = workload.updates.clone();
        for (index, size) in workload.nodes.iter().enumerate() {
            let mut host = Host::new(index, SimulatedNode::new(*size, rules, epoch));
            for (other, member) in cluster.members.iter_mut().enumerate() {
                member.host.record_load(index, host.node.load());
                host.record_load(other, member.host.node.load());
            }
            cluster.members.push(Member { host, invoker: Invoker::default() });
        }
        workload.submissions.iter().for_each(|submission| cluster.plan(submission));
        for client in &workload.clients {
            cluster.unfinished += 1;
            cluster.call_at_random(Box::new(client.clone()));
        }
        cluster
    }

    pub fn run(mut self) -> Statistics {
        self.run_until(DEADLINE_MS);
        if self.unfinished > 0 {
            let nodes = Vec::from_iter(self.members.iter().map(|member| member.host.node.describe()));
            self.statistics.report(Fault::Starvation, format!("{} jobs are left in {nodes:?}", self.unfinished));
        }
        self.statistics.cold_starts = self.members.iter().map(|member| member.host.node.cold_starts).sum();
        self.statistics
    }

    pub fn run_until(&mut self, end_ms: u64) {
        while self.now_ms < end_ms && self.unfinished > 0 {
            self.step();
        }
    }

    /// What `program` waits for on the first node.
    pub fn wait_cause(&self, program: &Program) -> Option<WaitCause> {
        self.members[0].host.node.wait_cause(program)
    }

    fn plan(&mut self, &Submission { at_ms, node, demand, ref program }: &Submission) {
        let (lane, at_once, total) = match demand {
            Demand::Calls(count) => (Lane::Caller, count, count),
            Demand::ClosedLoop { clients, calls_each } => (Lane::Caller, clients, clients * calls_each),
            Demand::Accepted(count) => (Lane::Accepted, count, count),
            Demand::Recovered(count) => (Lane::Recovered, count, count),
            Demand::Map { inputs, window } => {
                self.maps.push(Map { program: Rc::clone(program), inputs, fed: window.min(inputs) });
                self.statistics.order.windows.push(window);
                (Lane::Map(self.maps.len() - 1), window.min(inputs), inputs)
            }
        };
        self.unfinished += if program.repeats { 0 } else { total };
        for index in 0..at_once {
            let job = self.new_job(program, lane, at_ms);
            if lane == Lane::Caller {
                let calls_left = if program.repeats { usize::MAX } else { total / at_once - 1 };
                self.callers.insert(job.id, Caller::Client { node, calls_left });
            }
            let node = if job.is_item() { (node + index) % self.members.len() } else { node };
            self.send_job(node, job, 0);
        }
    }

    fn call_at_random(&mut self, mut client: Box<RandomClient>) {
        let job = self.new_job(&client.programs[client.choices.next_function()], Lane::Caller, self.now_ms);
        self.callers.insert(job.id, Caller::Random(client));
        self.send_job(0, job, 0);
    }

    fn new_job(&mut self, program: &Rc<Program>, lane: Lane, at_ms: u64) -> Job {
        self.next_job += 1;
        Job::new(self.next_job, program, lane, at_ms.next_multiple_of(STEP_MS).max(STEP_MS))
    }

    fn send_job(&mut self, node: usize, job: Job, delay_ms: u64) {
        self.arrivals.insert((job.arrived_ms + delay_ms, job.id), (node, job));
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        self.statistics.advance();
        let messages = std::mem::take(&mut self.in_transit);
        self.publish_updates();
        self.on_each_node(|member| member.host.advance());
        self.on_each_node(|member| member.host.node.complete_operations());
        messages.into_iter().for_each(|envelope| self.deliver(envelope));
        self.on_each_node(|member| member.invoker.tick(&mut member.host));
        while let Some(due) = self.arrivals.first_entry().filter(|entry| entry.key().0 <= self.now_ms) {
            let (node, job) = due.remove();
            self.submit(node, job);
        }
        self.on_each_node(|member| {
            member.host.node.fire_timers();
            if member.host.is_gossip_due() {
                member.host.gossip();
            }
        });
    }

    fn publish_updates(&mut self) {
        for (_, program) in self.statistics.updates.iter().filter(|(at_ms, _)| *at_ms <= self.now_ms) {
            for member in &self.members {
                member.host.view.lock().updates.insert(program.spec.id.action.clone(), program.terms);
            }
        }
    }

    fn on_each_node(&mut self, act: impl Fn(&mut Member)) {
        for node in 0..self.members.len() {
            act(&mut self.members[node]);
            self.handle_events(node);
        }
    }

    fn submit(&mut self, node: usize, job: Job) {
        if job.attempt == 0 {
            self.statistics.arrived(node, &job);
        } else {
            self.statistics.order.moved(&job, Some(node));
        }
        let Member { host, invoker } = &mut self.members[node];
        invoker.submit(host, job.clone());
        self.handle_events(node);
        self.statistics.check_not_held(node, &job);
    }

    fn deliver(&mut self, Envelope { from, to, load, message }: Envelope) {
        let Member { host, invoker } = &mut self.members[to];
        if let Some(load) = load {
            host.record_load(from, load);
        }
        match message {
            Message::Gossip => {}
            Message::Forward { job, must_stay, deadline_ms } => {
                self.statistics.order.moved(&job, Some(to));
                invoker.receive(host, from, job, must_stay, deadline_ms);
            }
            Message::Reply { job, outcome } => {
                if outcome != Outcome::Taken {
                    self.statistics.order.moved(&job, Some(to));
                }
                invoker.answered(host, job.id, outcome);
            }
        }
        self.handle_events(to);
    }

    /// Handles the events of `node` until it has none, and then sends its messages.
    fn handle_events(&mut self, node: usize) {
        while let Some(event) = self.members[node].host.node.events.pop_front() {
            let Member { host, invoker } = &mut self.members[node];
            match event {
                Event::Granted(job, lease) => invoker.granted(host, job, lease),
                Event::Redirected(job, to, detour) => invoker.redirected(host, job, to, detour),
                Event::Started(job) => {
                    let mut later = self.arrivals.values().map(|(_, job)| job.program.class());
                    let initializing =
                        Vec::from_iter(self.members.iter().map(|it| it.host.node.is_initializing(job.pool)));
                    self.statistics.started(node, job, &initializing, || later.any(|class| class == Class::Server));
                }
                Event::Called { parent, child, depth } => {
                    let job = Job { depth, ..self.new_job(&child, Lane::Caller, self.now_ms) };
                    self.callers.insert(job.id, Caller::Parent { node, lease: parent });
                    self.send_job(node, job, 0);
                }
                Event::Ended(ended) => {
                    invoker.ended(host, &ended);
                    self.statistics.ended(&ended);
                    self.follow_up(node, ended);
                }
            }
        }
        for item in std::mem::take(&mut self.members[node].invoker.returned_items) {
            self.statistics.order.moved(&item, None);
            self.rebalance(Job { attempt: item.attempt + 1, ..item });
        }
        let host = &mut self.members[node].host;
        while !host.outbox.is_empty() {
            let (to, message) = host.outbox.remove(0);
            let load = if let Message::Forward { job, .. } = &message {
                self.statistics.forwards += 1;
                self.statistics.order.moved(job, None);
                None
            } else {
                let load = host.node.load();
                Some(NodeLoad { queued: load.queued + host.node.unrequested(), ..load })
            };
            self.in_transit.push(Envelope { from: node, to, load, message });
        }
    }

    /// Submits or resumes what has waited for a job that ended on the node `runner`.
    fn follow_up(&mut self, runner: usize, Ended { job, remainder, .. }: Ended) {
        if let Some(remainder) = remainder {
            let job = Job { program: Rc::new(remainder), arrived_ms: self.now_ms, has_yielded: true, ..job };
            return self.send_job(runner, job, 0);
        }
        match self.callers.remove(&job.id) {
            Some(Caller::Parent { node, lease }) => return self.members[node].host.node.child_ended(lease),
            Some(Caller::Client { node, calls_left: calls_left @ 1.. }) => {
                let reply_ms = if node == runner { 0 } else { STEP_MS };
                let next = self.new_job(&job.program, Lane::Caller, self.now_ms + reply_ms);
                self.callers.insert(next.id, Caller::Client { node, calls_left: calls_left - 1 });
                self.send_job(node, next, 0);
            }
            Some(Caller::Random(client)) if self.now_ms < client.until_ms => return self.call_at_random(client),
            Some(Caller::Client { .. } | Caller::Random(_)) | None => {}
        }
        if let Lane::Map(map) = job.lane {
            self.feed_map(map, runner);
        }
        self.unfinished -= usize::from(!job.program.repeats);
    }

    /// The commit that ends an item gives the next to the same node. Assigning it to another takes a second commit.
    fn feed_map(&mut self, index: usize, runner: usize) {
        let map = &mut self.maps[index];
        if map.fed == map.inputs {
            return;
        }
        let (program, is_rebalanced) = (Rc::clone(&map.program), map.fed.is_multiple_of(REBALANCE_INTERVAL));
        map.fed += 1;
        let job = self.new_job(&program, Lane::Map(index), self.now_ms);
        if is_rebalanced {
            self.rebalance(job);
        } else {
            self.send_job(runner, job, STEP_MS);
        }
    }

    fn rebalance(&mut self, item: Job) {
        self.next_owner += 1;
        self.arrivals.insert((self.now_ms + 2 * STEP_MS, item.id), (self.next_owner % self.members.len(), item));
    }
}
