//! Engines that the back end cannot use, and the firewall for one that it can.

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::{UnixListener, UnixStream},
    path::Path,
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};
use whisp_containers::backend::docker::{DockerBackend, StartError};

use super::{config, label};

/// A mock of the few Engine API calls that starting the back end makes. Its network exists already.
struct MockEngine {
    component: &'static str,
    security_options: Value,
    labels: Value,
    requests: Mutex<Vec<String>>,
}

impl MockEngine {
    fn serve(&self, connection: UnixStream) {
        let mut reader = BufReader::new(&connection);
        loop {
            let head: Vec<_> =
                reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let Some(request) = head.first() else { return };
            self.requests.lock().expect("a lock").push(request.clone());
            let body = if request.contains("/version") {
                json!({"Version": "5.0", "ApiVersion": "1.41", "Components": [{"Name": self.component, "Version": "5.0"}]})
            } else if request.contains("/info") {
                json!({"SecurityOptions": self.security_options})
            } else if request.contains("/networks/") {
                json!({"Labels": self.labels, "IPAM": {"Config": [{"Subnet": "192.0.2.0/24", "Gateway": "192.0.2.201"}]}})
            } else {
                json!([])
            };
            let body = body.to_string();
            if write!(&connection, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).is_err() {
                return;
            }
        }
    }
}

/// The back end's reason not to start, and the requests that it made.
async fn refusal(folder: &Path, component: &'static str, security_options: Value) -> (String, Vec<String>) {
    let label = label(folder);
    let (key, value) = label.split_once('=').expect("a label");
    let engine =
        Arc::new(MockEngine { component, security_options, labels: json!({key: value}), requests: Mutex::default() });
    let mut config = config(folder);
    config.socket = folder.join("mock.sock").display().to_string();
    let (listener, serving) = (UnixListener::bind(&config.socket).expect("a socket"), Arc::clone(&engine));
    std::thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let engine = Arc::clone(&serving);
            std::thread::spawn(move || engine.serve(connection));
        }
    });
    match DockerBackend::start(config).await.err() {
        // The condition on which `--backend auto` falls back.
        Some(StartError::Engine(error)) if !error.is_refusal() => {
            (error.to_string(), engine.requests.lock().expect("a lock").clone())
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn engines_whose_containers_cannot_be_reached_or_isolated_are_named() {
    let cases = [
        ("Podman Engine", json!(["name=seccomp,profile=default"]), "it is Podman"),
        ("Engine", json!(["name=seccomp,profile=builtin", "name=rootless", "name=cgroupns"]), "it is rootless"),
        ("Engine", json!(["name=cgroupns"]), "192.0.2.201 is not an address of this host"),
    ];
    for (component, security_options, reason) in cases {
        let folder = tempfile::tempdir().expect("a folder");
        let (error, requests) = refusal(folder.path(), component, security_options).await;
        assert!(error.contains(reason) && error.contains("--backend process"), "{error}");
        let last_on_network = requests.iter().rfind(|request| request.contains("/networks/"));
        assert!(last_on_network.is_none_or(|request| request.starts_with("DELETE")), "a network is left: {requests:?}");
    }
}

/// These start an engine of their own, because they flush its firewall.
mod slow {
    use std::{
        net::TcpListener,
        process::{Command, Stdio},
        time::Duration,
    };

    use whisp_containers::{
        backend::{
            Backend, ContainerRequest,
            docker::{DockerOptions, ManagedImage},
        },
        runtime::InitVerdict,
    };
    use whisp_testkit::images::{Engine, Image};

    use super::*;
    use crate::{
        docker::{eventually, reconnect, spec},
        sandbox::{
            lan::{DENIED, HOST, INTERNET, Lan, METADATA, accept_all, own_resolv_conf, sh},
            support::{API_PORT, isolated},
        },
        suite::Running,
    };

    /// Returns the targets that accept a connection.
    const PROBE: &str = "
import socket
def main(arguments):
    reached = []
    for target in arguments['open'] + arguments['closed']:
        host, port = target.split(':')
        s = socket.socket()
        s.settimeout(20 if target in arguments['open'] else 0.3)
        try:
            s.connect((host, int(port)))
        except OSError:
            continue
        reached.append(target)
    return {'reached': reached}
";

    async fn start_prober(backend: &DockerBackend) -> Running {
        let mut running = Running::connect(
            backend.start(ContainerRequest::function(spec("python:3.11", None))).await.expect("a container"),
        )
        .await;
        assert_eq!(running.init(&(PROBE.to_owned(), false), Duration::from_secs(60)).await, InitVerdict::Initialized);
        running
    }

    async fn assert_reaches_only(prober: &mut Running, open: &[&str], closed: &[&str]) {
        reconnect(prober).await;
        let result = prober.run(json!({"open": open, "closed": closed})).await.result();
        assert_eq!(result, json!({"reached": open}));
    }

    #[test]
    fn containers_are_kept_from_metadata_and_denied_networks_across_a_reload_and_a_crash() {
        if let Err(error) = Command::new("dockerd").arg("--version").output() {
            return whisp_testkit::skip(format!("dockerd is not installed: {error}"));
        }
        isolated(|| async {
            accept_all(Lan::make().listen_outside(53));
            sh("ip link set uplink mtu 1400");
            // As on Google Cloud, the metadata address is also the name server.
            own_resolv_conf("nameserver 169.254.169.254\n");
            sh("echo '{}' >/run/daemon.json");
            let mut dockerd = Command::new("dockerd")
                .args(["--config-file=/run/daemon.json", "--data-root=/tmp/docker", "--storage-driver=vfs"])
                .arg("--exec-opt=native.cgroupdriver=cgroupfs")
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .spawn()
                .expect("dockerd starts");
            eventually("the engine", || Engine.ask("GET", "/_ping", "", &[]).is_ok_and(|(status, _)| status == 200))
                .await;
            let image = Image::python(Engine);
            let folder = tempfile::tempdir().expect("a folder");
            let mut config = config(folder.path());
            let managed = ManagedImage { name: image.name.clone(), sentinelled: true };
            config.images.managed.insert("python:3.11".to_owned(), managed);
            let mut options = DockerOptions::default();
            options.api_port = Some(API_PORT);
            // The second network contains the bridge.
            options.denied_networks =
                [DENIED, "172.16.0.0/12"].map(|network| network.parse().expect("a network")).to_vec();
            // As ufw sets it up.
            sh("iptables -P INPUT DROP; iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT");
            let backend = DockerBackend::start_with(config.clone(), options.clone()).await.expect("a back end");
            assert_eq!(backend.warnings(), Vec::<String>::new());
            accept_all(TcpListener::bind(("0.0.0.0", API_PORT)).expect("a free port"));
            let api = format!("{}:{API_PORT}", backend.gateway().expect("a gateway"));
            let mut action = start_prober(&backend).await;
            assert!(sh("ip -o link show type bridge | grep whisp-").contains("mtu 1400"));
            let denied = format!("{DENIED}:80");
            let open = [&api, INTERNET, "169.254.169.254:53"];
            assert_reaches_only(&mut action, &open, &[METADATA, &denied]).await;

            // After a crash, the iptables rules protect the orphaned container.
            drop(backend);
            eventually("the end of the node's table", || !sh("nft list tables").contains("whisp")).await;
            assert_reaches_only(&mut action, &open, &[METADATA, &denied]).await;
            action.destroy().await;

            options.denied_networks.truncate(1);
            let [service, node_port] = [2222, 2223].map(|port| {
                accept_all(TcpListener::bind(("0.0.0.0", port)).expect("a free port"));
                format!("{HOST}:{port}")
            });
            options.access.add(HOST).expect("an address");
            (options.access.node_ports, options.mtu) = (vec![2223], Some(1280));
            let backend = DockerBackend::start_with(config, options).await.expect("a back end");
            let (mut action, sibling) = (start_prober(&backend).await, start_prober(&backend).await);
            assert!(sh("ip -o link show type bridge | grep whisp-").contains("mtu 1280"));
            assert_reaches_only(&mut action, &[&service], &[&node_port]).await;
            let found = Engine.must("GET", &format!("/containers/{}/json", sibling.container.name()), &Value::Null);
            let network = found["NetworkSettings"]["Networks"].as_object().and_then(|all| all.values().next());
            let address =
                format!("{}:8080", network.and_then(|network| network["IPAddress"].as_str()).expect("an address"));
            // Without a working iptables, nothing can restore the rules.
            let program = sh("readlink -f \"$(command -v iptables)\"");
            sh(&format!("mount --bind /bin/false {}; nft flush ruleset", program.trim()));
            assert_reaches_only(&mut action, &open, &[METADATA, &denied, &address]).await;
            sh(&format!("umount --lazy {}", program.trim()));
            eventually("the restored rules", || sh("iptables-save").contains(&format!("-d {DENIED}/32 -j DROP"))).await;

            sh("nft 'table inet filter {
                  chain input { type filter hook input priority 0; policy drop; ct state established accept; }
                }'");
            let conflict = || backend.warnings().into_iter().find(|warning| warning.contains("denies by default"));
            eventually("a warning", || conflict().is_some()).await;
            sh(conflict().expect("it stays").split('`').find(|part| part.starts_with("nft ")).expect("a command"));
            eventually("no warning", || conflict().is_none()).await;
            assert_reaches_only(&mut action, &open, &[&service]).await;

            action.destroy().await;
            sibling.destroy().await;
            backend.shutdown().await;
            assert!(!sh("iptables-save; nft list tables; ip link").contains("whisp"));
            drop(image);
            sh(&format!("kill {}", dockerd.id()));
            dockerd.wait().expect("the engine exits");
        });
    }
}
