//! What nodes do with leases, in the order that `leases/mod.rs` specifies, and each [`Mistake`] in its place.

use protocol::{
    SessionId,
    peer::lease::{Renew, Renewed},
};

use super::{
    Mistake, TimerMode, Wrong,
    history::{Asked, Call, Event, History, Job},
    world::us,
};
use crate::leases::{Quorum, RENEW_EVERY, RENEW_UNUSED_EVERY, Recorded};

/// A node may get one more lease after a write, if it kept up so far (90 ms); that lease ends (198 ms); and clocks differ.
const LONGEST_WAIT: u64 = 350_000;
/// A node that has no answer by then asks again.
const PATIENCE: u64 = 100_000;

impl History {
    pub fn may_vote(&self, node: usize) -> bool {
        let this = &self.nodes[node];
        let careless = if this.has_led { Mistake::VotesAfterLeading } else { Mistake::VotesAfterStart };
        self.has(careless) || this.grants.may_vote(this.clocks.boot_time(self.now))
    }

    pub fn notice_leadership(&mut self, node: usize) {
        let (forgets, answers) = (self.has(Mistake::ForgetsOldLeadership), self.has(Mistake::AnswersAfterStart));
        let sessions: Vec<_> = (0..self.nodes.len()).map(|node| self.nodes[node].session(node)).collect();
        let this = &mut self.nodes[node];
        this.notices = false;
        match this.leadership() {
            None => {
                this.grants.step_down();
                this.goes_on_granting();
            }
            leader if leader == this.grants.leads() => {}
            Some(leader) => {
                if (this.has_led && forgets) || (!this.has_led && answers) {
                    this.grants.forget_all();
                }
                this.has_led = true;
                self.count.leaderships += 1;
                this.grants.lead(leader, this.applied, sessions, this.clocks.boot_time(self.now));
                // Somebody has been waiting for a leader.
                self.agenda.add(self.now + 100, Event::Write { goes_on: false });
            }
        }
    }

    pub fn ask_regularly(&mut self, node: usize) -> Result<(), Wrong> {
        let is_unused = self.mode == TimerMode::SlowRenewal && !self.dice.one_in(4);
        let interval = if is_unused { RENEW_UNUSED_EVERY } else { RENEW_EVERY };
        self.plan(node, interval.as_micros() as u64, Job::AskForLease);
        self.ask(node)
    }

    /// A node asks the leader it knows for a lease.
    pub fn ask(&mut self, node: usize) -> Result<(), Wrong> {
        let early = self.has(Mistake::ReportsBeforeApplying);
        let this = &mut self.nodes[node];
        let sent_at = this.clocks.boot_time(self.now);
        if this.asked.is_some_and(|asked| sent_at - asked.sent_at < us(PATIENCE)) {
            this.asks_again = true;
            return Ok(());
        }
        if !this.raft.vote.committed {
            return Ok(());
        }
        let asked = Asked { node, sent_at };
        this.asked = Some(asked);
        let applied = if early { this.raft.commit } else { this.applied };
        let renew = Renew { session: this.session(node), applied };
        let leader = this.raft.vote.leader.node;
        if leader == node {
            return self.renew(node, asked, renew);
        }
        self.send(node, leader, Call::Renew(asked, renew));
        Ok(())
    }

    /// The leader's last append that a quorum answered, on its boot clock.
    fn quorum(&mut self, node: usize) -> Option<Quorum> {
        let ignores_sleep = self.has(Mistake::IgnoresSleep);
        let this = &mut self.nodes[node];
        let (boot, instant) = (this.clocks.boot(self.now), this.clocks.instant(self.now));
        let sent_at = this.raft.quorum(instant)?;
        let sent_at = match ignores_sleep {
            true => us(boot - (instant - sent_at)),
            false => this.raft_clock.boot_time(us(sent_at), us(boot), us(instant))?,
        };
        Some(Quorum { sent_at, refusal: this.promises.refusal(sent_at) })
    }

    /// The leader is asked for a lease.
    pub fn renew(&mut self, node: usize, asked: Asked, renew: Renew) -> Result<(), Wrong> {
        let quorum = self.quorum(node);
        let takes = self.dice.pick(&[0, 50, 5_000]);
        let (renews_slow, trusts) = (self.has(Mistake::RenewsTheSlow), self.has(Mistake::TrustsClocks));
        let reads_early = self.has(Mistake::ReadsIndexBeforeRecording);
        let asking = &self.nodes[asked.node];
        let (open, process) = (asking.session(asked.node), asking.process);

        let this = &mut self.nodes[node];
        let now = this.clocks.boot_time(self.now);
        // Its session was opened before it asked, and that closed the one before.
        this.grants.opened(open, now);
        if let Some(incarnation) = process.checked_sub(1) {
            this.grants.closed(SessionId { incarnation, ..open });
        }
        if renews_slow {
            this.grants.think_it_keeps_up(renew.session, now);
        }
        if reads_early {
            let index = this.raft.read_index(this.clocks.instant(self.now));
            self.plan(node, takes, Job::RecordLate(asked, renew, index));
            return Ok(());
        }
        let recorded = this.grants.record(&renew, quorum, now);
        if trusts && recorded.is_ok() {
            this.grants.trust_its_clock(renew.session, now);
        }
        match recorded {
            Ok(recorded) => self.plan(node, takes, Job::ReadIndex(asked, recorded)),
            Err(answer) => self.reply(node, asked, answer)?,
        }
        self.settle(node)
    }

    pub fn read_index(&mut self, node: usize, asked: Asked, recorded: Recorded) {
        let this = &self.nodes[node];
        // It may also fail because Raft is slow to answer.
        let index = this.raft.read_index(this.clocks.instant(self.now)).filter(|_| !self.dice.one_in(20));
        let takes = self.dice.pick(&[0, 50, 5_000]);
        self.plan(node, takes, Job::Answer(asked, recorded, index));
    }

    pub fn answer(&mut self, node: usize, asked: Asked, recorded: Recorded, index: Option<u64>) -> Result<(), Wrong> {
        let session = self.nodes[asked.node].session(asked.node);
        let forgets = index.is_none() && self.has(Mistake::ForgetsLeaseWhenReadFails);
        let grants = &mut self.nodes[node].grants;
        let answer = grants.answer(recorded, index);
        if forgets {
            grants.forget_lease(session);
        }
        self.settle(node)?;
        self.reply(node, asked, answer)
    }

    pub fn record_late(&mut self, node: usize, asked: Asked, renew: Renew, index: Option<u64>) -> Result<(), Wrong> {
        let quorum = self.quorum(node);
        let this = &mut self.nodes[node];
        let answer = match this.grants.record(&renew, quorum, this.clocks.boot_time(self.now)) {
            Ok(recorded) => this.grants.answer(recorded, index),
            Err(answer) => answer,
        };
        self.settle(node)?;
        self.reply(node, asked, answer)
    }

    fn reply(&mut self, node: usize, asked: Asked, answer: Renewed) -> Result<(), Wrong> {
        if asked.node == node {
            return self.renewed(node, asked, answer);
        }
        self.send(node, asked.node, Call::Renewed(asked, answer));
        Ok(())
    }

    pub fn renewed(&mut self, node: usize, asked: Asked, answer: Renewed) -> Result<(), Wrong> {
        let counts_late = self.has(Mistake::CountsWhenGranted);
        let this = &mut self.nodes[node];
        if let Renewed::Granted(lease) = answer {
            let from = if counts_late { this.clocks.boot_time(self.now) } else { asked.sent_at };
            this.holder.renewed(from, &lease);
        }
        if this.asked == Some(asked) {
            this.asked = None;
            if std::mem::take(&mut this.asks_again) {
                return self.ask(node);
            }
        }
        Ok(())
    }

    /// Answers the writes that need not wait any more.
    pub fn settle(&mut self, node: usize) -> Result<(), Wrong> {
        let at_once = self.has(Mistake::AnswersAtOnce);
        let this = &mut self.nodes[node];
        if this.waiting.is_empty() {
            return Ok(());
        }
        let boot = this.clocks.boot_time(self.now);
        let (mut answered, mut waited, mut next) = (0, 0, None);
        this.waiting.retain(|(index, since)| {
            waited = waited.max(self.now - since);
            let settled = if at_once { Ok(()) } else { this.grants.settled(*index, boot) };
            match settled {
                Ok(()) => answered = answered.max(*index),
                // Rounded up.
                Err(until) => next = Some(until.as_micros() as u64 + 1),
            }
            settled.is_err()
        });
        if waited > LONGEST_WAIT {
            return Err(Wrong::LongWait { node, waited, at: self.now });
        }
        if let Some(next) = next.filter(|next| *next != this.settles_at) {
            this.settles_at = next;
            self.plan_at(node, next, Job::Settle);
        }
        self.count.answers += u64::from(answered > 0);
        if answered > self.answered {
            self.answered = answered;
            (0..self.nodes.len()).try_for_each(|node| self.check(node))?;
        }
        Ok(())
    }
}
