//! Relays TCP connections from a sandbox's 127.0.0.1 to the same port of the host's, where databases listen by default.
//!
//! As for DNS, init binds the sockets and passes them to the node.

use std::{io, net::Ipv4Addr, os::fd::OwnedFd, sync::Arc, time::Duration};

use rustix::process::{Resource, getrlimit};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::Semaphore,
    task::JoinSet,
};

/// Open connections, each of which takes two of the node's descriptors. Further ones wait in the listener's backlog.
const MAX_PER_SANDBOX_AND_PORT: usize = 64;
const MAX_PER_NODE: u64 = 2048;

/// Pause after a failed `accept`, which usually means that the node is out of file descriptors.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct LoopbackRelay {
    pub ports: Vec<u16>,
    permits: Arc<Semaphore>,
    runtime: Handle,
}

impl LoopbackRelay {
    /// Relays run on the current runtime.
    pub(crate) fn new(ports: Vec<u16>) -> Self {
        Self { ports, permits: connection_permits(), runtime: Handle::current() }
    }

    /// Serves one sandbox's `listeners`, one per port and then one for `api_port`, until the result is dropped.
    pub(crate) fn serve(&self, listeners: Vec<OwnedFd>, api_port: Option<u16>) -> io::Result<JoinSet<()>> {
        let _runtime = self.runtime.enter();
        let mut tasks = JoinSet::new();
        let ports = self.ports.iter().copied().chain(api_port);
        for (listener, port) in listeners.into_iter().map(std::net::TcpListener::from).zip(ports) {
            listener.set_nonblocking(true)?;
            let (listener, permits) = (TcpListener::from_std(listener)?, Arc::clone(&self.permits));
            tasks.spawn(accept(listener, MAX_PER_SANDBOX_AND_PORT, permits, move |client| relay(client, port)));
        }
        Ok(tasks)
    }
}

/// Gives one kind of relay at most an eighth of the descriptors, because the store cannot do without its share.
pub(crate) fn connection_permits() -> Arc<Semaphore> {
    let limit = (getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 16).min(MAX_PER_NODE);
    Arc::new(Semaphore::new(limit as usize))
}

/// Serves up to `limit` connections at a time, each with one of `permits`. Dropping the future closes them.
pub(crate) async fn accept<F: Future<Output = io::Result<()>> + Send + 'static>(
    listener: TcpListener,
    limit: usize,
    permits: Arc<Semaphore>,
    serve: impl Fn(TcpStream) -> F,
) {
    let mut connections = JoinSet::new();
    loop {
        if connections.len() == limit {
            connections.join_next().await;
        }
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ERROR_PAUSE).await;
            continue;
        };
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        let serving = serve(client);
        connections.spawn(async move {
            // The client sees a failure as a closed connection.
            let _ = serving.await;
            drop(permit);
        });
    }
}

async fn relay(mut client: TcpStream, port: u16) -> io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
