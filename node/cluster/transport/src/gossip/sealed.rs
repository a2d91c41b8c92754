//! A [`Wire`] that encrypts and authenticates datagrams.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::wire::Wire;
use crate::keyring::Keyring;

/// Minimum interval between warnings about unreadable datagrams.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Datagram counters by outcome.
#[derive(Debug, Default)]
pub struct Datagrams {
    pub sent: AtomicU64,
    /// Rejected by the operating system.
    pub unsent: AtomicU64,
    pub received: AtomicU64,
    /// Received but dropped because decryption failed.
    pub unreadable: AtomicU64,
}

pub struct Sealed<W> {
    wire: W,
    keyring: Keyring,
    datagrams: Arc<Datagrams>,
    warned: Mutex<Option<Instant>>,
}

impl<W> Sealed<W> {
    pub fn new(wire: W, token: &str, datagrams: Arc<Datagrams>) -> Self {
        Self::with_keyring(wire, Keyring::new(token, None), datagrams)
    }

    pub(crate) fn with_keyring(wire: W, keyring: Keyring, datagrams: Arc<Datagrams>) -> Self {
        Self { wire, keyring, datagrams, warned: Mutex::default() }
    }

    fn dropped(&self, from: SocketAddr) {
        let unreadable = self.datagrams.unreadable.fetch_add(1, Relaxed) + 1;
        let mut warned = self.warned.lock();
        if warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY) {
            *warned = Some(Instant::now());
            tracing::warn!(
                %from,
                unreadable,
                "failed to decrypt gossip datagram; the sender has a different cluster token or is not a Whisp node"
            );
        }
    }
}

#[async_trait]
impl<W: Wire> Wire for Sealed<W> {
    async fn send(&self, message: &[u8], to: SocketAddr) -> io::Result<()> {
        let sent = self.wire.send(&self.keyring.seal(message), to).await;
        let count = if sent.is_ok() { &self.datagrams.sent } else { &self.datagrams.unsent };
        count.fetch_add(1, Relaxed);
        sent
    }

    async fn recv(&self, message: &mut Vec<u8>) -> io::Result<SocketAddr> {
        loop {
            let from = self.wire.recv(message).await?;
            if self.keyring.open(message) {
                self.datagrams.received.fetch_add(1, Relaxed);
                return Ok(from);
            }
            self.dropped(from);
        }
    }
}
