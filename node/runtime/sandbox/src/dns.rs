//! Relays the DNS queries of sandboxes to the host's name servers.
//!
//! Init binds a UDP and a TCP socket on the sandbox's loopback interface and passes them to the node, which queries
//! from the host's own network namespace. Actions can therefore use any server that the host can, including one on
//! loopback, on IPv6 or in a blocked network, and the firewall needs no exception for it.

mod message;
pub(crate) mod resolv_conf;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4},
    os::fd::OwnedFd,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    runtime::Handle,
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;

/// The relay's address inside every sandbox.
pub(crate) const RELAY: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 53), 53);

/// Number of name servers that are used, as in the C library.
pub(crate) const MAX_SERVERS: usize = 3;

/// UDP queries and TCP connections in flight. Further ones wait in the sandbox's socket buffers.
const MAX_PER_SANDBOX: usize = 16;
const MAX_PER_NODE: usize = 1024;

/// Each sandbox may send a query per interval, and save up a burst. The relay's CPU time is not charged to its cgroup.
const QUERY_INTERVAL: Duration = Duration::from_millis(1);
const BURST: u32 = 100;

const MAX_QUERY_BYTES: usize = 1232;

/// Time for all servers to answer, divided evenly among them. Clients give up after 5 s.
const QUERY_TIMEOUT: Duration = Duration::from_millis(4500);

/// Lifetime of a TCP connection from a sandbox.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after a failed `accept`, which usually means that the node is out of file descriptors.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// The state that the relays of one node share.
#[derive(Debug)]
pub(crate) struct Resolver {
    /// Whether `servers` were configured, and so do not follow the host's.
    is_configured: bool,
    servers: Mutex<Vec<SocketAddr>>,
    permits: Arc<Semaphore>,
    /// Set if the last query could not be delivered to any server.
    warning: Mutex<Option<String>>,
    runtime: Handle,
}

#[derive(Debug, Clone, Copy)]
enum Transport {
    Udp,
    Tcp,
}

impl Resolver {
    /// Uses the host's servers if none is `configured`. Relays run on the current runtime.
    pub(crate) fn new(configured: &[SocketAddr]) -> Self {
        Self {
            is_configured: !configured.is_empty(),
            servers: Mutex::new(configured.iter().copied().take(MAX_SERVERS).collect()),
            permits: Arc::new(Semaphore::new(MAX_PER_NODE)),
            warning: Mutex::default(),
            runtime: Handle::current(),
        }
    }

    /// Reads the host's configuration again, and returns the `/etc/resolv.conf` for a new sandbox.
    pub(crate) fn refresh(&self) -> String {
        let host = resolv_conf::read(resolv_conf::HOST_FILE);
        if !self.is_configured {
            *self.servers.lock() = resolv_conf::servers(&host);
        }
        resolv_conf::for_sandbox(&host)
    }

    pub(crate) fn is_configured(&self) -> bool {
        self.is_configured
    }

    /// The IPv4 addresses of `name`, or else of its first completion by the host's search list that has any.
    pub(crate) async fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        for candidate in resolv_conf::candidates(&resolv_conf::read(resolv_conf::HOST_FILE), name) {
            let query = message::address_query(rand::random(), &candidate);
            let response = self.answer(&query, Transport::Udp).await?;
            if let Some(found) = message::addresses(&response).filter(|found| !found.is_empty()) {
                return Some(found);
            }
        }
        None
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.warning.lock().clone()
    }

    /// Serves one sandbox's sockets until the handle is dropped.
    pub(crate) fn relay(self: &Arc<Self>, udp: OwnedFd, tcp: OwnedFd) -> io::Result<AbortOnDropHandle<()>> {
        let (udp, tcp) = (std::net::UdpSocket::from(udp), std::net::TcpListener::from(tcp));
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        let _runtime = self.runtime.enter();
        let (udp, tcp) = (UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?);
        let relay = Relay { resolver: Arc::clone(self), udp, tcp, next_query: Mutex::new(Instant::now()) };
        Ok(AbortOnDropHandle::new(tokio::spawn(Arc::new(relay).serve())))
    }

    /// Asks each server in turn until one gives a definite answer. `None` if `query` is too short to be answered.
    async fn answer(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        if !message::is_lookup(query) {
            return message::error_response(query, message::REFUSED);
        }
        let servers = self.servers.lock().clone();
        let (mut response, mut unreachable) = (None, Vec::new());
        for server in &servers {
            match timeout(QUERY_TIMEOUT / servers.len() as u32, exchange(*server, query, transport)).await {
                Ok(Ok((code, received))) => {
                    response = Some(received);
                    if ![message::SERVER_FAILURE, message::REFUSED].contains(&code) {
                        break;
                    }
                }
                Ok(Err(error)) => unreachable.push(format!("{server}: {error}")),
                // An action can cause a timeout by asking for a slow domain, so that is no reason for a warning.
                Err(_) => {}
            }
        }
        if response.is_some() {
            *self.warning.lock() = None;
        } else if unreachable.len() == servers.len() && matches!(transport, Transport::Udp) {
            *self.warning.lock() = Some(format!(
                "actions cannot resolve names ({}): list a working server in containers.dns or the host's /etc/resolv.conf",
                unreachable.join("; ")
            ));
        }
        response.or_else(|| message::error_response(query, message::SERVER_FAILURE))
    }
}

/// Sends `query` to `server` from a new socket, and returns the response code and the response.
async fn exchange(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<(u8, Vec<u8>)> {
    match transport {
        Transport::Udp => {
            let any: SocketAddr =
                if server.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
            let socket = UdpSocket::bind(any).await?;
            socket.connect(server).await?;
            socket.send(query).await?;
            let mut buffer = vec![0; u16::MAX.into()];
            loop {
                let length = socket.recv(&mut buffer).await?;
                if let Some(code) = message::response_code(query, &buffer[..length]) {
                    return Ok((code, buffer[..length].to_vec()));
                }
            }
        }
        Transport::Tcp => {
            let mut stream = TcpStream::connect(server).await?;
            write_message(&mut stream, query).await?;
            let response = read_message(&mut stream, u16::MAX.into()).await?;
            let code = message::response_code(query, &response).ok_or(io::ErrorKind::InvalidData)?;
            Ok((code, response))
        }
    }
}

async fn read_message(stream: &mut TcpStream, max_bytes: usize) -> io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > max_bytes {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(message.len() as u16).to_be_bytes(), message].concat()).await
}

/// The relay of one sandbox.
struct Relay {
    resolver: Arc<Resolver>,
    udp: UdpSocket,
    tcp: TcpListener,
    /// The earliest time for the next query; in the past while the sandbox has a burst left.
    next_query: Mutex<Instant>,
}

enum Incoming {
    Datagram(Vec<u8>, SocketAddr),
    Connection(TcpStream),
}

impl Relay {
    async fn serve(self: Arc<Self>) {
        // Dropping the set aborts the queries in flight.
        let mut in_flight = JoinSet::new();
        let mut buffer = [0; MAX_QUERY_BYTES];
        loop {
            let has_room = in_flight.len() < MAX_PER_SANDBOX;
            let incoming = tokio::select! {
                Some(_) = in_flight.join_next() => continue,
                received = self.udp.recv_from(&mut buffer), if has_room => {
                    received.map(|(length, client)| Incoming::Datagram(buffer[..length].to_vec(), client))
                }
                accepted = self.tcp.accept(), if has_room => accepted.map(|(stream, _)| Incoming::Connection(stream)),
            };
            let Ok(incoming) = incoming else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            self.throttle().await;
            // Permits are granted in order and each sandbox waits for at most one, so no sandbox starves.
            let Ok(permit) = Arc::clone(&self.resolver.permits).acquire_owned().await else { return };
            let relay = Arc::clone(&self);
            in_flight.spawn(async move {
                // An error concerns only this client, which sees a timeout or a closed connection.
                let _ = timeout(CONNECTION_TIMEOUT, relay.respond(incoming)).await;
                drop(permit);
            });
        }
    }

    async fn respond(&self, incoming: Incoming) -> io::Result<()> {
        match incoming {
            Incoming::Datagram(query, client) => {
                let response = self.resolver.answer(&query, Transport::Udp).await.ok_or(io::ErrorKind::InvalidData)?;
                self.udp.send_to(&response, client).await.map(drop)
            }
            Incoming::Connection(mut stream) => loop {
                let query = read_message(&mut stream, MAX_QUERY_BYTES).await?;
                let response = self.resolver.answer(&query, Transport::Tcp).await.ok_or(io::ErrorKind::InvalidData)?;
                write_message(&mut stream, &response).await?;
                self.throttle().await;
            },
        }
    }

    async fn throttle(&self) {
        let now = Instant::now();
        let turn = {
            let mut next = self.next_query.lock();
            let turn = now.checked_sub(QUERY_INTERVAL * BURST).map_or(*next, |earliest| earliest.max(*next));
            *next = turn + QUERY_INTERVAL;
            turn
        };
        if turn > now {
            sleep_until(turn).await;
        }
    }
}
