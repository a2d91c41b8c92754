//! Implements chitchat's transport on a [`Wire`].
//!
//! `send` and `recv` never return an error, because chitchat would exit its loop or log it on every tick.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use async_trait::async_trait;
use chitchat::{
    ChitchatMessage, Deserializable, Serializable,
    transport::{Socket, Transport},
};
use tokio::time::Instant;

use super::{digest_filter::Living, wire::Wire};

const LOG_TARGET: &str = "node::cluster::gossip::socket";

/// Opens sockets on one wire, one after the other.
pub struct Messages(Arc<dyn Wire>);

impl Messages {
    pub fn over(wire: impl Wire) -> Self {
        Self(Arc::new(wire))
    }
}

#[async_trait]
impl Transport for Messages {
    /// The wire is bound already.
    async fn open(&self, _listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(MessageSocket { wire: self.0.clone(), living: Living::default(), datagram: Vec::new() }))
    }
}

struct MessageSocket {
    wire: Arc<dyn Wire>,
    living: Living,
    /// Reused receive buffer.
    datagram: Vec<u8>,
}

#[async_trait]
impl Socket for MessageSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let message = message.serialize_to_vec();
        let message = self.living.tell(&message, Instant::now()).unwrap_or(message);
        if let Err(error) = self.wire.send(&message, to).await {
            tracing::debug!(target: LOG_TARGET, %to, %error, "failed to send gossip message");
        }
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            match self.wire.recv(&mut self.datagram).await {
                Ok(from) => match self.read() {
                    Some(message) => return Ok((from, message)),
                    None => tracing::debug!(target: LOG_TARGET, %from, "failed to decode gossip message"),
                },
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, "failed to receive gossip message");
                    // Avoid a busy loop if the error persists.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }
}

impl MessageSocket {
    fn read(&self) -> Option<ChitchatMessage> {
        let message = self.living.hear(&self.datagram);
        ChitchatMessage::deserialize(&mut message.as_deref().unwrap_or(&self.datagram)).ok()
    }
}
