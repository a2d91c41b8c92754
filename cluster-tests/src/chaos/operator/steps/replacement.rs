//! A machine is replaced as a cloud does it: a new one starts, and the old one gets SIGTERM.

use anyhow::{Result, ensure};
use rustix::process::Signal;

use super::{Moment, Operator, Role};

impl Operator<'_> {
    pub(super) fn replace(&mut self) -> Result<()> {
        let victim = self.victim;
        self.fleet.reconfigure(victim, |settings| settings.leaves_on_stop = true)?;
        self.fleet.settle()?;
        self.fleet.add_node()?;
        self.fleet.await_joins()?;
        if self.round.moment == Moment::Calm {
            self.fleet.stop(victim)?;
            return self.check_handed_over();
        }

        self.fleet.servers[victim].role = Role::Exempt;
        self.fleet.lost.insert(self.victim_id());
        self.at_moment(|operator| {
            operator.fleet.servers[victim].node.signal(Signal::TERM);
            Ok(())
        })?;
        let status = self.fleet.await_exit(victim)?;
        if status.success() {
            return self.check_handed_over();
        }
        let server = &mut self.fleet.servers[victim];
        let has_advice = server.log().contains("keep its data directory");
        ensure!(status.code() == Some(1) && has_advice, "the replaced node ended with {status} and no advice");
        self.clients.say("  it could not hand over its data");
        // It returns as a member, with a new ID if its removal was committed.
        server.launch(Role::Joining);
        self.fleet.await_joins()?;
        self.fleet.retire(victim)
    }

    /// After the exit code 0, no group may need the victim, so each must at once tolerate the loss of another node.
    fn check_handed_over(&mut self) -> Result<()> {
        self.fleet.servers[self.victim].role = Role::Spare;
        self.fleet.lost.clear();
        self.fleet.kill(self.bystander);
        self.check_service()?;
        self.fleet.check_unlisted(self.victim)?;
        self.fleet.restart_killed()
    }
}
