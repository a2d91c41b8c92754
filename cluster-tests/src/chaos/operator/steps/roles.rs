//! Compute nodes that come and go, and members that change their role.

use anyhow::{Result, ensure};
use rustix::process::Signal;
use serde_json::json;

use super::{Operator, Role};
use crate::chaos::operator::{ledger::send, server::NodeRole};

/// Only a node with the tag `compute` may run this action.
const TAGGED: &str = "/actions/on-compute";

impl Operator<'_> {
    /// The node does not count as lost, so it excuses no outage.
    pub(super) fn kill_compute(&mut self) -> Result<()> {
        let compute = self.add_compute()?;
        self.at_moment(|operator| {
            operator.fleet.servers[compute].kill(Role::Exempt);
            Ok(())
        })?;
        self.await_departure(compute)?;
        self.fleet.servers[compute].launch(Role::Member);
        self.await_rejoin(compute)?;
        self.dismiss(compute)
    }

    pub(super) fn stop_compute(&mut self) -> Result<()> {
        let compute = self.add_compute()?;
        self.fleet.servers[compute].role = Role::Exempt;
        self.at_moment(|operator| {
            operator.fleet.servers[compute].node.signal(Signal::TERM);
            Ok(())
        })?;
        let status = self.fleet.await_exit(compute)?;
        ensure!(status.success(), "the compute node ended with {status}");
        self.await_departure(compute)?;
        self.fleet.servers[compute].role = Role::Spare;
        Ok(())
    }

    pub(super) fn rejoin_compute(&mut self) -> Result<()> {
        let compute = self.add_compute()?;
        self.dismiss(compute)?;
        self.complete_rotation()?;
        self.fleet.servers[compute].configure(&self.fleet.token, &self.fleet.seeds);
        self.at_moment(|operator| {
            operator.fleet.servers[compute].launch(Role::Member);
            Ok(())
        })?;
        self.await_rejoin(compute)?;
        self.dismiss(compute)
    }

    pub(super) fn change_role(&mut self) -> Result<()> {
        let victim = self.victim;
        // This node takes over the victim's replicas.
        self.fleet.add_node()?;
        self.fleet.refill()?;
        self.fleet.stop(victim)?;
        self.fleet.servers[victim].settings.node_role = NodeRole::Compute;
        // A compute node needs seeds, which the founder lacks.
        self.fleet.servers[victim].configure(&self.fleet.token, &self.fleet.seeds);
        self.at_moment(|operator| {
            operator.fleet.servers[victim].launch(Role::Member);
            Ok(())
        })?;
        self.await_rejoin(victim)?;

        self.fleet.reconfigure(victim, |settings| settings.node_role = NodeRole::Data)?;
        self.fleet.settle()?;
        self.invoke_through(victim, "/actions/work")?;
        ensure!(!self.has_run_code(victim), "the data node has run an action");
        self.fleet.reconfigure(victim, |settings| settings.node_role = NodeRole::All)
    }

    /// Returns the index of its server.
    fn add_compute(&mut self) -> Result<usize> {
        let compute = self.fleet.spare()?;
        self.fleet.start_empty_as(compute, NodeRole::Compute)?;
        self.fleet.await_joins()?;
        self.check_compute(compute)?;
        Ok(compute)
    }

    fn await_rejoin(&mut self, compute: usize) -> Result<()> {
        self.fleet.await_return(compute)?;
        self.check_compute(compute)
    }

    /// Requires that the node has no vote and no shard, and that other nodes send it work.
    fn check_compute(&mut self, compute: usize) -> Result<()> {
        self.fleet.settle()?;
        let annotations = json!([{ "key": "invoker-resources", "value": [NodeRole::Compute.as_str()] }]);
        let action = json!({ "exec": { "kind": "nodejs:20", "code": "x" }, "annotations": annotations });
        let api = self.api(self.console);
        self.fleet
            .wait("an action to be stored", |_| send(&api, "PUT", &format!("{TAGGED}?overwrite=true"), &action))?;
        self.invoke_through(self.console, TAGGED)?;
        ensure!(self.has_run_code(compute), "an action has run on a node without its tag");
        Ok(())
    }

    fn invoke_through(&mut self, index: usize, action: &str) -> Result<()> {
        let (api, path) = (self.api(index), format!("{action}?blocking=true"));
        self.fleet.wait("a call to succeed", |_| send(&api, "POST", &path, &json!({})).map(drop))
    }

    fn has_run_code(&self, index: usize) -> bool {
        self.fleet.servers[index].node.metric("node_container_starts_total") > 0.0
    }

    /// Stops a compute node of a whole cluster. It must have left when it exits, and not only after a silence.
    fn dismiss(&mut self, compute: usize) -> Result<()> {
        self.fleet.stop(compute)?;
        self.fleet.servers[compute].role = Role::Spare;
        self.fleet.check_unlisted(compute)
    }

    fn await_departure(&mut self, compute: usize) -> Result<()> {
        self.fleet.wait("the compute node to leave", |fleet| fleet.check_unlisted(compute))
    }
}
