//! The temporary back end and its trial actions.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::UdpSocket,
    process::Stdio,
    rc::Rc,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use whisp_testkit::isolation;

use super::{Findings, doctor, doctor_through, shell};
use crate::cli::{
    GUEST, command,
    node::{Node, WHISP},
    request, told,
};

/// A ruleset like firewalld's, whose verdict on connections to the host overrides the node's own rules.
fn deny_input(verdict: &str) {
    shell(&format!(
        "nft 'add table inet site; add chain inet site input {{ type filter hook input priority 10; }}
         add rule inet site input iifname lo accept; add rule inet site input {verdict}'"
    ));
}

/// Makes a loopback server, which knows no name, the host's only resolver.
fn start_name_server() {
    const RESPONSE: u8 = 0x80;
    const RECURSION_AVAILABLE_NAME_ERROR: u8 = 0x83;
    shell("echo nameserver 127.0.0.1 >/run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf");
    let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
    std::thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut message) {
            message[2] |= RESPONSE;
            message[3] = RECURSION_AVAILABLE_NAME_ERROR;
            socket.send_to(&message[..length], client).unwrap();
        }
    });
}

/// What a back end changes in the test's namespaces. While it runs, a process may exit before its name is read.
fn host_state() -> String {
    shell(
        "iptables -S; iptables -t nat -S; iptables -t mangle -S; nft list tables | grep whisp || true
         ip -br address; ip route; ip rule; grep -r . /proc/sys/net/ipv4/conf/*/forwarding
         find /tmp; names=$(grep -hs . /proc/[0-9]*/comm || true); echo \"$names\" | sort",
    )
}

#[test]
fn a_node_that_cannot_build_is_told_what_it_lacks() {
    isolation::run(|| {
        start_name_server();
        let channel = whisp_testkit::channel::Channel::start();
        let findings = |download: bool| {
            let flags = format!("--toolchains-download={download} --toolchains-channel {}", channel.url());
            let mut doctor = doctor("/tmp/data", &flags);
            doctor.env("PATH", "/usr/sbin:/sbin");
            Findings::of(doctor)
        };
        findings(true).has("ok", "builds", &["the channel answers"]);
        findings(false).has("warning", "builds", &["downloads are off", "cannot build with: nodejs"]);
        channel.set_online(false);
        findings(true).has("warning", "builds", &["answered 503", "cannot build with: nodejs", "toolchains.channel"]);
    });
}

#[test]
fn a_healthy_host_runs_every_trial_action_and_is_left_as_found() {
    isolation::run(|| {
        shell("mkdir /tmp/parent");
        start_name_server();
        let before = host_state();
        Findings::of(doctor_through(&["sh", "-c", r#"umask 077; exec "$@""#, "sh"], "/tmp/parent/data", ""))
            .has_no_error()
            .has("ok", "back end", &["the process back end starts"])
            .has("ok", "runtimes", &["nodejs:", "(default)"])
            .has("warning", "libraries", &["nodejs:", "python:", "whisp runtimes install"])
            .has("ok", "actions", &["a nodejs:"])
            .has("ok", "actions", &["a python:"])
            .has("ok", "actions", &["a blackbox"])
            .has("ok", "API from actions", &["port 3233"])
            .has("ok", "DNS from actions", &[]);
        assert_eq!(host_state(), before);
    });
}

#[test]
fn a_firewall_is_found_until_the_advised_rule_is_added() {
    isolation::run(|| {
        deny_input("reject");
        let findings = Findings::of(doctor("/tmp/data", "--api-addr :4000"));
        findings
            .has_no_error()
            .has("warning", "API from actions", &["cannot reach the API", "allow TCP port 4000"])
            .has("warning", "DNS from actions", &["containers.dns"])
            .has("warning", "back end", &["`inet site` denies by default"]);
        let messages = findings.all().filter_map(|finding| finding["message"].as_str());
        shell(messages.flat_map(|message| message.split('`')).find(|part| part.starts_with("nft ")).unwrap());
        let findings = Findings::of(doctor("/tmp/data", "--api-addr :4000"));
        findings.has("ok", "API from actions", &["port 4000"]);
        assert!(!findings.0.to_string().contains("inet site"), "{:#}", findings.0);
    });
}

#[test]
fn an_interrupt_leaves_nothing_behind() {
    isolation::run(|| {
        // The first action then waits for the API, so that the signal arrives during the trial.
        deny_input("drop");
        let before = host_state();
        let mut child = doctor("/tmp/data", "").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains("whisp runtimes install")));
        assert_ne!(host_state(), before);
        kill_process(Pid::from_child(&child), Signal::INT).unwrap();
        let (code, _, error) = told(&child.wait_with_output().unwrap());
        assert_eq!((code, error.as_str()), (1, "whisp: interrupted"));
        assert_eq!(host_state(), before);
    });
}

#[test]
fn a_data_directory_that_forbids_execution_is_found() {
    isolation::run(|| {
        shell("mkdir /tmp/data; mount -t tmpfs -o noexec none /tmp/data");
        Findings::of(doctor("/tmp/data", "--unsafe-no-sandbox")).has("error", "actions", &["blackbox", "noexec"]);
    });
}

#[test]
fn errors_and_warnings_of_the_sandbox_are_shown() {
    isolation::run(|| {
        shell("umount --recursive --lazy /sys/fs/cgroup");
        Findings::of(doctor("/tmp/data", "")).has_no_error().has("warning", "back end", &["cgroup", "polling"]);
        let without_capabilities = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"];
        Findings::of(doctor_through(&without_capabilities, "/tmp/data", "")).has(
            "error",
            "back end",
            &["sandbox layer", "--unsafe-no-sandbox"],
        );
    });
}

mod slow {
    use whisp_testkit::images::{Engine, FOLDER, Image};

    use super::*;

    #[test]
    fn python_tests_the_network_where_there_is_no_nodejs() {
        isolation::run(|| {
            shell("mkdir /tmp/bin; ln -s /usr/bin/python3 /tmp/bin/python3");
            let findings = || {
                let mut doctor = doctor("/tmp/data", "");
                doctor.env("PATH", "/tmp/bin");
                Findings::of(doctor)
            };
            start_name_server();
            findings().has("warning", "runtimes", &["Node.js was not found"]).has("ok", "API from actions", &[]).has(
                "ok",
                "DNS from actions",
                &[],
            );
            deny_input("reject");
            fs::write("/run/resolv.conf", "nameserver 127.0.0.2\n").unwrap();
            findings().has("warning", "API from actions", &["refused"]).has("warning", "DNS from actions", &[]).has(
                "warning",
                "back end",
                &["actions cannot resolve names"],
            );
        });
    }

    #[test]
    fn missing_and_broken_interpreters_are_found() {
        isolation::run(|| {
            shell(r#"mkdir /tmp/bin; ln -s "$(node -p process.execPath)" /tmp/bin/node"#);
            let findings = || {
                let mut doctor = doctor("/tmp/data", "--unsafe-no-sandbox");
                doctor.env("PATH", "/tmp/bin");
                Findings::of(doctor)
            };
            findings()
                .has_no_error()
                .has("warning", "runtimes", &["Python was not found", "[runtimes.interpreters]"])
                .has("warning", "back end", &["no sandbox"])
                .has("warning", "builds", &["cannot install dependencies", "need the sandbox"])
                .has("ok", "API from actions", &[]);

            // A program that has a Python's name, and rejects a Python's options on stderr.
            shell("cp /bin/sleep /tmp/bin/python3.12");
            findings().has("error", "actions", &["a trivial python:3.12 action fails", "invalid option", "repair"]);

            let manifest = json!({ "runtimes": { "ruby": [{ "kind": "ruby:2.5", "image": { "name": "ruby" } }] } });
            fs::write("/tmp/runtimes.json", manifest.to_string()).unwrap();
            fs::write("/tmp/whisp.toml", "containers.runtimes_manifest = '/tmp/runtimes.json'").unwrap();
            Findings::of(doctor("/tmp/data", "--unsafe-no-sandbox --config /tmp/whisp.toml")).has(
                "warning",
                "runtimes",
                &["cannot run here: ruby:2.5"],
            );
        });
    }

    #[test]
    fn a_running_node_is_not_disturbed() {
        isolation::run(|| {
            fs::write("/tmp/whisp.toml", "dev = true\n[containers]\nnetwork = '10.99.0.0/24'\nprewarm = []").unwrap();
            let mut start = command(WHISP);
            start.args(["start", "--config", "/tmp/whisp.toml"]);
            let node = Node::spawn(Rc::new(tempfile::tempdir().unwrap()), &mut start).ready();
            let call = |method: &str, query: &str, body: &str| {
                let what = format!("{method} /api/v1/namespaces/_/actions/ping{query}");
                request("127.0.0.1:3233", &what, GUEST, "", body)
            };
            let code = "let calls = 0; const main = async () => \
                    ({ calls: ++calls, api: await (await fetch(process.env.__OW_API_HOST + '/ping')).text() });";
            assert_eq!(
                call("PUT", "", &json!({ "exec": { "kind": "nodejs:default", "code": code } }).to_string()).0,
                200
            );
            let invoke = || call("POST", "?blocking=true&result=true", "{}").1;
            assert_eq!(invoke(), json!({ "calls": 1, "api": "pong" }));

            let network = || shell("iptables -S; ip -br address show lo; cat /proc/sys/net/ipv4/ip_forward");
            let before = network();
            Findings::of(doctor(node.data_dir().path(), "--config /tmp/whisp.toml"))
                .has_no_error()
                .has("ok", "API address", &["held by the running node"])
                .has("ok", "API from actions", &["port 3233"]);
            // With another data directory, doctor does not know the node, and must still keep out of its network.
            Findings::of(doctor("/tmp/other", "--config /tmp/whisp.toml"))
                .has("warning", "back end", &["already has the address 10.99.0.1"])
                .has("ok", "API from actions", &[]);
            assert_eq!(network(), before);
            assert_eq!(invoke(), json!({ "calls": 2, "api": "pong" }), "the warm container survives");
            assert_eq!(node.terminate().0, Some(0));
        });
    }

    #[test]
    fn the_docker_back_end_is_tried_and_removed() {
        let Some(engine) = Engine::find() else { return };
        let (image, data) = (Image::nodejs(engine), tempfile::tempdir().unwrap());
        let runtime = |kind: &str, image: &str| json!([{ "kind": kind, "default": true, "image": { "name": image } }]);
        let runtimes = json!({
            "nodejs": runtime("nodejs:20", &image.name),
            "python": runtime("python:3.11", &format!("{FOLDER}/absent")),
        });
        let (manifest, config) = (data.path().join("runtimes.json"), data.path().join("whisp.toml"));
        fs::write(&manifest, json!({ "runtimes": runtimes }).to_string()).unwrap();
        // Nothing listens on a container's loopback, and no query leaves the container.
        fs::write(&config, format!("[containers]\nruntimes_manifest = {manifest:?}\ndocker.dns = ['127.0.0.1']"))
            .unwrap();
        Findings::of(doctor(&data, &format!("--backend docker --api-addr localhost:0 --config {}", config.display())))
            .has("ok", "actions", &["a nodejs:20"])
            .has("ok", "API from actions", &[])
            .has("warning", "DNS from actions", &["containers.docker.dns"])
            .has("error", "actions", &["python:3.11", "can pull"]);
        // Ownership labels contain the path of the scratch directory.
        for list in ["/containers/json?all=true", "/networks"] {
            let list = engine.must("GET", list, &serde_json::Value::Null).to_string();
            assert!(!list.contains(data.path().to_str().unwrap()), "{list}");
        }
    }
}
