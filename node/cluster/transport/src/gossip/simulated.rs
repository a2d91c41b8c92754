//! A network in memory, for tests in simulated time.

use std::{collections::HashMap, io, net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::wire::Wire;

/// The longest datagram that UDP carries over IPv4.
const MAX_DATAGRAM: usize = 65_507;

type Datagram = (Vec<u8>, SocketAddr);

#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    inboxes: HashMap<SocketAddr, mpsc::Sender<Datagram>>,
    largest: usize,
}

/// One node's socket. Its datagrams are lost once it is dropped.
pub struct Port {
    network: Network,
    address: SocketAddr,
    inbox: tokio::sync::Mutex<mpsc::Receiver<Datagram>>,
}

impl Network {
    pub fn bind(&self, address: SocketAddr) -> Port {
        let (sender, inbox) = mpsc::channel(100);
        self.0.lock().inboxes.insert(address, sender);
        Port { network: self.clone(), address, inbox: inbox.into() }
    }

    /// Bytes of the largest datagram since the last call.
    pub fn take_largest(&self) -> usize {
        std::mem::take(&mut self.0.lock().largest)
    }
}

#[async_trait]
impl Wire for Port {
    async fn send(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        let mut network = self.network.0.lock();
        network.largest = network.largest.max(datagram.len());
        if datagram.len() > MAX_DATAGRAM {
            return Err(io::Error::other("too long"));
        }
        if let Some(inbox) = network.inboxes.get(&to) {
            // Lost if nobody reads, as with UDP.
            let _ = inbox.try_send((datagram.to_vec(), self.address));
        }
        Ok(())
    }

    async fn recv(&self, datagram: &mut Vec<u8>) -> io::Result<SocketAddr> {
        let (received, from) = self.inbox.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected)?;
        *datagram = received;
        Ok(from)
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.network.0.lock().inboxes.remove(&self.address);
    }
}
