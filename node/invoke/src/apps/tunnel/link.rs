//! One end of a byte stream between two nodes, with flow control by credit.
//!
//! Every [`Segment`] is answered at once, and an idle link has none in flight. So neither slow clients nor thousands of
//! WebSockets can fill the peer connection, which invocations share.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use protocol::{
    NodeId,
    peer::{Lane, PeerCall},
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::{Notify, Semaphore, mpsc},
};
use tokio_util::sync::CancellationToken;
use whisp_transport::peers::Peers;

use crate::apps::upstream::{CHUNK, poll_chunk};

/// The credit of each direction, and so the most that its receiver buffers.
const WINDOW: usize = 4 * CHUNK;
/// Charged for each segment beside its data, so that tiny ones are bounded too.
const SEGMENT_COST: usize = 256;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The other end is pinged at a quarter of the link's age, within these bounds.
const MIN_PING_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PING_INTERVAL: Duration = Duration::from_secs(10);

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// Answered with whether the link is still open.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Segment {
    pub id: u64,
    pub content: Content,
}

impl PeerCall for Segment {
    const ID: u16 = 211;
    const LANE: Lane = Lane::Invocations;
    type Answer = bool;
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Content {
    Data(Bytes),
    /// No more data follows. `is_clean` is false if reading failed.
    End {
        is_clean: bool,
    },
    Credit(u32),
    Ping,
    Close,
}

pub(super) struct Link {
    pub id: u64,
    node: NodeId,
    peers: Peers,
    /// Data and its end, in order. The sender's credit keeps it from filling up.
    inbound: mpsc::Sender<Content>,
    credit: Semaphore,
    /// Notified once the other end exists.
    connected: Notify,
    ended_cleanly: AtomicBool,
    closed: CancellationToken,
    closed_by_peer: AtomicBool,
}

impl Link {
    /// The link, and the future that copies between it and `io` until it is closed or lost.
    pub fn new<I: Io>(
        id: u64,
        node: NodeId,
        peers: Peers,
        io: I,
    ) -> (Arc<Self>, impl Future<Output = ()> + Send + use<I>) {
        let (inbound, received) = mpsc::channel(WINDOW / SEGMENT_COST + 1);
        let link = Arc::new(Self {
            id,
            node,
            peers,
            inbound,
            credit: Semaphore::new(WINDOW),
            connected: Notify::new(),
            ended_cleanly: AtomicBool::new(false),
            closed: CancellationToken::new(),
            closed_by_peer: AtomicBool::new(false),
        });
        (Arc::clone(&link), link.pump(io, received))
    }

    pub fn connected(&self) {
        self.connected.notify_one();
    }

    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Whether all of the other end's data has arrived.
    pub fn has_ended_cleanly(&self) -> bool {
        self.ended_cleanly.load(Ordering::SeqCst)
    }

    /// Takes a segment from the other end. Returns whether the link is open.
    pub fn receive(&self, content: Content) -> bool {
        match content {
            // The receiver is gone if its writes have failed. The sender then runs out of credit.
            Content::Data(_) | Content::End { .. } => drop(self.inbound.try_send(content)),
            Content::Credit(credit) => self.credit.add_permits(credit as usize),
            Content::Ping => {}
            Content::Close => {
                self.closed_by_peer.store(true, Ordering::SeqCst);
                self.close();
            }
        }
        !self.closed.is_cancelled()
    }

    async fn pump(self: Arc<Self>, io: impl Io, received: mpsc::Receiver<Content>) {
        let (reader, writer) = tokio::io::split(io);
        // Only a lost peer ends these early: `io` must stay open after both directions have ended.
        let copy = async { tokio::try_join!(self.send_all(reader), self.write_all(writer, received), self.ping()) };
        self.closed.run_until_cancelled(copy).await;
        if !self.closed_by_peer.load(Ordering::SeqCst) {
            // If this is lost, the other end's next ping closes it.
            let _ = self.send(Content::Close).await;
        }
    }

    /// One call is in flight at a time, which keeps the data in order.
    async fn send_all<R: AsyncRead + Unpin>(&self, mut reader: R) -> Result<R, Lost> {
        loop {
            match poll_fn(|cx| poll_chunk(&mut reader, cx)).await {
                Ok(data) if !data.is_empty() => {
                    self.credit.acquire_many((data.len() + SEGMENT_COST) as u32).await.map_err(|_| Lost)?.forget();
                    self.send(Content::Data(data)).await?;
                }
                end => return self.send(Content::End { is_clean: end.is_ok() }).await.map(|()| reader),
            }
        }
    }

    async fn write_all<W: AsyncWrite + Unpin>(
        &self,
        mut writer: W,
        mut received: mpsc::Receiver<Content>,
    ) -> Result<W, Lost> {
        let mut owed = 0;
        while let Some(content) = received.recv().await {
            let Content::Data(data) = content else {
                self.ended_cleanly.store(matches!(content, Content::End { is_clean: true }), Ordering::SeqCst);
                // An error means that the reader has gone already.
                let _ = writer.shutdown().await;
                break;
            };
            // A server may close without reading the request, and its response must still be passed on.
            if writer.write_all(&data).await.is_err() {
                break;
            }
            owed += data.len() + SEGMENT_COST;
            if owed >= WINDOW / 2 {
                self.send(Content::Credit(std::mem::take(&mut owed) as u32)).await?;
            }
        }
        Ok(writer)
    }

    async fn ping(&self) -> Result<(), Lost> {
        self.connected.notified().await;
        let began = Instant::now();
        loop {
            tokio::time::sleep((began.elapsed() / 4).clamp(MIN_PING_INTERVAL, MAX_PING_INTERVAL)).await;
            self.send(Content::Ping).await?;
        }
    }

    async fn send(&self, content: Content) -> Result<(), Lost> {
        let segment = Segment { id: self.id, content };
        // Boxed, because an idle link should not hold the state of four calls.
        match Box::pin(self.peers.call(self.node, &segment, CALL_TIMEOUT)).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(Lost),
        }
    }
}

/// The other end has closed, or cannot be reached.
struct Lost;
