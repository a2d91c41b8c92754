//! Stand-ins for the machines around a test's host, and a payload that reports which of them it reaches.

use std::{
    fs::{self, File},
    io::Write,
    net::{SocketAddr, TcpListener, TcpStream},
    os::fd::{AsFd, AsRawFd},
    time::Duration,
};

use protocol::ByteSize;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::json;
use whisp_sandbox::Sandbox;

use super::support::{Running, World, python, tool};

pub const INTERNET: &str = "203.0.113.1:80";
pub const METADATA: &str = "169.254.169.254:80";
/// For tests to list in `denied_networks`.
pub const DENIED: &str = "203.0.113.77";
/// The host's address towards the internet.
pub const HOST: &str = "203.0.113.2";

/// Runs a shell script in the caller's namespaces, and returns its output.
pub fn sh(script: &str) -> String {
    assert!(whisp_testkit::isolation::is_active(), "network tests must not change this machine");
    tool("sh", &["-ec", script])
}

/// A network namespace, linked to the host.
struct Machine(File);

impl Machine {
    /// It has the address `NETWORK.1`. The host has `NETWORK.2` on `interface`, and is its default gateway.
    fn attach(interface: &str, network: &str) -> Self {
        let create = || {
            // SAFETY: takes flags, and affects only this thread.
            assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNET) }, 0, "{}", std::io::Error::last_os_error());
            File::open("/proc/thread-self/ns/net").unwrap()
        };
        let machine = Self(std::thread::spawn(create).join().unwrap());
        let path = format!("/proc/{}/fd/{}", std::process::id(), machine.0.as_raw_fd());
        sh(&format!(
            "ip link add {interface} type veth peer name eth0 netns {path}
             ip address add {network}.2/24 broadcast + dev {interface}
             ip link set {interface} up"
        ));
        let inside = format!(
            "ip address add {network}.1/24 dev eth0; ip link set eth0 up; ip route add default via {network}.2"
        );
        machine.run(|| sh(&inside));
        machine
    }

    fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            work()
        };
        std::thread::scope(|scope| scope.spawn(inside).join().unwrap())
    }
}

/// The host between two machines: one has the addresses [`INTERNET`], [`METADATA`] and [`DENIED`], the other is a
/// neighbour that tries to use the host as its router. The host starts with forwarding disabled.
pub struct Lan {
    outside: Machine,
    neighbour: Machine,
}

impl Lan {
    pub fn make() -> Self {
        sh("echo 0 >/proc/sys/net/ipv4/ip_forward");
        let outside = Machine::attach("uplink", "203.0.113");
        sh("ip route add default via 203.0.113.1");
        outside.run(|| {
            sh(&format!("ip address add 169.254.169.254/32 dev eth0; ip address add {DENIED}/32 dev eth0"));
            accept_all(TcpListener::bind("0.0.0.0:80").unwrap());
        });
        for address in [INTERNET, METADATA, &format!("{DENIED}:80")] {
            TcpStream::connect(address).expect("the host reaches every stand-in");
        }
        Self { outside, neighbour: Machine::attach("office", "198.51.100") }
    }

    /// Listens on `port` of the machine that has [`INTERNET`].
    pub fn listen_outside(&self, port: u16) -> TcpListener {
        self.outside.run(|| TcpListener::bind(("0.0.0.0", port)).unwrap())
    }

    /// Whether the neighbour reaches the internet through the host.
    pub fn host_is_router(&self) -> bool {
        self.neighbour
            .run(|| TcpStream::connect_timeout(&INTERNET.parse().unwrap(), Duration::from_millis(300)).is_ok())
    }

    pub fn neighbour_connects_to(&self, address: SocketAddr) -> bool {
        self.neighbour.run(|| TcpStream::connect_timeout(&address, Duration::from_secs(30)).is_ok())
    }
}

/// Accepts and closes connections until the test's process ends.
pub fn accept_all(listener: TcpListener) {
    std::thread::spawn(move || listener.incoming().for_each(drop));
}

/// Replaces `/etc/resolv.conf` in the test's mount namespace with a writable file that contains `text`.
pub fn own_resolv_conf(text: &str) {
    // The file may be a link into `/run`, which is empty in this namespace.
    sh("target=$(readlink -m /etc/resolv.conf)
        case $target in /run/*) mkdir -p \"${target%/*}\"; touch \"$target\" ;; esac
        install -m 644 /dev/null /run/test-resolv.conf
        mount --bind /run/test-resolv.conf /etc/resolv.conf");
    fs::write("/run/test-resolv.conf", text).unwrap();
}

/// The port on which every [`Prober`] listens.
const PROBER_PORT: u16 = 4711;

/// For each request, sends a datagram and opens a connection to every target at once. Once the expected ones have
/// answered, the others get a moment more. Reports those that accepted, and those that neither accepted nor failed.
const PROBER: &str = "
import errno, json, select, socket, sys, time
listener = socket.create_server(('0.0.0.0', int(sys.argv[1])))
route = socket.socket(type=socket.SOCK_DGRAM); route.connect(('203.0.113.1', 1))
print(route.getsockname()[0], flush=True)
for line in socket.socket(fileno=3).makefile():
    expected, others, timeout = json.loads(line)
    pending, reached = {}, []
    for target in expected + others:
        host, port = target.split(':')
        try:
            socket.socket(type=socket.SOCK_DGRAM).sendto(target.encode(), (host, int(port)))
        except PermissionError:
            pass
        s = socket.socket(); s.setblocking(False)
        if s.connect_ex((host, int(port))) == errno.EINPROGRESS:
            pending[s] = target
    deadline = time.monotonic() + 30
    while pending and time.monotonic() < deadline:
        if set(expected) <= set(reached):
            deadline = min(deadline, time.monotonic() + timeout)
        for s in select.select([], list(pending), [], 0.05)[1]:
            target = pending.pop(s)
            if s.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0:
                reached.append(target)
    print(json.dumps([reached, list(pending.values())]), flush=True)
";

/// A container that connects to addresses on request.
pub struct Prober {
    sandbox: Sandbox,
    running: Running,
    /// Where it listens.
    pub address: String,
}

impl Prober {
    pub async fn start(world: &World, name: &str) -> Self {
        let mut sandbox = world.create(name, ByteSize::mib(128)).await;
        let mut running = python(&mut sandbox, PROBER, &[&PROBER_PORT.to_string()], &[]).await;
        let ip = running.line().await;
        assert!(ip.parse::<std::net::Ipv4Addr>().is_ok(), "{ip}{}", running.output().await);
        Self { sandbox, running, address: format!("{ip}:{PROBER_PORT}") }
    }

    /// The targets that it reaches, sorted. Waits for those `expected`.
    pub async fn reaches(&mut self, expected: &[&str], others: &[&str]) -> Vec<String> {
        let [mut reached, _] = self.probe(expected, others, 0.2).await;
        reached.sort();
        reached
    }

    /// Asserts that no connection to `targets` succeeds or hangs. Each must have a listener.
    pub async fn assert_is_refused(&mut self, targets: &[&str]) {
        assert_eq!(self.probe(&[], targets, 30.0).await, [[""; 0]; 2]);
    }

    async fn probe(&mut self, expected: &[&str], others: &[&str], timeout_seconds: f64) -> [Vec<String>; 2] {
        writeln!(self.running.connection, "{}", json!([expected, others, timeout_seconds])).unwrap();
        let line = self.running.line().await;
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"))
    }

    pub async fn assert_reaches_only(&mut self, open: &[&str], closed: &[&str]) {
        let mut expected = open.to_vec();
        expected.sort_unstable();
        assert_eq!(self.reaches(open, closed).await, expected);
    }

    pub async fn end(self) {
        self.sandbox.destroy().await;
    }
}
