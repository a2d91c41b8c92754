//! One end of a byte stream between two nodes, with flow control by credit.
//!
//! Every call is answered at once, and an idle link has none in flight. So neither slow clients nor thousands of
//! WebSockets can fill a peer connection. Small data travels with invocations, one [`Segment`] at a time. A larger
//! transfer moves to the bulk lane, where each [`Block`] is sent without waiting for the answer to the last.

use std::{
    future::poll_fn,
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{TryStreamExt, stream::FuturesUnordered};
use protocol::{
    NodeId,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::Notify,
};
use tokio_util::sync::CancellationToken;
use whisp_transport::peers::{PeerError, Peers};

use super::{
    inbox::Inbox,
    outbox::Outbox,
    window::{Budget, MAX_DATA, Window, cost},
};

/// A link changes to blocks when this much data is ready at once.
const BULK_THRESHOLD: usize = 32 << 10;
/// Unanswered blocks of one link. The window alone would allow thousands of tiny ones.
const MAX_BLOCKS: usize = 32;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A block also waits for one block of every other link. Pings detect a lost peer sooner.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(60);
/// The other end is pinged at a quarter of the link's age, within these bounds.
const MIN_PING_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PING_INTERVAL: Duration = Duration::from_secs(10);

/// Answered with whether the link is still open.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Segment {
    pub id: u64,
    pub content: Content,
}

impl PeerCall for Segment {
    const CALL: Call = Call::SEGMENT;
    type Answer = bool;
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Content {
    /// Has no number, so it is never in flight together with other data.
    Data(Bytes),
    /// No more data follows. `is_clean` is false if reading failed.
    End {
        is_clean: bool,
    },
    Credit(u32),
    Ping,
    Close,
}

/// Data that may arrive out of order. Answered with whether the link is still open.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Block {
    pub id: u64,
    /// How many blocks and data segments were sent before it.
    pub number: u64,
    pub data: Bytes,
}

impl PeerCall for Block {
    const CALL: Call = Call::BLOCK;
    type Answer = bool;
}

pub(super) struct Link {
    pub id: u64,
    pub node: NodeId,
    pub peers: Peers,
    pub inbox: Inbox,
    window: Window,
    /// Notified once the other end exists.
    connected: Notify,
    closed: CancellationToken,
    closed_by_peer: AtomicBool,
}

impl Link {
    pub fn new(id: u64, node: NodeId, peers: Peers, budget: Budget) -> Arc<Self> {
        Arc::new(Self {
            id,
            node,
            peers,
            inbox: Inbox::default(),
            window: Window::new(budget),
            connected: Notify::new(),
            closed: CancellationToken::new(),
            closed_by_peer: AtomicBool::new(false),
        })
    }

    pub fn connected(&self) {
        self.connected.notify_one();
    }

    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Takes a segment from the other end. Returns whether the link is open.
    pub fn receive(&self, content: Content) -> bool {
        match content {
            Content::Data(data) => self.store(None, data),
            Content::End { is_clean: true } => self.inbox.end(Ok(())),
            Content::End { is_clean: false } => self.inbox.end(Err(io::ErrorKind::ConnectionReset)),
            Content::Credit(credit) => self.window.release(credit as usize),
            Content::Ping => {}
            Content::Close => {
                self.closed_by_peer.store(true, Ordering::SeqCst);
                self.close();
            }
        }
        !self.closed.is_cancelled()
    }

    /// Like [`Self::receive`].
    pub fn receive_block(&self, block: Block) -> bool {
        self.store(Some(block.number), block.data);
        !self.closed.is_cancelled()
    }

    fn store(&self, number: Option<u64>, data: Bytes) {
        if self.inbox.insert(number, data).is_err() {
            self.close();
        }
    }

    /// Sends the data of `outbox` until the link is closed or lost. The client reads the inbox itself.
    pub async fn run_client(self: Arc<Self>, outbox: Arc<Outbox>) {
        let send = self.send_all(|cx| outbox.poll_take(cx).map(Ok));
        let run = async { tokio::try_join!(send, self.return_credit(), self.ping()) };
        self.closed.run_until_cancelled(run).await;
        outbox.end();
        self.finish().await;
    }

    /// Copies to and from `server` until the link is closed or lost, even if both directions end before that.
    pub async fn run_server(self: Arc<Self>, server: impl AsyncRead + AsyncWrite) {
        self.connected();
        let run = async {
            let (mut reader, writer) = tokio::io::split(server);
            let send = self.send_all(|cx| poll_data(&mut reader, cx));
            let deliver = async {
                // A server may close without reading the request, and its response must still be passed on.
                let _ = self.deliver(writer).await;
                Ok(())
            };
            tokio::try_join!(send, deliver, self.return_credit(), self.ping())
        };
        self.closed.run_until_cancelled(run).await;
        self.finish().await;
    }

    async fn finish(&self) {
        self.close();
        self.inbox.end(Err(io::ErrorKind::ConnectionReset));
        if !self.closed_by_peer.load(Ordering::SeqCst) {
            // If this is lost, the other end's next ping closes it.
            let _ = self.send(Content::Close).await;
        }
    }

    /// Sends what `source` yields, up to an error or empty data.
    async fn send_all(&self, mut source: impl FnMut(&mut Context<'_>) -> Poll<io::Result<Bytes>>) -> Result<(), Lost> {
        let queued = Notify::new();
        let mut blocks = FuturesUnordered::new();
        let mut number = 0;
        let is_clean = loop {
            let data = match while_sending(&mut blocks, poll_fn(&mut source)).await? {
                Ok(data) if !data.is_empty() => data,
                end => break end.is_ok(),
            };
            while_sending(&mut blocks, self.window.acquire(cost(&data))).await?;
            if data.len() >= BULK_THRESHOLD || !blocks.is_empty() {
                blocks.push(self.send_block(Block { id: self.id, number, data }, &queued));
                // With one waiting block each, links share the connection equally.
                while_sending(&mut blocks, queued.notified()).await?;
            } else {
                self.send(Content::Data(data)).await?;
            }
            number += 1;
            if blocks.len() == MAX_BLOCKS {
                blocks.try_next().await?;
            }
        };
        // The end must not overtake a block.
        while blocks.try_next().await?.is_some() {}
        self.send(Content::End { is_clean }).await
    }

    async fn deliver(&self, mut server: impl AsyncWrite + Unpin) -> io::Result<()> {
        loop {
            match poll_fn(|cx| self.inbox.poll_take(cx, MAX_DATA)).await {
                Ok(data) if !data.is_empty() => server.write_all(&data).await?,
                _ => return server.shutdown().await,
            }
        }
    }

    async fn return_credit(&self) -> Result<(), Lost> {
        loop {
            let credit = self.inbox.credit().await;
            self.send(Content::Credit(credit as u32)).await?;
        }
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
        still_open(Box::pin(self.peers.call(self.node, &segment, CALL_TIMEOUT)).await)
    }

    async fn send_block(&self, block: Block, queued: &Notify) -> Result<(), Lost> {
        still_open(self.peers.call_paced(self.node, &block, BLOCK_TIMEOUT, queued).await)
    }
}

fn still_open(answer: Result<bool, PeerError>) -> Result<(), Lost> {
    answer.is_ok_and(|is_open| is_open).then_some(()).ok_or(Lost)
}

/// Awaits `step` while the calls in `blocks` proceed. Fails as soon as one of them does.
async fn while_sending<T>(
    blocks: &mut FuturesUnordered<impl Future<Output = Result<(), Lost>>>,
    step: impl Future<Output = T>,
) -> Result<T, Lost> {
    let mut step = pin!(step);
    poll_fn(|cx| {
        while let Poll::Ready(Some(answer)) = blocks.try_poll_next_unpin(cx) {
            answer?;
        }
        step.as_mut().poll(cx).map(Ok)
    })
    .await
}

/// Reads the data for one message; empty at the end. An idle link has no buffer.
fn poll_data(reader: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
    let mut data = Vec::with_capacity(MAX_DATA);
    ready!(pin!(reader.read_buf(&mut data)).poll(cx))?;
    data.shrink_to_fit();
    Poll::Ready(Ok(data.into()))
}

/// The other end has closed, or cannot be reached.
struct Lost;
