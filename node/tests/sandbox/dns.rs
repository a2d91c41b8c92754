//! Name resolution in sandboxes, against stand-in servers on the loopback interface of the test's host.

use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use protocol::ByteSize;
use whisp_sandbox::NetworkOptions;

use super::{
    lan::own_resolv_conf,
    support::{World, eventually, isolated, python},
};

/// Answers A queries below `.test` with `192.0.2.HOST`. For `large.test` it does so only over TCP, and for
/// `silent.test` not at all.
pub struct NameServer {
    unanswered: Arc<AtomicUsize>,
}

impl NameServer {
    pub fn start(address: &str, host: u8) -> Self {
        let (udp, tcp) = (UdpSocket::bind(address).unwrap(), TcpListener::bind(address).unwrap());
        let unanswered = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&unanswered);
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((_, client)) = udp.recv_from(&mut query) {
                if query[12..].starts_with(b"\x06silent") {
                    counter.fetch_add(1, Ordering::SeqCst);
                } else {
                    udp.send_to(&response(&query, host, query[12..].starts_with(b"\x05large")), client).unwrap();
                }
            }
        });
        std::thread::spawn(move || {
            for mut client in tcp.incoming().flatten() {
                let mut length = [0; 2];
                client.read_exact(&mut length).unwrap();
                let mut query = vec![0; u16::from_be_bytes(length).into()];
                client.read_exact(&mut query).unwrap();
                let response = response(&query, host, false);
                client.write_all(&[&(response.len() as u16).to_be_bytes()[..], &response].concat()).unwrap();
            }
        });
        Self { unanswered }
    }
}

fn response(query: &[u8], host: u8, truncated: bool) -> Vec<u8> {
    let name_end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap();
    let exists = query[..name_end].ends_with(b"\x04test");
    let has_answer = exists && !truncated;
    let flags = [if truncated { 0x83 } else { 0x81 }, if exists { 0x80 } else { 0x83 }];
    let mut response =
        [&query[..2], &flags, &[0, 1, 0, has_answer.into(), 0, 0, 0, 0], &query[12..name_end + 5]].concat();
    if has_answer {
        response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 192, 0, 2, host]);
    }
    response
}

const LOOK_UP: &str = "
import socket, sys
for name in sys.argv[1:]:
    try:
        print(socket.gethostbyname(name))
    except OSError:
        print('failed')
";

async fn run(world: &World, program: &str, arguments: &[&str]) -> Vec<String> {
    let mut sandbox = world.create("resolves", ByteSize::mib(128)).await;
    let output = python(&mut sandbox, program, arguments, &[]).await.output().await;
    sandbox.destroy().await;
    output.lines().map(str::to_owned).collect()
}

/// Resolves `names` with the C library in a new sandbox.
pub async fn look_up(world: &World, names: &[&str]) -> Vec<String> {
    run(world, LOOK_UP, names).await
}

#[test]
fn resolvers_on_loopback_work_and_changes_reach_new_sandboxes() {
    isolated(|| async {
        let _servers = [NameServer::start("127.0.0.1:53", 1), NameServer::start("127.0.0.11:53", 11)];
        own_resolv_conf("nameserver 127.0.0.1\n");
        let world = World::start(|config| config.ready = 0).await;
        let found = look_up(&world, &["small.test", "large.test", "small"]).await;
        assert_eq!(found, ["192.0.2.1", "192.0.2.1", "failed"]);

        // Nothing listens on the first server.
        fs::write("/run/test-resolv.conf", "nameserver 127.0.0.2\nnameserver 127.0.0.11\nsearch test\n").unwrap();
        assert_eq!(look_up(&world, &["small", "large"]).await, ["192.0.2.11", "192.0.2.11"]);
        world.end().await;
    });
}

#[test]
fn configured_servers_replace_those_of_the_host_and_an_outage_is_reported() {
    isolated(|| async {
        let _of_the_host = NameServer::start("127.0.0.1:53", 1);
        own_resolv_conf("nameserver 127.0.0.1\n");
        let mut options = NetworkOptions::default();
        options.dns = vec![SocketAddr::from(([127, 0, 0, 1], 5353))];
        let world = World::start_with(|_| {}, options).await;
        let warns = || {
            world.host.warnings().iter().any(|text| text.contains("127.0.0.1:5353") && text.contains("containers.dns"))
        };
        assert_eq!(look_up(&world, &["small.test"]).await, ["failed"]);
        assert!(warns());
        let _configured = NameServer::start("127.0.0.1:5353", 53);
        assert_eq!(look_up(&world, &["small.test"]).await, ["192.0.2.53"]);
        assert!(!warns());
        world.end().await;
    });
}

/// Defines `query`, and connects `s` to the sandbox's name server.
const RAW_CLIENT: &str = r"
import socket
def query(label, kind=1, flags=1):
    return bytes([0, 7, flags, 0, 0, 1, 0, 0, 0, 0, 0, 0, len(label)]) + label + b'\x04test\0' + bytes([0, kind, 0, 1])
s = socket.socket(type=socket.SOCK_DGRAM)
s.connect((open('/etc/resolv.conf').read().split()[1], 53))
";

#[test]
fn only_lookups_are_relayed_and_one_sandbox_cannot_flood_the_server() {
    const FLOOD: usize = 160;
    isolated(|| async {
        let server = NameServer::start("127.0.0.1:53", 1);
        own_resolv_conf("nameserver 127.0.0.1\n");
        let world = World::start(|_| {}).await;
        let program = format!(
            "{RAW_CLIENT}s.send(b''); s.send(b'short')\n\
             for message in query(b'a', kind=252), query(b'a', flags=0x28), b'x' * 9000, query(b'a'):\n    \
                 s.send(message); print(s.recv(512)[3] & 15)"
        );
        assert_eq!(run(&world, &program, &[]).await, ["5", "5", "5", "0"], "refused but for the last");

        let mut flooder = world.create("floods", ByteSize::mib(128)).await;
        let program =
            format!("{RAW_CLIENT}for _ in range({FLOOD}): s.send(query(b'silent'))\nprint(flush=True)\nopen(3).read()");
        let mut running = python(&mut flooder, &program, &[], &[]).await;
        assert_eq!(running.line().await, "");
        eventually("the flood's first queries", || server.unanswered.load(Ordering::SeqCst) >= 16).await;
        assert_eq!(look_up(&world, &["small.test"]).await, ["192.0.2.1"]);
        // The relay passes on 16 more whenever those time out.
        assert!(server.unanswered.load(Ordering::SeqCst) < FLOOD);
        flooder.destroy().await;
        world.end().await;
    });
}
