//! One history: nodes, in-flight messages and invariant checks.

use std::time::Duration;

use protocol::{
    NodeId, SessionId,
    peer::lease::{Leader, Renew, Renewed},
};

use super::{
    Mistake, TimerMode, Wrong,
    faults::Weather,
    raft::{Heard, Message, NODES, Raft, Rank, Timers},
    world::{Agenda, Clocks, Dice, us},
};
use crate::leases::{Grants, Holder, Lengths, Promises, RaftClock, Recorded};

/// How long a history is.
const LENGTH: u64 = 1_500_000;
const HEARTBEAT: (u64, u64) = (40_000, 48_000);
const TICK: u64 = 8_000;

/// What happens next.
pub enum Event {
    /// `process`: what an earlier one had planned is void.
    Job {
        node: usize,
        process: u64,
        job: Job,
    },
    Call {
        from: usize,
        to: usize,
        call: Call,
    },
    /// The process of the node starts again.
    Start {
        node: usize,
    },
    /// `goes_on`: there will be more.
    Write {
        goes_on: bool,
    },
    Trouble,
    /// See `troubles`.
    Plot,
}

/// What a node does by itself.
pub enum Job {
    /// It has stood still.
    GoOn,
    Heartbeat,
    LookForLeader,
    AskForLease,
    Apply,
    NoticeLeadership,
    ReadIndex(Asked, Recorded),
    Answer(Asked, Recorded, Option<u64>),
    RecordLate(Asked, Renew, Option<u64>),
    Settle,
    HandOver {
        to: usize,
    },
}

pub enum Call {
    Raft(Message),
    Renew(Asked, Renew),
    Renewed(Asked, Renewed),
}

/// Who asked for a lease, and when by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Asked {
    pub node: usize,
    pub sent_at: Duration,
}

pub struct Node {
    pub clocks: Clocks,
    pub process: u64,
    pub runs: bool,
    pub still_until: u64,
    /// How long applying takes.
    pub slow: u64,
    pub raft: Raft,
    pub applied: u64,
    pub applies: bool,
    pub notices: bool,
    pub has_led: bool,
    /// How often openraft was told to hand leadership over since this node last did not lead.
    handed_over: u32,
    pub grants: Grants,
    pub promises: Promises,
    /// The startup silence of this process, and when it ends.
    silence: (u64, u64),
    pub holder: Holder,
    pub raft_clock: RaftClock,
    /// What [`Mistake::LooksBeforeRequest`] has seen.
    pub had_lease: bool,
    pub asked: Option<Asked>,
    pub asks_again: bool,
    /// Writes that are not applied, and of which leadership.
    pub proposed: Vec<(Rank, u64)>,
    /// Writes that are applied and not answered, and since when.
    pub waiting: Vec<(u64, u64)>,
    pub settles_at: u64,
}

pub struct History {
    pub dice: Dice,
    pub mistake: Option<Mistake>,
    pub mode: TimerMode,
    pub agenda: Agenda<Event>,
    pub now: u64,
    pub nodes: Vec<Node>,
    pub voters: usize,
    /// Until when nothing gets from one to the other.
    pub cut: [[u64; NODES]; NODES],
    pub weather: Weather,
    /// The last write that was answered.
    pub answered: u64,
    pub count: Count,
}

/// How much a history was about.
#[derive(Debug, Default)]
pub struct Count {
    pub answers: u64,
    pub leaderships: u64,
    pub reads: u64,
    pub timer_changes: u64,
}

impl Count {
    pub fn add(&mut self, other: &Self) {
        self.answers += other.answers;
        self.leaderships += other.leaderships;
        self.reads += other.reads;
        self.timer_changes += other.timer_changes;
    }
}

impl History {
    pub fn new(seed: u64, mode: TimerMode, mistake: Option<Mistake>) -> Self {
        let mut dice = Dice(seed);
        let weather = Weather::new(&mut dice);
        let voters = if weather.has_plot { 3 } else { dice.pick(&[1, 3, 3, 3, 3, 5]) };
        let count = (voters + dice.pick(&[0, 1, 1, 2])).clamp(2, NODES);
        let nodes = (0..count)
            .map(|me| {
                // None a tenth faster than another.
                let rate = dice.pick(&[1000, 1050, 1099]);
                let clocks = Clocks { rate, started: dice.between((10_000_000, 20_000_000)), slept: 0 };
                let raft = Raft::new(me, voters, count, mode.timers(&mut dice), &mut dice);
                Node::new(clocks, raft, mistake, 0, 0)
            })
            .collect();
        let mut history = Self {
            dice,
            mistake,
            mode,
            agenda: Agenda::new(),
            now: 0,
            nodes,
            voters,
            cut: [[0; NODES]; NODES],
            weather,
            answered: 0,
            count: Count::default(),
        };
        (0..count).for_each(|node| history.begin(node));
        let first = &mut history.nodes[0];
        first.raft.elect(false, first.clocks.instant(0), &mut history.dice);
        history.agenda.add(1_000, Event::Write { goes_on: true });
        let trouble = if history.weather.has_plot { Event::Plot } else { Event::Trouble };
        history.agenda.add(100_000, trouble);
        history
    }

    pub fn run(mut self) -> Result<Count, Wrong> {
        self.after(0)?;
        while let Some((at, event)) = self.agenda.next() {
            if at > LENGTH {
                break;
            }
            self.now = at;
            self.happen(event)?;
        }
        Ok(self.count)
    }

    pub fn has(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    fn happen(&mut self, event: Event) -> Result<(), Wrong> {
        let node = match &event {
            Event::Job { node, process, .. } if self.nodes[*node].process != *process => return Ok(()),
            Event::Job { node, .. } | Event::Call { to: node, .. } => *node,
            Event::Start { node } => {
                self.start(*node);
                return Ok(());
            }
            Event::Write { goes_on } => return self.write(*goes_on),
            Event::Trouble => return self.trouble(),
            Event::Plot => {
                self.plot();
                return Ok(());
            }
        };
        let this = &self.nodes[node];
        if !this.runs {
            return Ok(());
        }
        if self.now < this.still_until {
            self.agenda.add(this.still_until, event);
            return Ok(());
        }
        match event {
            Event::Job { job, .. } => self.work(node, job)?,
            Event::Call { from, call, .. } => self.receive(from, node, call)?,
            _ => {}
        }
        self.after(node)
    }

    /// What follows from whatever happened on `node`.
    pub fn after(&mut self, node: usize) -> Result<(), Wrong> {
        for (to, message) in std::mem::take(&mut self.nodes[node].raft.out) {
            self.send(node, to, Call::Raft(message));
        }
        let this = &mut self.nodes[node];
        let applies = !this.applies && this.raft.commit > this.applied;
        let notices = !this.notices && this.leadership() != this.grants.leads();
        this.applies |= applies;
        this.notices |= notices;
        if applies {
            let takes = self.nodes[node].slow + self.dice.between((50, 500));
            self.plan(node, takes, Job::Apply);
        }
        if notices {
            let takes = self.dice.pick(&[0, 100, 3_000]);
            self.plan(node, takes, Job::NoticeLeadership);
        }
        self.check(node)?;
        self.nodes[node].had_lease = self.has_lease(node);
        Ok(())
    }

    fn has_lease(&self, node: usize) -> bool {
        let this = &self.nodes[node];
        let applied = if self.has(Mistake::ReadsBeforeApplying) { u64::MAX } else { this.applied };
        this.holder.valid(this.clocks.boot_time(self.now), applied)
    }

    /// Would a request that begins on `node` now see all that was answered? Between two events the answer can only become
    /// yes: so this looks at every moment.
    pub fn check(&mut self, node: usize) -> Result<(), Wrong> {
        if !self.is_awake(node) {
            return Ok(());
        }
        let Node { had_lease, applied, .. } = self.nodes[node];
        let reads = if self.has(Mistake::LooksBeforeRequest) { had_lease } else { self.has_lease(node) };
        self.count.reads += u64::from(reads);
        if reads && applied < self.answered {
            return Err(Wrong::OldRead { node, applied, answered: self.answered, at: self.now });
        }
        Ok(())
    }

    pub fn is_awake(&self, node: usize) -> bool {
        self.nodes[node].runs && self.now >= self.nodes[node].still_until
    }

    pub fn plan(&mut self, node: usize, after: u64, job: Job) {
        let process = self.nodes[node].process;
        self.agenda.add(self.now + after, Event::Job { node, process, job });
    }

    /// At a time of the node's boot clock.
    pub fn plan_at(&mut self, node: usize, boot: u64, job: Job) {
        let at = self.nodes[node].clocks.world(boot);
        self.plan(node, at.saturating_sub(self.now), job);
    }

    pub fn send(&mut self, from: usize, to: usize, call: Call) {
        if self.now < self.cut[from][to] || self.dice.one_in(self.weather.lost_one_in) {
            return;
        }
        let late = if self.dice.one_in(self.weather.late_one_in) { self.weather.late } else { 300 };
        let at = self.now + 100 + self.dice.between((0, late));
        self.agenda.add(at, Event::Call { from, to, call });
    }

    fn work(&mut self, node: usize, job: Job) -> Result<(), Wrong> {
        let this = &mut self.nodes[node];
        let instant = this.clocks.instant(self.now);
        match job {
            Job::GoOn => {}
            Job::Heartbeat => {
                this.raft.heartbeat(instant);
                let next = self.dice.between(HEARTBEAT);
                self.plan(node, next, Job::Heartbeat);
            }
            Job::LookForLeader => {
                this.raft.look(instant, &mut self.dice);
                let next = this.raft.next_look().max(instant + TICK) + this.clocks.slept;
                self.plan_at(node, next, Job::LookForLeader);
            }
            Job::Apply => {
                (this.applied, this.applies) = (this.raft.commit, false);
                let (applied, leads) = (this.applied, this.raft.leading.as_ref().map(|leading| leading.vote.leader));
                // What it proposed and did not see committed while it led has an unknown outcome.
                this.proposed.retain(|(leader, _)| leads == Some(*leader));
                let done = this.proposed.extract_if(.., |(_, index)| *index <= applied);
                this.waiting.extend(done.map(|(_, index)| (index, self.now)));
                self.ask(node)?;
                self.settle(node)?;
            }
            Job::NoticeLeadership => self.notice_leadership(node),
            Job::AskForLease => self.ask_regularly(node)?,
            Job::ReadIndex(asked, recorded) => self.read_index(node, asked, recorded),
            Job::Answer(asked, recorded, index) => self.answer(node, asked, recorded, index)?,
            Job::RecordLate(asked, renew, index) => self.record_late(node, asked, renew, index)?,
            Job::Settle => self.settle(node)?,
            Job::HandOver { to } => {
                this.raft.transfer(to);
                this.handed_over += 1;
                if this.raft.leading.is_none() {
                    this.goes_on_granting();
                }
            }
        }
        Ok(())
    }

    fn receive(&mut self, from: usize, to: usize, call: Call) -> Result<(), Wrong> {
        let message = match call {
            Call::Renew(asked, renew) => return self.renew(to, asked, renew),
            Call::Renewed(asked, answer) => return self.renewed(to, asked, answer),
            Call::Raft(message) => message,
        };
        if matches!(message, Message::Vote { .. } | Message::PreVote { .. }) && !self.may_vote(to) {
            return Ok(());
        }
        let heard = match self.mistake {
            Some(Mistake::QuorumCountsAnswered) => Heard::Answered,
            Some(Mistake::QuorumCountsLastSent) => Heard::LastSent,
            _ => Heard::Sent,
        };
        let ignores_timers = self.has(Mistake::IgnoresShorterTimers) || self.has(Mistake::LeasesOutlastRefusal);
        let this = &mut self.nodes[to];
        if let Message::Appended { refusal, .. } = message
            && !ignores_timers
        {
            this.promises.record(us(refusal), this.clocks.boot_time(self.now));
        }
        this.raft.receive(from, message, heard, this.clocks.instant(self.now), &mut self.dice);
        Ok(())
    }

    pub fn start(&mut self, node: usize) {
        let forgets_timers = self.has(Mistake::ForgetsEarlierTimers);
        let this = &mut self.nodes[node];
        if this.runs {
            return;
        }
        let timers = self.mode.timers(&mut self.dice);
        self.count.timer_changes += u64::from(timers.refusal != this.raft.timers.refusal);
        // The record on disk holds a process's silence until that has ended, and its own timers from then on.
        let (silence, silent_until) = this.silence;
        let recorded = if self.now < silent_until { silence } else { this.raft.timers.refusal };
        let silence = if forgets_timers { timers.refusal } else { timers.refusal.max(recorded) };
        let mut raft = this.raft.restarted(timers, this.clocks.instant(self.now), &mut self.dice);
        raft.commit = this.applied;
        let raft_clock = RaftClock::new(this.clocks.boot_time(self.now), us(this.clocks.instant(self.now)));
        let (process, applied, slow) = (this.process + 1, this.applied, this.slow);
        *this = Node {
            process,
            applied,
            slow,
            raft_clock,
            ..Node::new(this.clocks, raft, self.mistake, silence, self.now)
        };
        self.begin(node);
    }

    /// Plans what a process does all the time.
    fn begin(&mut self, node: usize) {
        let offset = self.dice.between((0, HEARTBEAT.0));
        self.plan(node, offset, Job::Heartbeat);
        self.plan(node, offset, Job::AskForLease);
        self.plan(node, 0, Job::LookForLeader);
    }
}

impl Node {
    fn new(clocks: Clocks, raft: Raft, mistake: Option<Mistake>, silence: u64, now: u64) -> Self {
        let stretch = if mistake == Some(Mistake::LeasesOutlastRefusal) { 2 } else { 1 };
        let lengths = Lengths { refusal: us(stretch * raft.timers.refusal) };
        Self {
            clocks,
            process: 0,
            runs: true,
            still_until: 0,
            slow: 0,
            raft,
            applied: 0,
            applies: false,
            notices: false,
            has_led: false,
            handed_over: 0,
            grants: Grants::new(lengths, us(stretch * silence), clocks.boot_time(now)),
            promises: Promises::new(lengths.refusal),
            silence: (silence, clocks.world(clocks.boot(now) + silence)),
            holder: Holder::new(),
            raft_clock: RaftClock::new(clocks.boot_time(0), us(clocks.instant(0))),
            had_lease: false,
            asked: None,
            asks_again: false,
            proposed: Vec::new(),
            waiting: Vec::new(),
            settles_at: 0,
        }
    }

    pub fn session(&self, node: usize) -> SessionId {
        SessionId { node: NodeId(node as u64), incarnation: self.process }
    }

    /// Somebody else may lead now.
    pub fn goes_on_granting(&mut self) {
        (0..std::mem::take(&mut self.handed_over)).for_each(|_| self.grants.resume());
    }

    /// What `Grants` is told: a leader that has applied an entry of its own leadership.
    pub fn leadership(&self) -> Option<Leader> {
        let leading = self.raft.leading.as_ref().filter(|leading| self.applied >= leading.first)?;
        Some(Leader { term: leading.vote.leader.term, node: NodeId(leading.vote.leader.node as u64) })
    }
}

impl TimerMode {
    /// The timers of a new process.
    fn timers(self, dice: &mut Dice) -> Timers {
        match self {
            Self::Fixed | Self::SlowRenewal => Timers::USUAL,
            Self::Changing => Timers::any(dice),
        }
    }
}
