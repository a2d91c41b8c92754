//! The idle keep-alive connections to one app server.

use std::{
    io,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    net::TcpStream,
    runtime::{Handle, Id},
};

/// With the connections in use, this stays below the container's limit of open files.
const MAX_IDLE: usize = 256;

/// A connection is reused only by the runtime that it is registered with, so that no wakeup crosses threads.
#[derive(Debug, Default)]
pub(super) struct IdleConnections(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Most recently used last.
    connections: Vec<Idle>,
    is_closed: bool,
}

#[derive(Debug)]
struct Idle {
    runtime: Id,
    since: Instant,
    stream: TcpStream,
}

impl IdleConnections {
    pub fn take(&self, max_idle: Duration) -> Option<TcpStream> {
        let runtime = Handle::current().id();
        loop {
            let Idle { since, stream, .. } = {
                let connections = &mut self.0.lock().connections;
                let newest = connections.iter().rposition(|idle| idle.runtime == runtime)?;
                connections.remove(newest)
            };
            // This makes no system call unless the reactor has seen the server write or close.
            let is_quiet = stream.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
            if is_quiet && since.elapsed() < max_idle {
                return Some(stream);
            }
        }
    }

    pub fn put(&self, stream: TcpStream) {
        let mut state = self.0.lock();
        if !state.is_closed {
            let oldest = (state.connections.len() == MAX_IDLE).then(|| state.connections.remove(0));
            state.connections.push(Idle { runtime: Handle::current().id(), since: Instant::now(), stream });
            // Close the socket outside the lock.
            drop(state);
            drop(oldest);
        }
    }

    pub fn clear(&self) {
        self.0.lock().connections.clear();
    }

    /// Closes all connections, including those that are returned later.
    pub fn close(&self) {
        *self.0.lock() = State { connections: Vec::new(), is_closed: true };
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn only_an_open_and_recent_connection_is_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = async || {
            let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            (client, listener.accept().await.unwrap().0)
        };
        let ((open, _server), (closed, _)) = (connect().await, connect().await);
        closed.readable().await.unwrap();
        let (idle, address) = (IdleConnections::default(), open.local_addr().unwrap());
        idle.put(open);
        idle.put(closed);
        let open = idle.take(LONG).unwrap();
        assert_eq!(open.local_addr().unwrap(), address);
        idle.put(open);
        assert!(idle.take(Duration::ZERO).is_none());
        idle.close();
        let (late, _server) = connect().await;
        idle.put(late);
        assert!(idle.take(LONG).is_none());
    }
}
