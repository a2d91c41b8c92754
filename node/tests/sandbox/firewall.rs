//! The host's firewall, routes and forwarding settings, before, while and after a node runs.

use std::{
    fs::File,
    io::Write,
    net::{TcpListener, UdpSocket},
};

use protocol::ByteSize;
use rustix::fs::{FlockOperation, flock};
use whisp_sandbox::{Ipv4Subnet, NetworkOptions, SandboxConfig, SandboxHost};

use super::{
    lan::{DENIED, HOST, INTERNET, Lan, METADATA, Prober, accept_all, sh},
    support::{API_PORT, World, eventually, init_program, isolated, kill_reapers, node_name, python},
};

/// A port on which the host listens on all of its addresses.
const SERVICE_PORT: u16 = 2222;

/// Serves the API port on all addresses, and returns the address at which containers should reach it.
fn serve_api(world: &World) -> String {
    accept_all(TcpListener::bind(("0.0.0.0", API_PORT)).unwrap());
    world.host.gateway().unwrap().to_string()
}

fn warning_with(world: &World, text: &str) -> Option<String> {
    world.host.warnings().into_iter().find(|warning| warning.contains(text))
}

/// Everything that decides whether the host forwards a packet.
pub fn forwarding_state() -> String {
    sh("ip rule; cd /proc/sys/net/ipv4; grep . ip_forward conf/*/forwarding; iptables -S FORWARD | grep -- -P")
}

#[test]
fn a_reload_opens_nothing_even_while_the_rules_cannot_be_restored() {
    isolated(|| async {
        let _lan = Lan::make();
        let world = World::start(|config| config.denied_networks.push(DENIED.parse().unwrap())).await;
        let other_node = World::start(|_| {}).await;
        let api = serve_api(&world);
        accept_all(TcpListener::bind(("0.0.0.0", SERVICE_PORT)).unwrap());
        let datagrams = UdpSocket::bind(("0.0.0.0", SERVICE_PORT)).unwrap();
        let mut action = Prober::start(&world, "action").await;
        let (sibling, stranger) =
            (Prober::start(&world, "sibling").await, Prober::start(&other_node, "stranger").await);
        sh("ip address add 192.0.2.9/32 dev office");
        let gateway = world.host.gateway().unwrap().ip().to_string();
        let mut closed =
            [&gateway, HOST, "192.0.2.9", "203.0.113.255"].map(|ip| format!("{ip}:{SERVICE_PORT}")).to_vec();
        closed.extend([format!("{HOST}:{API_PORT}"), other_node.host.gateway().unwrap().to_string()]);
        closed.extend([METADATA.to_owned(), format!("{DENIED}:80"), sibling.address.clone(), stranger.address.clone()]);
        let closed: Vec<_> = closed.iter().map(String::as_str).collect();
        action.assert_reaches_only(&[&api, INTERNET], &closed).await;
        // The kernel answers no broadcast.
        action.assert_is_refused(&closed.iter().copied().filter(|it| !it.contains(".255:")).collect::<Vec<_>>()).await;

        // From here on, only the test has a working iptables.
        let program = sh("readlink -f \"$(command -v iptables)\"");
        sh(&format!("cp {0} /tmp/iptables; mount --bind /bin/false {0}", program.trim()));
        for reload in ["for table in mangle nat filter; do /tmp/iptables -t $table -F; done", "nft flush ruleset"] {
            sh(reload);
            action.assert_reaches_only(&[&api, INTERNET], &closed).await;
        }
        datagrams.set_nonblocking(true).unwrap();
        assert_eq!(datagrams.recv(&mut [0; 64]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
        eventually("a warning", || warning_with(&world, "cannot be restored").is_some()).await;

        // Any change to the ruleset triggers a check, so the test need not wait for the next attempt.
        sh(&format!("umount --lazy {}; nft add table inet unrelated", program.trim()));
        eventually("no warning", || warning_with(&world, "cannot be restored").is_none()).await;
        assert!(sh("iptables-save").contains(&format!("{}-PRE -d {DENIED}/32 -j DROP", node_name(world.data.path()))));
        for prober in [action, sibling, stranger] {
            prober.end().await;
        }
        other_node.end().await;
        world.end().await;
        assert!(!sh("nft list tables").contains("whisp"));
    });
}

#[test]
fn allowed_destinations_open_only_themselves() {
    isolated(|| async {
        let _lan = Lan::make();
        sh("iptables -P INPUT DROP");
        let [service, other_port] = [SERVICE_PORT, SERVICE_PORT + 1].map(|port| {
            accept_all(TcpListener::bind(("0.0.0.0", port)).unwrap());
            format!("{HOST}:{port}")
        });
        let mut network = NetworkOptions::default();
        network.allowed = vec![service.parse().unwrap(), DENIED.parse().unwrap()];
        let world = World::start_with(|it| it.denied_networks.push("203.0.113.0/24".parse().unwrap()), network).await;
        let mut worker = Prober::start(&world, "worker").await;
        worker.assert_reaches_only(&[&service, &format!("{DENIED}:80")], &[&other_port, INTERNET, METADATA]).await;
        worker.end().await;
        world.end().await;
    });
}

#[test]
fn allowed_networks_open_neither_the_nodes_ports_nor_metadata() {
    isolated(|| async {
        let _lan = Lan::make();
        let [service, node_port] = [SERVICE_PORT, SERVICE_PORT + 1].map(|port| {
            accept_all(TcpListener::bind(("0.0.0.0", port)).unwrap());
            format!("{HOST}:{port}")
        });
        let gossip = UdpSocket::bind(("0.0.0.0", SERVICE_PORT + 1)).unwrap();
        let mut network = NetworkOptions::default();
        network.access.add("0.0.0.0/0").unwrap();
        network.access.node_ports.push(SERVICE_PORT + 1);
        let world = World::start_with(|it| it.denied_networks.push(DENIED.parse().unwrap()), network.clone()).await;
        let (mut action, sibling) = (Prober::start(&world, "action").await, Prober::start(&world, "sibling").await);
        let at_gateway = format!("{}:{}", world.host.gateway().unwrap().ip(), SERVICE_PORT + 1);
        let closed = [&node_port, &at_gateway, METADATA, &sibling.address];
        action.assert_is_refused(&closed).await;
        // A DROP policy passes only what the iptables copy admits.
        sh("iptables -P INPUT DROP");
        action.assert_reaches_only(&[&service, &format!("{DENIED}:80")], &closed).await;
        gossip.set_nonblocking(true).unwrap();
        assert_eq!(gossip.recv(&mut [0; 64]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
        action.end().await;
        sibling.end().await;
        world.end().await;

        network.access.add("169.254.169.254:80").unwrap();
        let world = World::start_with(|_| {}, network).await;
        let mut action = Prober::start(&world, "action").await;
        action.assert_reaches_only(&[METADATA], &[&node_port]).await;
        action.end().await;
        world.end().await;
    });
}

#[test]
fn a_proxy_without_a_password_is_closed_unless_it_is_allowed() {
    isolated(|| async {
        let _lan = Lan::make();
        let other = format!("{DENIED}:80");
        let mut network = NetworkOptions::default();
        let proxy: whisp_sandbox::OutboundProxy = INTERNET.parse().unwrap();
        network.access.open_proxy = proxy.open_addresses().await.unwrap();
        for (open, closed) in [(other.as_str(), &[INTERNET][..]), (INTERNET, &[])] {
            let world = World::start_with(|_| {}, network.clone()).await;
            let mut action = Prober::start(&world, "action").await;
            action.assert_reaches_only(&[open], closed).await;
            action.end().await;
            world.end().await;
            network.access.add(INTERNET).unwrap();
        }
    });
}

#[test]
fn containers_have_the_mtu_of_the_uplink_or_the_configured_one() {
    const DOWNLOAD: &str = "
import fcntl, socket, struct
s = socket.create_connection(('203.0.113.1', 81), timeout=30)
SIOCGIFMTU = 0x8921
print(struct.unpack('16xi20x', fcntl.ioctl(s, SIOCGIFMTU, struct.pack('40s', b'eth0')))[0], len(s.makefile('rb').read()))
";
    isolated(|| async {
        let server = Lan::make().listen_outside(81);
        std::thread::spawn(move || server.incoming().try_for_each(|client| client?.write_all(&[0; 100_000])));
        sh("ip link set uplink mtu 1400");
        for (configured, expected) in [(None, 1400), (Some(1280), 1280)] {
            let mut network = NetworkOptions::default();
            network.mtu = configured;
            let world = World::start_with(|_| {}, network).await;
            let mut sandbox = world.create("download", ByteSize::mib(64)).await;
            assert_eq!(python(&mut sandbox, DOWNLOAD, &[], &[]).await.output().await, format!("{expected} 100000\n"));
            sandbox.destroy().await;
            world.end().await;
        }
    });
}

#[test]
fn traffic_returns_after_a_flush_on_a_host_whose_iptables_policy_is_drop() {
    isolated(|| async {
        let _lan = Lan::make();
        sh("iptables -P INPUT DROP; iptables -P FORWARD DROP");
        let world = World::start(|_| {}).await;
        assert_eq!(warning_with(&world, "denies by default"), None);
        let api = serve_api(&world);
        let mut action = Prober::start(&world, "action").await;
        action.assert_reaches_only(&[&api, INTERNET], &[]).await;
        let rules = || sh("iptables-save | grep '^-A' | sort");
        let before = rules();
        sh("iptables -F");
        eventually("the same rules, once each", || rules() == before).await;
        action.assert_reaches_only(&[&api, INTERNET], &[METADATA]).await;
        action.end().await;
        world.end().await;
    });
}

#[test]
fn a_ruleset_that_denies_by_default_is_reported_with_rules_that_work() {
    isolated(|| async {
        let _lan = Lan::make();
        sh("nft 'table inet filter {
              chain input {
                type filter hook input priority 0; policy drop
                ct state established,related accept; iifname lo accept; ip saddr 10.0.0.0/8 tcp dport 22 accept
              }
              chain forward { type filter hook forward priority 0; ip saddr 192.0.2.0/24 accept; counter drop; }
              chain output { type filter hook output priority 0; }
            }'");
        let world = World::start(|_| {}).await;
        let api = serve_api(&world);
        let mut action = Prober::start(&world, "action").await;
        action.assert_reaches_only(&[], &[&api, INTERNET]).await;
        let warning = warning_with(&world, "`inet filter` denies by default").expect("a warning from the start");
        sh(warning.split('`').find(|part| part.starts_with("nft ")).expect("a command"));
        action.assert_reaches_only(&[&api, INTERNET], &[METADATA, &format!("{HOST}:{API_PORT}")]).await;

        // The shape of firewalld's table: chains that accept by policy and end with a rejection.
        sh("nft 'table inet firewalld {
              chain filter_FORWARD { type filter hook forward priority 10; jump zones; reject with icmpx admin-prohibited; }
              chain zones { iifname office accept; tcp dport 3233 accept; }
            }'");
        let remedy = "--zone=trusted --add-interface=wsk+";
        eventually("a warning about firewalld", || warning_with(&world, remedy).is_some()).await;
        assert_eq!(warning_with(&world, "denies by default"), None);
        sh("nft 'add rule inet firewalld zones iifname \"wsk*\" accept'");
        eventually("no warning", || warning_with(&world, "firewalld").is_none()).await;
        action.end().await;
        world.end().await;
    });
}

#[test]
fn the_host_routes_only_for_containers_and_the_last_node_restores_it() {
    isolated(|| async {
        let lan = Lan::make();
        let original = forwarding_state();
        let World { data, host } = World::start(|_| {}).await;
        // The node's descriptors close and nothing is undone, as when it is killed together with its reaper.
        kill_reapers();
        drop(host);
        let namespace = File::open("/proc/thread-self/ns/net").unwrap();
        eventually("the node is gone", || flock(&namespace, FlockOperation::NonBlockingLockExclusive).is_ok()).await;
        flock(&namespace, FlockOperation::Unlock).unwrap();
        sh("nft flush ruleset");
        assert_ne!(forwarding_state(), original);
        assert!(!lan.host_is_router());

        let (first, second) = (World::start(|_| {}).await, World::start(|_| {}).await);
        serve_api(&first);
        assert!(lan.neighbour_connects_to(([198, 51, 100, 2], API_PORT).into()), "the host itself stays reachable");
        first.end().await;
        let mut action = Prober::start(&second, "action").await;
        action.assert_reaches_only(&[INTERNET], &[]).await;
        sh("nft flush ruleset");
        assert!(!lan.host_is_router());
        action.end().await;
        second.end().await;
        assert_eq!(forwarding_state(), original);

        // The crashed node removes its other leftovers at its next start.
        let mut config = SandboxConfig::new(data.path().join("sandbox"), API_PORT);
        config.init_program = init_program();
        World { data, host: SandboxHost::start(config).await.unwrap() }.end().await;
        assert_eq!(forwarding_state(), original);
    });
}

#[test]
fn forwarding_that_somebody_else_enables_is_not_restricted_or_undone() {
    isolated(|| async {
        let lan = Lan::make();
        let world = World::start(|_| {}).await;
        let mut action = Prober::start(&world, "action").await;
        sh("echo 1 >/proc/sys/net/ipv4/ip_forward");
        eventually("the host routes for its neighbour", || lan.host_is_router()).await;
        // This disables forwarding on every interface.
        sh("echo 0 >/proc/sys/net/ipv4/ip_forward");
        action.assert_reaches_only(&[INTERNET], &[]).await;
        assert!(!lan.host_is_router());
        sh("echo 1 >/proc/sys/net/ipv4/ip_forward");
        action.end().await;
        world.end().await;
        eventually("the host still routes", || lan.host_is_router()).await;
    });
}

#[test]
fn containers_get_a_network_beside_a_route_to_ten_slash_eight_and_a_vpn() {
    isolated(|| async {
        let _lan = Lan::make();
        sh("for network in 10.0.0.0/8 0.0.0.0/1 128.0.0.0/1; do ip route add $network via 203.0.113.1; done");
        let automatic = World::start(|_| {}).await;
        let gateway: Ipv4Subnet = automatic.host.gateway().unwrap().ip().to_string().parse().unwrap();
        assert!(gateway.overlaps(&"172.16.0.0/12".parse().unwrap()), "{gateway}");

        let mut options = NetworkOptions::default();
        options.subnet = Some("10.9.8.0/24".parse().unwrap());
        let configured = World::start_with(|_| {}, options.clone()).await;
        assert_eq!(serve_api(&configured), format!("10.9.8.1:{API_PORT}"));
        for world in [&automatic, &configured] {
            let mut action = Prober::start(world, "action").await;
            action.assert_reaches_only(&[&world.host.gateway().unwrap().to_string(), INTERNET], &[]).await;
            action.end().await;
        }

        let data = tempfile::tempdir().unwrap();
        let refused = SandboxHost::start_with(SandboxConfig::new(data.path(), API_PORT), options).await;
        let error = refused.unwrap_err().to_string();
        assert!(error.contains("10.9.8.0/24 overlaps 10.9.8.1/32") && error.contains("containers.network"), "{error}");
        automatic.end().await;
        configured.end().await;
    });
}
