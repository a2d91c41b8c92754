//! The debugger's fixed port. Each revision of an action opens its inspector on another port, which this forwards to.

use std::{
    collections::HashMap,
    io,
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

/// Further connections are closed at once.
const MAX_CONNECTIONS: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a failed `accept`, which may fail again until descriptors are free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub(super) struct Relay(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    target: Option<SocketAddr>,
    clients: HashMap<usize, Arc<TcpStream>>,
}

impl Relay {
    pub fn start(listener: TcpListener) -> io::Result<Self> {
        let relay = Self::default();
        let accepting = relay.clone();
        thread::Builder::new().name("debugger".to_owned()).spawn(move || {
            for (id, client) in listener.incoming().enumerate() {
                if client.and_then(|client| accepting.admit(id, client)).is_err() {
                    thread::sleep(ACCEPT_BACKOFF);
                }
            }
        })?;
        Ok(relay)
    }

    /// Forwards to `target` from now on. Debuggers of the previous target are disconnected, which resumes its action
    /// and makes them reconnect.
    pub fn switch_to(&self, target: Option<SocketAddr>) {
        let mut state = self.state();
        if std::mem::replace(&mut state.target, target) != target {
            state.clients.drain().for_each(|(_, client)| close(&client));
        }
    }

    /// Whether there is a target and its process has exited.
    pub fn has_lost_target(&self) -> bool {
        let target = self.state().target;
        let connected = target.map(|target| TcpStream::connect_timeout(&target, CONNECT_TIMEOUT));
        matches!(connected, Some(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    fn admit(&self, id: usize, client: TcpStream) -> io::Result<()> {
        let mut state = self.state();
        let Some(target) = state.target.filter(|_| state.clients.len() < MAX_CONNECTIONS) else { return Ok(()) };
        let client = Arc::new(client);
        let (relay, forwarded) = (self.clone(), Arc::clone(&client));
        thread::Builder::new().spawn(move || {
            // The debugger sees a failure as a closed connection.
            let _ = forward(&forwarded, target);
            relay.state().clients.remove(&id);
        })?;
        state.clients.insert(id, client);
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn forward(client: &TcpStream, target: SocketAddr) -> io::Result<()> {
    let inspector = TcpStream::connect_timeout(&target, CONNECT_TIMEOUT)?;
    client.set_nodelay(true)?;
    inspector.set_nodelay(true)?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = io::copy(&mut from, &mut to);
        close(from);
        close(to);
    };
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, || copy(&inspector, client))?;
        copy(client, &inspector);
        Ok(())
    })
}

fn close(stream: &TcpStream) {
    // Fails only if the connection has ended already.
    let _ = stream.shutdown(Shutdown::Both);
}
