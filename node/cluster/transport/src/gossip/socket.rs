//! Implements chitchat's transport on a [`Wire`].
//!
//! `send` and `recv` never return an error, because chitchat would exit its loop or log it on every tick.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use chitchat::{
    ChitchatMessage, Deserializable, Serializable,
    transport::{Socket, Transport},
};
use tokio::{sync::watch, time::Instant};

use super::{
    digest_filter::Living,
    loss::{LossDetector, PacketLoss},
    parts::MessageParts,
    wire::Wire,
};

/// Opens sockets on one wire, one after the other.
pub struct Messages {
    wire: Arc<dyn Wire>,
    packet_loss: watch::Sender<PacketLoss>,
    has_bulk_traffic: Arc<AtomicBool>,
}

impl Messages {
    pub fn over(wire: impl Wire) -> Self {
        Self { wire: Arc::new(wire), packet_loss: watch::Sender::default(), has_bulk_traffic: Arc::default() }
    }

    /// Lets the detection of packet loss know when the node's connections carry bulk data.
    pub(crate) fn beside(self, has_bulk_traffic: Arc<AtomicBool>) -> Self {
        Self { has_bulk_traffic, ..self }
    }

    pub(crate) fn watch_loss(&self) -> watch::Receiver<PacketLoss> {
        self.packet_loss.subscribe()
    }
}

#[async_trait]
impl Transport for Messages {
    /// The wire is bound already.
    async fn open(&self, _listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(MessageSocket {
            wire: self.wire.clone(),
            living: Living::default(),
            loss: LossDetector::default(),
            parts: MessageParts::default(),
            packet_loss: self.packet_loss.clone(),
            has_bulk_traffic: Arc::clone(&self.has_bulk_traffic),
            datagram: Vec::new(),
        }))
    }
}

struct MessageSocket {
    wire: Arc<dyn Wire>,
    living: Living,
    loss: LossDetector,
    parts: MessageParts,
    packet_loss: watch::Sender<PacketLoss>,
    has_bulk_traffic: Arc<AtomicBool>,
    /// Reused receive buffer.
    datagram: Vec<u8>,
}

#[async_trait]
impl Socket for MessageSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        // Chitchat answers a `Syn` with a `SynAck`, and that with an `Ack`.
        if matches!(message, ChitchatMessage::Syn { .. } | ChitchatMessage::SynAck { .. }) {
            self.loss.request_sent(to, Instant::now().into_std());
        }
        let message = message.serialize_to_vec();
        let message = self.living.tell(&message, Instant::now()).unwrap_or(message);
        for datagram in self.parts.split(message) {
            if let Err(error) = self.wire.send(&datagram, to).await {
                tracing::debug!(%to, %error, "failed to send gossip message");
            }
        }
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            match self.wire.recv(&mut self.datagram).await {
                Ok(from) if !self.parts.join(&mut self.datagram, from) => {}
                Ok(from) => match self.read() {
                    Some(message) => {
                        self.detect_loss(from, &message);
                        return Ok((from, message));
                    }
                    None => tracing::debug!(%from, "failed to decode gossip message"),
                },
                Err(error) => {
                    tracing::debug!(%error, "failed to receive gossip message");
                    // Avoid a busy loop if the error persists.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }
}

impl MessageSocket {
    fn detect_loss(&mut self, from: SocketAddr, message: &ChitchatMessage) {
        if matches!(message, ChitchatMessage::SynAck { .. } | ChitchatMessage::Ack { .. }) {
            self.loss.has_bulk_traffic = self.has_bulk_traffic.load(Ordering::Relaxed);
            let loss: PacketLoss = self.loss.response_received(from, Instant::now().into_std());
            self.packet_loss.send_if_modified(|shown| std::mem::replace(shown, loss) != *shown);
        }
    }

    fn read(&mut self) -> Option<ChitchatMessage> {
        let completed = self.living.hear(&self.datagram);
        let mut bytes: &[u8] = completed.as_deref().unwrap_or(&self.datagram);
        ChitchatMessage::deserialize(&mut bytes).ok()
    }
}
