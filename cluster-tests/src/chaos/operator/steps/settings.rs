//! Shared settings are set on one node, set differently on another, and removed from both.

use anyhow::{Result, ensure};
use serde_json::json;

use super::{Operator, Role};
use crate::chaos::operator::{server::Server, service::has_problem};

const FIRST: &str = "activations.retention = \"30d\"\nlimits.memory.max = \"768MB\"\n";
const SECOND: &str = "activations.retention = \"90d\"\nlimits.memory.max = \"1024MB\"\n";

/// What must apply on every member.
struct Expected {
    /// `None`: the default.
    retention: Option<&'static str>,
    max_memory_mb: u32,
    is_conflict: bool,
}

impl Operator<'_> {
    pub(super) fn differ_settings(&mut self) -> Result<()> {
        let (first, second) = (self.console, self.victim);
        self.fleet.reconfigure(first, |settings| settings.shared = FIRST)?;
        self.await_settings(&Expected { retention: Some("30d"), max_memory_mb: 768, is_conflict: false })?;

        self.fleet.stop(second)?;
        self.fleet.servers[second].settings.shared = SECOND;
        self.at_moment(|operator| {
            operator.fleet.servers[second].launch(Role::Member);
            Ok(())
        })?;
        self.fleet.await_joins()?;
        self.await_settings(&Expected { retention: Some("90d"), max_memory_mb: 768, is_conflict: true })?;

        self.fleet.reconfigure(first, |settings| settings.shared = "")?;
        self.await_settings(&Expected { retention: Some("90d"), max_memory_mb: 1024, is_conflict: false })?;
        self.fleet.reconfigure(second, |settings| settings.shared = "")?;
        // The default is the memory of the largest node.
        self.await_settings(&Expected { retention: None, max_memory_mb: 2048, is_conflict: false })
    }

    fn await_settings(&mut self, expected: &Expected) -> Result<()> {
        for index in self.fleet.with_role(Role::Member) {
            let api = self.api(index);
            let what = format!("the cluster's settings on {}", self.fleet.servers[index].name);
            self.fleet.wait(&what, |fleet| {
                expected.check_status(&fleet.servers[index])?;
                for (memory, wanted) in [(expected.max_memory_mb, 200), (expected.max_memory_mb + 1, 400)] {
                    let action =
                        json!({ "exec": { "kind": "nodejs:20", "code": "x" }, "limits": { "memory": memory } });
                    let reply = api.request("PUT", "/actions/large?overwrite=true", Some(&action))?;
                    ensure!(reply.status == wanted, "an action of {memory} MB gets {}: {}", reply.status, reply.text);
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

impl Expected {
    fn check_status(&self, server: &Server) -> Result<()> {
        let status = server.status()?;
        let retention = status["cluster_settings"]["activations.retention"].as_str();
        ensure!(retention == self.retention, "the retention is {retention:?}, not {:?}", self.retention);
        ensure!(has_problem(&status, "settings_differ") == self.is_conflict, "it reports {}", status["problems"]);
        Ok(())
    }
}
