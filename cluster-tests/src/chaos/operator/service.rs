//! Checks that every member serves each group that has an intact majority, and admits it when it does not serve another.

use std::{collections::BTreeSet, thread};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::{
    fleet::Fleet,
    items,
    ledger::Ledger,
    server::{Role, Server},
};

/// Waits until that holds for each member. Returns how many of them reported an outage.
pub(super) fn check(fleet: &mut Fleet, ledger: &Ledger) -> Result<usize> {
    let mut outages = 0;
    for index in fleet.with_role(Role::Member) {
        let what = format!("{} to serve", fleet.servers[index].name);
        outages += fleet.wait(&what, |fleet| {
            let server = &fleet.servers[index];
            let failures = probe(server, ledger);
            if failures.is_empty() {
                return Ok(0);
            }
            let statuses: Vec<Value> = fleet.members().filter_map(|member| member.status().ok()).collect();
            if let Some((group, error)) = failures.iter().find(|(group, _)| must_serve(group, &statuses, &fleet.lost)) {
                let problems = server.status().map(|status| status["problems"].to_string());
                bail!("{group} should have a majority, but a write gets {error}; the problems are {problems:?}");
            }
            expect_reported(server, "quorum").context("it does not serve")?;
            Ok(1)
        })?;
    }
    Ok(outages)
}

/// Writes to every group through `server`, and returns the groups that failed with their errors.
fn probe(server: &Server, ledger: &Ledger) -> Vec<(String, anyhow::Error)> {
    let node = server.node.address();
    thread::scope(|scope| {
        let probes: Vec<_> = ledger
            .probes()
            .map(|(group, shard, write)| scope.spawn(move || Some((group, ledger.write(node, shard, write).err()?))))
            .collect();
        probes.into_iter().filter_map(|probe| probe.join().expect("a write does not panic")).collect()
    })
}

/// Whether `group` must take writes without the nodes `lost`, given the statuses of the running members.
fn must_serve(group: &str, statuses: &[Value], lost: &BTreeSet<u64>) -> bool {
    // Every group began the round with three or more voters. The current ones do not count, or else a membership
    // change that gave up the quorum would excuse itself.
    if lost.len() <= 1 {
        return true;
    }
    ["meta", group].into_iter().all(|group| {
        let replicas = statuses.iter().flat_map(|status| items(&status["groups"]));
        let mut replicas = replicas.filter(|replica| replica["group"] == group).peekable();
        replicas.peek().is_some() && replicas.all(|replica| has_majority(replica, lost))
    })
}

fn has_majority(replica: &Value, lost: &BTreeSet<u64>) -> bool {
    let voters = items(&replica["voters"]);
    let missing = voters.iter().filter_map(Value::as_u64).filter(|voter| lost.contains(voter)).count();
    // During a change, a shard lists the union of two sets of three, each of which needs a majority.
    let size = if replica["group"] == "meta" { voters.len() } else { voters.len().min(3) };
    2 * missing < size
}

pub(super) fn has_problem(status: &Value, kind: &str) -> bool {
    items(&status["problems"]).iter().any(|problem| problem["kind"] == kind)
}

/// Requires that `whisp status` and `whisp doctor` both report an error whose text contains `topic`.
pub(super) fn expect_reported(server: &Server, topic: &str) -> Result<()> {
    let is_on_topic = |entry: &Value| entry["message"].as_str().is_some_and(|message| message.contains(topic));
    // A node that is still starting lists its problems too, although the command fails.
    let output = server.run(&["status", "--json"])?;
    let status: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("status: {output:?}"))?;
    let problems = &status["problems"];
    let is_listed = items(problems).iter().any(|problem| problem["severity"] == "error" && is_on_topic(problem));
    ensure!(is_listed, "status reports only {problems}");

    let (api, peer) = (server.node.address().to_string(), server.cluster_address.to_string());
    let output =
        server.run(&["doctor", "--json", "--backend", "simulated", "--api-addr", &api, "--cluster-addr", &peer])?;
    let report: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("doctor: {output:?}"))?;
    let findings: Vec<&Value> =
        items(&report["findings"]).iter().filter(|finding| finding["check"] == "node").collect();
    let is_listed = findings.iter().any(|finding| finding["status"] == "error" && is_on_topic(finding));
    ensure!(is_listed && output.status.code() == Some(1), "doctor ends with {} and {findings:?}", output.status);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shard_must_serve(voters: &[u64], lost: &[u64]) -> bool {
        let groups = json!([{ "group": "meta", "voters": [1, 2, 3, 4, 5] }, { "group": "shard 0", "voters": voters }]);
        must_serve("shard 0", &[json!({ "groups": groups })], &lost.iter().copied().collect())
    }

    #[test]
    fn only_the_loss_of_a_majority_excuses_an_outage() {
        assert!(shard_must_serve(&[1, 2, 3], &[3, 4]));
        assert!(!shard_must_serve(&[1, 2, 3], &[2, 3]));
        assert!(!shard_must_serve(&[1, 2, 3], &[3, 4, 5]), "meta has no quorum");
        assert!(shard_must_serve(&[2, 3], &[3]), "the removal of node 1 has cost the quorum");
    }
}
