//! Real faults appear in `whisp status`, `whisp doctor` and the shipped alerts, and work avoids the faulty node.

use std::{fs, path::Path};

use cluster_tests::{
    client::ActionOptions,
    cluster::{Cluster, RELAXED, with_config},
    machine,
    network::{Link, Network},
    node::{Options, TestNode, program},
    servers, wait,
};
use serde_json::{Value, json};

use super::{Prometheus, TIMEOUT, items, read, text, with_backups};

impl Prometheus {
    /// Evaluates the shipped rules, with seconds in place of their delays and windows.
    fn watch(directory: &Path, nodes: &[TestNode]) -> Self {
        let shorten = |line: &str| match line.split_once(" for: ") {
            Some((indent, _)) => format!("{indent} for: 2s\n"),
            None => line.replace("[2m]", "[5s]") + "\n",
        };
        let alerts: String = read("alerts.yml").lines().map(shorten).collect();
        Self::start(directory, &nodes.iter().map(TestNode::address).collect::<Vec<_>>(), &alerts)
    }

    /// `node` is `None` for an alert about the whole cluster.
    #[track_caller]
    fn wait_for_alert(&self, name: &str, node: Option<&TestNode>) {
        let instance = node.map(|node| node.address().to_string()).unwrap_or_default();
        let query = format!(r#"ALERTS{{alertname="{name}", alertstate="firing", instance="{instance}"}}"#);
        wait::until(TIMEOUT, &query, || !self.query(&query).is_empty());
    }
}

/// Waits until the first problem in `whisp status` begins with `start`, and returns the output.
#[track_caller]
fn wait_for_first_line(node: &TestNode, start: &str) -> String {
    wait::eventually(TIMEOUT, start, || {
        let output = node.try_command(&["status"]);
        let status = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(
            output.status.code(),
            Some(i32::from(status.lines().any(|line| line.starts_with("ERROR")))),
            "{status}"
        );
        if status.starts_with(start) { Ok(status) } else { Err(status) }
    })
}

#[track_caller]
fn assert_doctor_fails(node: &TestNode, start: &str) {
    let output = node.try_command(&["doctor", "--json", "--backend", "simulated", "--api-addr", "127.0.0.1:0"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let first = items(&report["findings"]).find(|finding| finding["check"] == "node").unwrap();
    assert!(first["status"] == "error" && text(&first["message"]).starts_with(start), "{report}");
    assert_eq!(output.status.code(), Some(1));
}

#[track_caller]
fn wait_for_healthy_count(nodes: &[TestNode], count: u64) {
    for node in nodes {
        wait::until(TIMEOUT, "the healthy invokers", || node.api().get("//invokers/healthy/count").json() == count);
    }
}

#[test]
fn a_backup_that_never_succeeds_is_reported_and_raises_an_alert() {
    let Some(directory) = servers::installed("prometheus") else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    let nodes = [TestNode::start(program(), with_backups(&file.path().join("backups")))];
    let prometheus = Prometheus::watch(&directory, &nodes);
    assert!(wait_for_first_line(&nodes[0], "WARNING     there is no backup yet").contains("Not a directory"));
    prometheus.wait_for_alert("WhispBackupTooOld", None);
}

mod cluster {
    use super::*;

    #[test]
    fn a_broken_backend_a_dead_node_and_a_lost_quorum_are_reported_and_raise_alerts() {
        let Some(directory) = servers::installed("prometheus") else { return };
        let config = format!("{RELAXED}\n[containers]\nprewarm = []\n");
        let mut cluster =
            Cluster::start_like(program(), 3, Options { unsafe_no_sandbox: true, config, ..Options::default() });
        let prometheus = Prometheus::watch(&directory, &cluster.nodes);
        cluster.nodes.iter().for_each(|node| drop(wait_for_first_line(node, "node ")));
        wait_for_healthy_count(&cluster.nodes, 3);

        // A file takes the place of the directory that holds the first node's containers.
        let (broken, api) = (&cluster.nodes[0], cluster.nodes[0].api());
        let containers = broken.data_dir().join("sandbox/plain");
        let _ = fs::remove_dir_all(&containers);
        fs::write(&containers, "").unwrap();
        let call = |node: &TestNode, name: &str| {
            api.put_action(name, "nodejs:default", "main = () => ({})", ActionOptions::default());
            node.api().invoke(name, &json!({})).expect(200);
        };
        call(broken, "finds-the-fault");
        let cause = "n1 cannot create containers: ";
        assert!(wait_for_first_line(broken, &format!("ERROR       {cause}")).contains("Not a directory"));
        wait_for_first_line(
            &cluster.nodes[1],
            "WARNING     n1 cannot create containers\n            fix: run `whisp doctor`",
        );
        assert_doctor_fails(broken, cause);
        prometheus.wait_for_alert("WhispCannotCreateContainers", Some(broken));
        wait_for_healthy_count(&cluster.nodes, 2);
        assert!(!cluster.nodes[1].command(&["node", "list"]).contains("draining"));
        assert_eq!(api.get("//ready").status, 200);
        for (number, node) in cluster.nodes.iter().enumerate() {
            call(node, &format!("avoids-the-fault-{number}"));
        }
        let record = api.record(&api.fire("finds-the-fault", &json!({})), TIMEOUT);
        assert_eq!(record["response"]["success"], true, "{record}");
        assert_eq!(broken.metric("node_container_start_failures_total"), 1.0, "only the first call was placed there");

        fs::remove_file(&containers).unwrap();
        wait_for_healthy_count(&cluster.nodes, 3);
        wait_for_first_line(broken, "node ");

        cluster.nodes[2].kill();
        wait_for_first_line(&cluster.nodes[0], "WARNING     n3 is down or unreachable\n            fix: restart");
        prometheus.wait_for_alert("WhispNodeDown", Some(&cluster.nodes[2]));
        prometheus.wait_for_alert("WhispMemberDown", None);

        // The survivor now leads some groups and follows in others.
        cluster.nodes[1].kill();
        let survivor = &cluster.nodes[0];
        wait_for_first_line(survivor, "ERROR       no quorum: 1 of 3 voters reachable");
        // The groups in that output were read earlier than its first line.
        let status = wait_for_first_line(survivor, "ERROR");
        assert!(status.contains("fix: start or reconnect n") && status.matches(": no leader").count() == 5, "{status}");
        assert_doctor_fails(survivor, "no quorum: 1 of 3");
        prometheus.wait_for_alert("WhispNoLeader", Some(survivor));
        prometheus.wait_for_alert("WhispNoQuorum", Some(survivor));
        assert_eq!(survivor.metric("whisp_raft_leader"), 0.0);
        assert_eq!(api.get("//ready").status, 200);
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_leader_that_loses_packets_steps_down_and_expires_no_healthy_session() {
        let Some(directory) = servers::installed("prometheus") else { return };
        machine::own(move || {
            let network = Network::new(3);
            // Long timers, so that the loss itself causes no election.
            let cluster = Cluster::start_on(&network, program(), 3, with_config(RELAXED));
            let prometheus = Prometheus::watch(&directory, &cluster.nodes);
            let place = wait::eventually(TIMEOUT, "a leader", || cluster.leader_of("meta").ok_or("there is none"));
            let (lossy, observer) = (&cluster.nodes[place], &cluster.nodes[(place + 1) % 3]);
            let id = lossy.status()["node"].take();
            let other_sessions =
                || items(&observer.status()["sessions"]).filter(|it| it["node"] != id).cloned().collect();
            let before: Vec<Value> = other_sessions();

            network.set_all(place + 1, Link { loss: 0.25, ..Link::default() });
            let leaders =
                || items(&observer.status()["groups"]).map(|group| group["leader"].clone()).collect::<Vec<_>>();
            wait::eventually(TIMEOUT, "leadership to leave the lossy node", || {
                Some(leaders())
                    .filter(|all| all.iter().all(|leader| !leader.is_null() && *leader != id))
                    .ok_or("it leads")
            });
            prometheus.wait_for_alert("WhispPacketLoss", Some(lossy));
            wait_for_first_line(observer, &format!("WARNING     n{} loses packets", place + 1));
            assert!(!leaders().contains(&id), "it is not given its shards back");
            assert_eq!(other_sessions(), before);

            network.heal();
            wait::until(TIMEOUT, "the node to lead its shards again", || leaders().contains(&id));
        });
    }
}
