//! A running cluster gains zones, and loses one.

use anyhow::{Result, ensure};

use super::{Operator, Role};
use crate::chaos::operator::{fleet::ZONES, service};

impl Operator<'_> {
    /// The members keep their zones for later rounds.
    pub(super) fn lose_zone(&mut self) -> Result<()> {
        // With a further node, the first zone has two, which could be a shard's majority.
        self.fleet.add_node()?;
        self.fleet.refill()?;
        let mut members = self.fleet.with_role(Role::Member);
        members.sort_by_key(|index| *index != self.victim);
        for (index, zone) in members.into_iter().zip(ZONES.into_iter().cycle()) {
            if self.fleet.servers[index].settings.zone != Some(zone) {
                self.fleet.reconfigure(index, |settings| settings.zone = Some(zone))?;
            }
        }
        self.fleet.settle()?;
        self.at_moment(|operator| {
            operator.fleet.kill_zone(ZONES[0]);
            let outages = service::check(operator.fleet, operator.ledger)?;
            ensure!(outages == 0, "a group has lost its quorum with one zone");
            Ok(())
        })
    }
}
