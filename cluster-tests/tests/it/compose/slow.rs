//! The commands of docs/operate/run-in-docker.md, on an image built from a local base image.

use std::{fs, net::SocketAddr};

use cluster_tests::{client::Api, servers};
use serde_json::Value;

use super::engine::{Engine, with_image};
use crate::packages::{assert_builds_apps, documented, failure, output, repository};

#[test]
fn the_compose_cluster_runs_actions_in_sandboxes_and_keeps_its_data() {
    let Some(tools) = servers::installed("compose") else { return };
    with_image(move |engine| {
        let directory = tempfile::tempdir().unwrap();
        let copy = directory.path().join("deploy/compose");
        fs::create_dir_all(&copy).unwrap();
        for file in ["compose.yaml", "whisp.toml"] {
            fs::write(copy.join(file), fs::read(repository("deploy/compose").join(file)).unwrap()).unwrap();
        }
        let shell = |script: &str| {
            let mut command = engine.command("sh");
            command.env("COMPOSE", tools.join("bin/docker-compose")).current_dir(&directory);
            command.args(["-ec", &script.replace("docker compose", r#""$COMPOSE""#)]);
            command
        };
        let compose = |arguments: &str| shell(&format!("cd deploy/compose; docker compose {arguments}"));

        let error = failure(&mut compose("up --wait"));
        assert!(error.contains("WHISP_TOKEN") && error.contains("put a random secret"), "{error}");
        let printed = output(&mut shell(&documented("operate/run-in-docker.md", "A cluster with Compose")));
        let key = printed.lines().last().unwrap();
        let [first, second, third] = [3233, 3234, 3235].map(|port| Api::new(loopback(port), key));
        Engine::create_actions(&first);
        for api in [&first, &second, &third] {
            engine.assert_actions_run(api, "node2");
        }
        assert_eq!(Api::new(loopback(3280), "").get("//dashboard/").status, 200);
        assert_builds_apps(key, |command| output(&mut compose(&format!("exec -T node1 {command}"))));

        for node in ["node1", "node2", "node3"] {
            let status = output(&mut compose(&format!("exec {node} whisp status --json")));
            let status: Value = serde_json::from_str(&status).unwrap();
            let warnings = status["backend"]["warnings"].as_array().unwrap();
            // Any other warning would mean that a sandbox layer or the network is missing.
            assert!(matches!(&warnings[..], [only] if only.to_string().contains("polling")), "{warnings:?}");
        }
        let privileges = output(&mut compose("exec node1 grep -E '^(Uid|CapBnd|NoNewPrivs)' /proc/1/status"));
        let privileges: Vec<_> = privileges.lines().filter_map(|line| line.split('\t').nth(1)).collect();
        assert_eq!(privileges, ["10001", "0000000000000000", "1"]);

        output(&mut compose("stop node1"));
        assert_eq!(engine.docker(&["inspect", "--format={{.State.ExitCode}}", "whisp-node1-1"]), "0");
        engine.assert_actions_run(&second, "node2");

        // New containers on a new network find each other and their data.
        output(&mut compose("down"));
        output(&mut compose("up --wait"));
        engine.assert_actions_run(&Api::new(loopback(3233), key), "node2");
        output(&mut compose("down --volumes --timeout 0"));

        let printed = output(&mut shell(&documented("operate/run-in-docker.md", "One node")));
        assert!(printed.contains("Hello, world!"), "{printed}");
    });
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}
