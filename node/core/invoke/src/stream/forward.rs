//! Pulls the stream of a forwarded activation from its peer.

use std::time::Duration;

use bytes::Bytes;
use protocol::{ActivationId, NodeId, peer::invoke::RanHere};
use tokio::time::timeout;
use whisp_transport::peers::{PeerError, Peers};

use super::{
    calls::{Began, PULL_INTERVAL, Pull, Pulled, Want},
    channel::{Sink, Writer},
};

/// Covers the wait for a cancelled action to end. The transport detects a dead peer much sooner.
const PULL_TIMEOUT: Duration = Duration::from_secs(30);

impl Sink {
    /// Passes the stream that `node` has opened, if any, to this sink, and returns the outcome of the activation.
    ///
    /// # Errors
    /// [`PeerError`], but never one that lets the activation run again.
    pub async fn receive(
        &self,
        peers: &Peers,
        node: NodeId,
        activation_id: ActivationId,
        began: Began,
    ) -> Result<RanHere, PeerError> {
        match began {
            Began::Ran(ran) => Ok(ran),
            Began::Opened { head, data } => {
                let source = Source { peers, node, activation_id };
                let relayed = Box::pin(source.relay(self.open(activation_id, head), data)).await;
                relayed.map_err(|error| if error.nothing_done() { PeerError::Lost(error.to_string()) } else { error })
            }
        }
    }
}

/// A stream on a peer.
struct Source<'a> {
    peers: &'a Peers,
    node: NodeId,
    activation_id: ActivationId,
}

impl Source<'_> {
    async fn relay(&self, writer: Option<Writer>, mut data: Bytes) -> Result<RanHere, PeerError> {
        loop {
            let is_wanted = match &writer {
                Some(writer) => self.deliver(writer, data).await?,
                None => false,
            };
            match self.pull(if is_wanted { Want::Data } else { Want::Cancel }).await? {
                Pulled::Data(next) => data = next,
                Pulled::Ended { is_complete, ran } => {
                    if is_complete && let Some(writer) = writer {
                        writer.complete();
                    }
                    return Ok(ran);
                }
                Pulled::Unknown => return Err(PeerError::Lost("the peer no longer has the stream".to_owned())),
            }
        }
    }

    /// Queues `data` for the client, keeping the stream alive for as long as that takes. Returns false if the client
    /// has gone.
    async fn deliver(&self, writer: &Writer, data: Bytes) -> Result<bool, PeerError> {
        let mut sending = std::pin::pin!(writer.send(data));
        loop {
            if let Ok(is_wanted) = timeout(PULL_INTERVAL, &mut sending).await {
                return Ok(is_wanted);
            }
            // If the stream is gone, the next pull reports it.
            self.pull(Want::KeepAlive).await?;
        }
    }

    async fn pull(&self, want: Want) -> Result<Pulled, PeerError> {
        self.peers.call(self.node, &Pull { activation_id: self.activation_id, want }, PULL_TIMEOUT).await
    }
}
