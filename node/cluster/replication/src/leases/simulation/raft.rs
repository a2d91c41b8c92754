//! What of openraft 0.10.0-alpha.37 decides who leads, when, and what a leader knows of its quorum. Comments name its
//! functions.
//!
//! A log is its last entry here, `(leader, index)`: an append brings everything before it along. Times are microseconds on
//! the node's clock of instants.

use super::world::Dice;

/// The usual `election_timeout_max`, for which voters refuse others. `election_timeout_min` is half of it.
pub const REFUSAL: u64 = 200_000;
/// Most nodes in a history.
pub const NODES: usize = 6;

/// Term and node: a term may have several leaders, of which the greater node wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Rank {
    pub term: u64,
    pub node: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Vote {
    pub leader: Rank,
    pub committed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Tip {
    pub leader: Rank,
    pub index: u64,
}

#[derive(Debug, Clone, Copy)]
pub enum Message {
    /// Without a `tip` it is a heartbeat: it brings no entries.
    Append {
        vote: Vote,
        tip: Option<Tip>,
        commit: u64,
        sent_at: u64,
    },
    Appended {
        vote: Vote,
        index: u64,
        sent_at: u64,
        /// The follower's [`Timers::refusal`].
        refusal: u64,
    },
    HigherVote {
        vote: Vote,
        higher: Vote,
    },
    PreVote {
        vote: Vote,
        tip: Tip,
    },
    PreVoted {
        asked: Vote,
        vote: Vote,
        tip: Tip,
        granted: bool,
    },
    Vote {
        vote: Vote,
        tip: Tip,
        transfer: bool,
    },
    Voted {
        asked: Vote,
        vote: Vote,
        tip: Tip,
        granted: bool,
    },
    Transfer {
        vote: Vote,
        to: usize,
        tip: Tip,
    },
}

/// From when the answer to an append says that the leader was heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    Sent,
    /// Mistakes: when the answer came; when the last append was sent, though an earlier one is answered.
    Answered,
    LastSent,
}

/// The election timers of one process.
#[derive(Debug, Clone, Copy)]
pub struct Timers {
    pub refusal: u64,
    /// It campaigns as soon as its promise to a leader has expired, as `campaign_promptly` does.
    pub is_prompt: bool,
}

impl Timers {
    pub const USUAL: Self = Self { refusal: REFUSAL, is_prompt: false };

    pub fn any(dice: &mut Dice) -> Self {
        Self { refusal: dice.pick(&[REFUSAL, REFUSAL, 70_000]), is_prompt: dice.one_in(2) }
    }

    fn timeout(self, dice: &mut Dice) -> u64 {
        dice.between((self.refusal / 2, self.refusal))
    }
}

pub struct Raft {
    pub timers: Timers,
    me: usize,
    /// Nodes below this number vote, the others learn.
    voters: usize,
    nodes: usize,
    pub vote: Vote,
    tip: Tip,
    pub commit: u64,
    /// The lease of the vote (`Leased`).
    voted_at: u64,
    refuses_for: u64,
    refuses: bool,
    timeout: u64,
    seen_longer_log: bool,
    pre_candidate: Option<Campaign>,
    candidate: Option<Campaign>,
    pub leading: Option<Leading>,
    /// To whom what is to be sent.
    pub out: Vec<(usize, Message)>,
}

struct Campaign {
    vote: Vote,
    since: u64,
    /// One bit per node.
    granted: u32,
}

pub struct Leading {
    pub vote: Vote,
    /// Its first entry.
    pub first: u64,
    /// Per node: when the last append was sent that it has answered, when any was, and how far its log agrees.
    answered: [Option<u64>; NODES],
    sent: [u64; NODES],
    matching: [u64; NODES],
    transferring: bool,
}

impl Raft {
    pub fn new(me: usize, voters: usize, nodes: usize, timers: Timers, dice: &mut Dice) -> Self {
        Self {
            timers,
            me,
            voters,
            nodes,
            vote: Vote::default(),
            tip: Tip::default(),
            commit: 0,
            voted_at: 0,
            refuses_for: 0,
            refuses: true,
            timeout: timers.timeout(dice),
            seen_longer_log: false,
            pre_candidate: None,
            candidate: None,
            leading: None,
            out: Vec::new(),
        }
    }

    /// A new process with the same disk (`startup`, without restoring a leader).
    pub fn restarted(&self, timers: Timers, now: u64, dice: &mut Dice) -> Self {
        let mut raft = Self::new(self.me, self.voters, self.nodes, timers, dice);
        let committed = self.vote.committed && self.vote.leader.node != self.me;
        raft.vote = Vote { committed, ..self.vote };
        (raft.tip, raft.voted_at) = (self.tip, now);
        raft
    }

    fn is_alone(&self) -> bool {
        self.voters == 1
    }

    fn is_majority(&self, granted: u32) -> bool {
        granted.count_ones() as usize > self.voters / 2
    }

    /// `Leased::is_expired`
    fn refusal_is_over(&self, now: u64) -> bool {
        now > self.voted_at + self.refuses_for
    }

    /// Has it heard a leader lately, or is it one that was heard?
    fn refuses_others(&self, now: u64) -> bool {
        (self.vote.committed && !self.refusal_is_over(now)) || self.has_quorum(now)
    }

    /// `update_vote`
    fn update_vote(&mut self, vote: Vote, now: u64) -> bool {
        if vote < self.vote {
            return false;
        }
        if vote > self.vote {
            self.refuses = true;
        }
        if self.refuses {
            self.refuses_for = if vote.committed { self.timers.refusal } else { 0 };
        }
        (self.vote, self.voted_at) = (vote, now);
        if vote.leader.node != self.me {
            (self.leading, self.candidate, self.pre_candidate) = (None, None, None);
        }
        true
    }

    /// `disable_lease`
    fn stop_refusing(&mut self) {
        (self.refuses, self.refuses_for) = (false, 0);
    }

    /// When [`Raft::look`] has something to do, if nothing happens before.
    pub fn next_look(&self) -> u64 {
        let expired = self.voted_at + self.refuses_for + self.patience() + 1;
        let asked = self.pre_candidate.as_ref().map_or(0, |campaign| campaign.since + self.patience());
        expired.max(asked)
    }

    fn patience(&self) -> u64 {
        if self.timers.is_prompt && self.vote.committed {
            return 0;
        }
        self.timeout + if self.seen_longer_log { 2 * self.timers.refusal } else { 0 }
    }

    /// `handle_tick_election`
    pub fn look(&mut self, now: u64, dice: &mut Dice) {
        if self.leading.is_some() || self.me >= self.voters {
            return;
        }
        if self.is_alone() {
            return self.elect(false, now, dice);
        }
        if now < self.next_look() {
            return;
        }
        self.seen_longer_log = false;
        // `pre_elect`: a leader that was heard lately is not disturbed.
        if self.vote.committed && !self.refusal_is_over(now) {
            return;
        }
        self.timeout = self.timers.timeout(dice);
        let vote = self.next_vote();
        self.pre_candidate = Some(Campaign { vote, since: now, granted: 1 << self.me });
        self.tell_voters(Message::PreVote { vote, tip: self.tip });
    }

    fn next_vote(&self) -> Vote {
        Vote { leader: Rank { term: self.vote.leader.term + 1, node: self.me }, committed: false }
    }

    /// `do_elect`
    pub fn elect(&mut self, transfer: bool, now: u64, dice: &mut Dice) {
        self.pre_candidate = None;
        if self.leading.is_some() {
            return;
        }
        self.timeout = self.timers.timeout(dice);
        let vote = self.next_vote();
        self.update_vote(vote, now);
        self.candidate = Some(Campaign { vote, since: now, granted: 1 << self.me });
        if self.is_alone() {
            return self.establish(now);
        }
        self.tell_voters(Message::Vote { vote, tip: self.tip, transfer });
    }

    /// `establish_leader`
    fn establish(&mut self, now: u64) {
        let Some(campaign) = self.candidate.take() else { return };
        self.pre_candidate = None;
        let vote = Vote { committed: true, ..campaign.vote };
        if !self.update_vote(vote, now) {
            return;
        }
        self.leading = Some(Leading {
            vote,
            first: self.tip.index + 1,
            answered: [None; NODES],
            sent: [0; NODES],
            matching: [0; NODES],
            transferring: false,
        });
        self.append(now);
    }

    fn append(&mut self, now: u64) -> u64 {
        self.tip = Tip { leader: self.vote.leader, index: self.tip.index + 1 };
        self.replicate(now);
        self.advance(now);
        self.tip.index
    }

    /// `write_entries`: the index of the new entry, if this node leads and is sure of it.
    pub fn propose(&mut self, now: u64) -> Option<u64> {
        self.read_index(now)?;
        Some(self.append(now))
    }

    /// `send_heartbeat`, and whatever a node is known to lack.
    pub fn heartbeat(&mut self, now: u64) {
        for node in 0..self.nodes {
            self.send(node, None, now);
            if self.leading.as_ref().is_some_and(|leading| leading.matching[node] < self.tip.index) {
                self.send(node, Some(self.tip), now);
            }
        }
    }

    fn replicate(&mut self, now: u64) {
        (0..self.nodes).for_each(|node| self.send(node, Some(self.tip), now));
    }

    fn send(&mut self, to: usize, tip: Option<Tip>, now: u64) {
        let Some(leading) = self.leading.as_mut().filter(|leading| !leading.transferring) else { return };
        if to != self.me {
            leading.sent[to] = now;
            let append = Message::Append { vote: leading.vote, tip, commit: self.commit, sent_at: now };
            self.out.push((to, append));
        }
    }

    /// Commits what a majority has of this leadership, and tells the others.
    fn advance(&mut self, now: u64) {
        let Some(leading) = &mut self.leading else { return };
        leading.matching[self.me] = self.tip.index;
        let mut matching = leading.matching;
        let voters = &mut matching[..self.voters];
        voters.sort_unstable_by(|a, b| b.cmp(a));
        let agreed = voters[self.voters / 2];
        if agreed >= leading.first && agreed > self.commit {
            self.commit = agreed;
            self.replicate(now);
        }
    }

    /// `last_quorum_acked_time`: when the append was sent that a majority has answered.
    pub fn quorum(&self, now: u64) -> Option<u64> {
        let leading = self.leading.as_ref()?;
        if self.is_alone() {
            return Some(now);
        }
        let mut answered = leading.answered;
        // Its own is the latest of all.
        answered[self.me] = Some(u64::MAX);
        let voters = &mut answered[..self.voters];
        voters.sort_unstable_by(|a, b| b.cmp(a));
        voters[self.voters / 2]
    }

    /// `is_lease_valid`
    fn has_quorum(&self, now: u64) -> bool {
        self.quorum(now).is_some_and(|sent_at| now < sent_at + self.timers.refusal)
    }

    /// `handle_get_linearizer` for a `LeaseRead`
    pub fn read_index(&self, now: u64) -> Option<u64> {
        let leading = self.leading.as_ref().filter(|leading| !leading.transferring)?;
        self.has_quorum(now).then(|| self.commit.max(leading.first))
    }

    /// `transfer_leader`
    pub fn transfer(&mut self, to: usize) {
        let Some(leading) = &mut self.leading else { return };
        leading.transferring = true;
        let transfer = Message::Transfer { vote: leading.vote, to, tip: self.tip };
        self.stop_refusing();
        self.out.extend((0..self.nodes).filter(|node| *node != self.me).map(|node| (node, transfer)));
    }

    fn tell_voters(&mut self, message: Message) {
        self.out.extend((0..self.voters).filter(|node| *node != self.me).map(|node| (node, message)));
    }

    pub fn receive(&mut self, from: usize, message: Message, heard: Heard, now: u64, dice: &mut Dice) {
        match message {
            Message::Append { vote, tip, commit, sent_at } => {
                if !self.update_vote(vote, now) {
                    return self.out.push((from, Message::HigherVote { vote, higher: self.vote }));
                }
                if let Some(tip) = tip {
                    // What the leader does not have is cut off, once.
                    self.tip = if self.tip.leader == vote.leader { self.tip.max(tip) } else { tip };
                }
                let index = if self.tip.leader == vote.leader { self.tip.index } else { 0 };
                self.commit = self.commit.max(commit.min(index));
                self.out.push((from, Message::Appended { vote, index, sent_at, refusal: self.timers.refusal }));
            }
            Message::Appended { vote, index, sent_at, .. } => {
                let Some(leading) = self.leading.as_mut().filter(|leading| leading.vote == vote) else { return };
                let heard_at = match heard {
                    Heard::Sent => sent_at,
                    Heard::Answered => now,
                    Heard::LastSent => leading.sent[from],
                };
                leading.answered[from] = leading.answered[from].max(Some(heard_at));
                leading.matching[from] = leading.matching[from].max(index);
                self.advance(now);
            }
            Message::HigherVote { vote, higher } => {
                if self.leading.as_ref().is_some_and(|leading| leading.vote == vote) {
                    self.update_vote(higher, now);
                }
            }
            Message::PreVote { vote, tip } => {
                let granted = !self.refuses_others(now) && tip >= self.tip && vote >= self.vote;
                self.out.push((from, Message::PreVoted { asked: vote, vote: self.vote, tip: self.tip, granted }));
            }
            Message::Vote { vote, tip, transfer } => {
                let refuses = !transfer && self.refuses_others(now);
                let granted = !refuses && tip >= self.tip && self.update_vote(vote, now);
                self.out.push((from, Message::Voted { asked: vote, vote: self.vote, tip: self.tip, granted }));
            }
            Message::PreVoted { asked, vote, tip, granted } => {
                let Some(campaign) = self.pre_candidate.as_mut().filter(|campaign| campaign.vote == asked) else {
                    return;
                };
                if granted {
                    campaign.granted |= 1 << from;
                    let granted = campaign.granted;
                    if self.is_majority(granted) {
                        self.elect(false, now, dice);
                    }
                    return;
                }
                self.seen_longer_log |= tip > self.tip;
                if vote > self.vote {
                    self.update_vote(Vote { committed: false, ..vote }, now);
                }
            }
            Message::Voted { asked, vote, tip, granted } => {
                let Some(campaign) = self.candidate.as_mut().filter(|campaign| campaign.vote == asked) else { return };
                if granted && vote == asked {
                    campaign.granted |= 1 << from;
                    let granted = campaign.granted;
                    if self.is_majority(granted) {
                        self.establish(now);
                    }
                    return;
                }
                self.seen_longer_log |= tip > self.tip;
                self.update_vote(Vote { committed: false, ..vote }, now);
            }
            Message::Transfer { vote, to, tip } => {
                if self.vote == vote {
                    self.stop_refusing();
                    if to == self.me && tip <= self.tip {
                        self.elect(true, now, dice);
                    }
                }
            }
        }
    }
}
