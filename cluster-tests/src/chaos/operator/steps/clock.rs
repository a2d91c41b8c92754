//! The wall clock of a shard's leader jumps back and forward, and is corrected each time.

use anyhow::{Context, Result, ensure};

use super::{Operator, Role, Write, items};
use crate::{
    chaos::operator::{fleet::Fleet, ledger::TTL_SECONDS, service::has_problem},
    clock::FakeClock,
};

/// Beyond the lifetime of expiring keys and of records.
const AHEAD_SECONDS: i64 = 4 * TTL_SECONDS;
const BEHIND_SECONDS: i64 = -1800;

impl Operator<'_> {
    pub(super) fn jump_clock(&mut self) -> Result<()> {
        let preferred = self.fleet.any_member()?.status()?["preferred_leaders"]["shard 0"].take();
        let mut members = self.fleet.with_role(Role::Member).into_iter();
        let leader = members.find(|index| preferred == self.fleet.servers[*index].id).context("no preferred leader")?;
        self.clients.say(&format!("  the clock is that of {}", self.fleet.servers[leader].name));
        self.fleet.reconfigure(leader, |settings| settings.clock = Some(FakeClock::new(0)))?;
        for offset in [BEHIND_SECONDS, AHEAD_SECONDS] {
            self.fleet.settle()?;
            self.fleet.wait("a node with a correct clock to lead", |fleet| check_leads(fleet, leader, true))?;
            if offset == AHEAD_SECONDS {
                self.at_moment(|operator| operator.jump(leader, offset))?;
            } else {
                self.jump(leader, offset)?;
            }
            self.write_expiring_keys(leader)?;
            self.set_clock(leader, 0)?;
        }
        Ok(())
    }

    /// Reads expiring keys from the jump until the cluster has reacted, because a read deletes an expired key.
    fn jump(&mut self, index: usize, offset_seconds: i64) -> Result<()> {
        let (ledger, node) = (self.ledger, self.fleet.servers[index].node.address());
        let earlier = ledger.acknowledged();
        self.write_expiring_keys(index)?;
        self.set_clock(index, offset_seconds)?;
        let mut lost = Vec::new();
        self.fleet.wait("the wrong clock to be reported, and its node to lead nothing", |fleet| {
            lost.extend(ledger.lost(&[node], earlier)?);
            for member in fleet.members() {
                ensure!(has_problem(&member.status()?, "clock_offset"), "{} does not report it", member.name);
            }
            check_leads(fleet, index, false)
        })?;
        ensure!(lost.is_empty(), "after the jump, {}", lost.join("; "));
        Ok(())
    }

    fn write_expiring_keys(&mut self, index: usize) -> Result<()> {
        let (ledger, node) = (self.ledger, self.fleet.servers[index].node.address());
        for shard in 0..ledger.keys.len() {
            self.fleet.wait("a key to be written", |_| ledger.write(node, shard, Write::ExpiringState))?;
        }
        Ok(())
    }

    fn set_clock(&self, index: usize, offset_seconds: i64) -> Result<()> {
        self.fleet.servers[index].settings.clock.as_ref().context("the node has the real clock")?.set(offset_seconds);
        Ok(())
    }
}

fn check_leads(fleet: &Fleet, index: usize, must_lead: bool) -> Result<()> {
    let status = fleet.servers[index].status()?;
    let leads = items(&status["groups"]).iter().any(|group| group["leader"] == status["node"]);
    ensure!(leads == must_lead, "node {} has {}", status["node"], status["groups"]);
    Ok(())
}
