//! Injected faults and client requests.

use super::{
    Mistake, Wrong,
    history::{Event, History, Job},
    raft::NODES,
    world::Dice,
};

/// How things are in one history.
pub struct Weather {
    pub late_one_in: u64,
    pub late: u64,
    pub lost_one_in: u64,
    /// Time between writes, one of these. Only a node that lacks none may be elected.
    writes: &'static [u64],
    /// A plot in place of random troubles.
    pub has_plot: bool,
}

impl Weather {
    pub fn new(dice: &mut Dice) -> Self {
        let has_plot = dice.one_in(4);
        Self {
            late_one_in: dice.pick(&[5, 20, 100]),
            late: dice.pick(&[5_000, 40_000, 150_000]),
            lost_one_in: dice.pick(&[10, 100, 10_000]),
            writes: match (has_plot, dice.one_in(3)) {
                (true, _) => &[2_000_000],
                (_, true) => &[5_000, 300_000, 500_000],
                _ => &[1_000, 5_000, 20_000, 60_000],
            },
            has_plot,
        }
    }
}

impl History {
    /// Somebody writes, to whoever thinks that it leads.
    pub fn write(&mut self, goes_on: bool) -> Result<(), Wrong> {
        if goes_on {
            let next = self.dice.pick(self.weather.writes);
            self.agenda.add(self.now + next, Event::Write { goes_on });
        }
        for node in 0..self.nodes.len() {
            if !self.is_awake(node) {
                continue;
            }
            let this = &mut self.nodes[node];
            if let Some(index) = this.raft.propose(this.clocks.instant(self.now)) {
                this.proposed.push((this.raft.vote.leader, index));
                self.after(node)?;
            }
        }
        Ok(())
    }

    pub fn trouble(&mut self) -> Result<(), Wrong> {
        let next = self.dice.pick(&[10_000, 50_000, 150_000]);
        self.agenda.add(self.now + next, Event::Trouble);
        let node = self.any_node();
        let other = self.any_node();
        let leader = self.leader().unwrap_or(node);
        let time = self.dice.pick(&[10_000, 60_000, 200_000, 500_000]);
        let until = self.now + time;
        match self.dice.between((0, 10)) {
            0 => self.stand_still(node, time, false),
            1 => self.stand_still(node, time, true),
            2 | 3 => self.restart(node),
            4 => self.cut[node][other] = until,
            5 => self.cut[leader] = [until; NODES],
            6 => {
                self.cut[node] = [until; NODES];
                self.cut.iter_mut().for_each(|from| from[node] = until);
            }
            7 => self.nodes[node].slow = self.dice.pick(&[0, 0, 30_000, 120_000, 1_000_000]),
            _ if self.has(Mistake::ElectsItself) => return self.elect(other % self.voters),
            _ => self.hand_over(other % self.voters),
        }
        Ok(())
    }

    /// Troubles that seldom come together by chance. A voter that hears all but the leader lacks nothing, and wants to be
    /// elected at the first moment when anybody would have it.
    pub fn plot(&mut self) {
        let Some(leader) = self.leader().filter(|leader| *leader < self.voters) else { return };
        let rival = (leader + 1) % self.voters;
        if self.cut[leader][rival] == 0 {
            self.cut[leader][rival] = u64::MAX;
            let next = self.dice.between((300_000, 600_000));
            return self.agenda.add(self.now + next, Event::Plot);
        }
        match self.dice.between((0, 3)) {
            // The leader falls silent.
            0 => self.cut[leader] = [u64::MAX; NODES],
            // So it does, and who heard it last forgets that.
            1 => {
                self.cut[leader] = [u64::MAX; NODES];
                self.restart((leader + 2) % self.voters);
            }
            // It speaks again when the others are about to elect the rival.
            _ => self.cut[leader] = [self.now + self.dice.between((180_000, 350_000)); NODES],
        }
    }

    fn any_node(&mut self) -> usize {
        self.dice.between((0, self.nodes.len() as u64)) as usize
    }

    fn leader(&self) -> Option<usize> {
        (0..self.nodes.len()).find(|node| self.is_awake(*node) && self.nodes[*node].raft.leading.is_some())
    }

    /// The process stops for a while, or its machine sleeps.
    fn stand_still(&mut self, node: usize, time: u64, sleeps: bool) {
        if !self.is_awake(node) {
            return;
        }
        let this = &mut self.nodes[node];
        this.still_until = self.now + time;
        if sleeps {
            this.clocks.slept += this.clocks.boot(this.still_until) - this.clocks.boot(self.now);
        }
        // Nobody is answered meanwhile, for no fault of the leases.
        this.waiting.iter_mut().for_each(|(_, since)| *since = this.still_until);
        self.plan(node, time, Job::GoOn);
    }

    fn restart(&mut self, node: usize) {
        if self.is_awake(node) {
            self.nodes[node].runs = false;
            let takes = self.dice.pick(&[1_000, 5_000, 50_000]);
            self.agenda.add(self.now + takes, Event::Start { node });
        }
    }

    fn elect(&mut self, node: usize) -> Result<(), Wrong> {
        if !self.is_awake(node) {
            return Ok(());
        }
        let this = &mut self.nodes[node];
        this.raft.elect(false, this.clocks.instant(self.now), &mut self.dice);
        self.after(node)
    }

    fn hand_over(&mut self, to: usize) {
        let Some(node) = self.leader().filter(|node| *node != to) else { return };
        let until = self.nodes[node].grants.stop_granting();
        let until = if self.has(Mistake::HandsOverDuringLeases) { 0 } else { until.as_micros() as u64 };
        self.plan_at(node, until, Job::HandOver { to });
    }
}
