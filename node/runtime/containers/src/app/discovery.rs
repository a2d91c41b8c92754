//! Finds the address of a server that has just been spawned.

use std::{
    net::{SocketAddr, TcpStream},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time;
use whisp_base::task;

use super::{AppServer, port_poller::PortPoller, ports::OpenPorts};
use crate::provision::CreateError;

/// A starting server is polled at this fraction of its start time so far, within the bounds below.
const POLL_DIVISOR: u32 = 32;
/// The same for a [`PortPoller`], whose attempts cost far less.
const POLLER_DIVISOR: u32 = 256;
const MIN_POLL: Duration = Duration::from_millis(1);
const MAX_POLL: Duration = Duration::from_millis(50);
/// Listing sockets costs more than a connection attempt, and most servers are reached before the first list.
const LIST_INTERVAL: Duration = Duration::from_millis(200);
/// How long the first connection is kept. A server that handles one connection at a time is blocked meanwhile.
const FIRST_CONNECTION_EXPIRY: Duration = Duration::from_millis(100);

impl AppServer {
    /// Waits until the server listens on `port` or on `own_port`. Any other port may be private, even if it is the only one
    /// so far.
    pub(super) async fn discover(
        self: &Arc<Self>,
        port: u16,
        own_port: BoxFuture<'_, Option<u16>>,
        timeout: Duration,
    ) -> Result<(), CreateError> {
        let began = Instant::now();
        let mut open = OpenPorts::default();
        let own_port = own_port.shared();
        let elsewhere = async {
            loop {
                time::sleep(LIST_INTERVAL).await;
                let listeners = self.process.listeners().await;
                if let Some(other) = open.observe(listeners, began.elapsed())
                    && own_port.clone().await == Some(other)
                    && let Some(address) = self.reach(other).await
                {
                    return address;
                }
            }
        };
        let address = tokio::select! {
            address = self.wait_for(port) => address,
            address = elsewhere => address,
            exit = self.exited() => {
                return Err(CreateError::Developer(format!("The app {exit} before it listened on port {port}.")));
            }
            () = time::sleep(timeout) => {
                self.note_if_root_is_needed();
                return Err(CreateError::Developer(open.timeout_message(port, timeout)));
            }
        };
        *self.address.lock() = Some(address);
        let other = address.port();
        if other != port {
            let note = format!(
                "whisp: the app ignores $PORT, so requests go to port {other}; it starts sooner with --port {other}"
            );
            self.output.lock().note(&note);
            let remaining = timeout.saturating_sub(began.elapsed());
            task::spawn_on(&self.runtime, Arc::clone(self).prefer(port, remaining));
        }
        Ok(())
    }

    /// Moves the requests to `port` if the server opens it within `timeout`.
    async fn prefer(self: Arc<Self>, port: u16, timeout: Duration) {
        let opened = async {
            loop {
                time::sleep(LIST_INTERVAL).await;
                // A paused container can be listed, but not reached.
                if self.process.listeners().await.iter().any(|listener| listener.port() == port)
                    && let Some(address) = self.reach(port).await
                {
                    return address;
                }
            }
        };
        let Some(Ok(address)) = self.removed.run_until_cancelled(time::timeout(timeout, opened)).await else { return };
        *self.address.lock() = Some(address);
        self.has_moved.store(true, Ordering::SeqCst);
        self.output.lock().note(&format!("whisp: requests now go to port {port}; to wait for it, give --port {port}"));
    }

    async fn wait_for(self: &Arc<Self>, port: u16) -> SocketAddr {
        let Some(mut poller) = self.poller(port).await else { return self.poll_with_new_sockets(port).await };
        let began = Instant::now();
        loop {
            if let Some((address, connection)) = poller.try_connect() {
                self.keep_first_connection(connection);
                return address;
            }
            // The timer rounds up to its next millisecond.
            time::sleep((began.elapsed() / POLLER_DIVISOR).clamp(MIN_POLL / 10, MAX_POLL)).await;
        }
    }

    async fn poller(&self, port: u16) -> Option<PortPoller> {
        let mut sockets = Vec::new();
        for ip in self.process.addresses() {
            let address = SocketAddr::new(*ip, port);
            match self.process.loopback_socket(address).await {
                Some(socket) => sockets.push((address, socket)),
                // The kernel may lack IPv6.
                None if address.is_ipv6() => {}
                None => return None,
            }
        }
        Some(PortPoller(sockets))
    }

    fn keep_first_connection(self: &Arc<Self>, connection: TcpStream) {
        *self.first_connection.lock() = Some(connection);
        let server = Arc::downgrade(self);
        task::spawn_on(&self.runtime, async move {
            time::sleep(FIRST_CONNECTION_EXPIRY).await;
            if let Some(server) = server.upgrade() {
                *server.first_connection.lock() = None;
            }
        });
    }

    async fn poll_with_new_sockets(&self, port: u16) -> SocketAddr {
        let began = Instant::now();
        loop {
            if let Some(address) = self.reach(port).await {
                return address;
            }
            time::sleep((began.elapsed() / POLL_DIVISOR).clamp(MIN_POLL, MAX_POLL)).await;
        }
    }

    /// The first address at which `port` accepts a connection.
    async fn reach(&self, port: u16) -> Option<SocketAddr> {
        for ip in self.process.addresses() {
            let address = SocketAddr::new(*ip, port);
            if self.process.connect(address).await.is_ok() {
                return Some(address);
            }
        }
        None
    }
}
