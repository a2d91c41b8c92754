//! Forwards a connection to an app's server on a peer. The peer leases the container and copies bytes; only the node
//! with the client speaks HTTP.
//!
//! | Module | Job |
//! | --- | --- |
//! | `link` | one end of the byte stream, and its messages |
//! | `window` | how far the sender may be ahead of the reader |
//! | `inbox` | received data, until it is read |
//! | `outbox` | the client's data, until it is sent |

mod inbox;
mod link;
mod outbox;
#[cfg(test)]
mod tests;
mod window;

use std::{
    collections::HashMap,
    io,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{
    NodeId,
    app::Form,
    call::ActionCall,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use tokio::{io::ReadBuf, runtime::Handle};
use whisp_base::task;
use whisp_containers::app::AppServer;
use whisp_transport::peers::Peers;

use self::{
    link::{Block, Link, Segment},
    outbox::Outbox,
    window::Budget,
};
use super::{
    Apps, Failure, Reuse, Target, Upstream,
    upstream::{EXIT_TIMEOUT, Slot},
};
use whisp_invoke::forwarding::REPLY_GRACE;

/// How long the peer waits to reach the sender's applied index.
const CATCH_UP: Duration = Duration::from_millis(500);
const INSPECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks a peer to connect the tunnel `id` to a server of the app that `work` names.
#[derive(Debug, Serialize, Deserialize)]
struct Open {
    id: u64,
    work: ActionCall,
    form: Form,
    /// The index of `meta` that the peer must have applied.
    applied: u64,
    wait_ms: u64,
}

impl PeerCall for Open {
    const CALL: Call = Call::OPEN;
    type Answer = Opened;
}

#[derive(Debug, Serialize, Deserialize)]
enum Opened {
    Connected {
        start_time: Option<Duration>,
    },
    /// Another node may serve the request.
    Declined,
    Failed(Failure),
}

/// Asks for the state of the server at the end of a tunnel.
#[derive(Debug, Serialize, Deserialize)]
struct Inspect(u64);

impl PeerCall for Inspect {
    const CALL: Call = Call::INSPECT;
    type Answer = Option<Inspected>;
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Inspected {
    pub exit: Option<String>,
    pub output: Vec<String>,
}

/// This node's ends of open tunnels, by the random id that both ends share.
#[derive(Clone, Default)]
pub(super) struct Tunnels {
    ends: Arc<Mutex<HashMap<u64, End>>>,
    budget: Budget,
}

struct End {
    link: Arc<Link>,
    /// `None` on the client's node.
    server: Option<Arc<AppServer>>,
}

impl Tunnels {
    /// Passes the messages of peers to their links.
    fn serve(&self, peers: &Peers, runtime: &Handle) {
        let tunnels = self.clone();
        peers.serve(runtime, move |_, segment: Segment| {
            std::future::ready(tunnels.link(segment.id).is_some_and(|link| link.receive(segment.content)))
        });
        let tunnels = self.clone();
        peers.serve(runtime, move |_, block: Block| {
            std::future::ready(tunnels.link(block.id).is_some_and(|link| link.receive_block(block)))
        });
    }

    fn link(&self, id: u64) -> Option<Arc<Link>> {
        self.ends.lock().get(&id).map(|end| Arc::clone(&end.link))
    }

    fn start_client_end(&self, link: Arc<Link>, runtime: &Handle) -> Tunnel {
        let outbox = Arc::new(Outbox::default());
        let pump = Arc::clone(&link).run_client(Arc::clone(&outbox));
        self.start(End { link: Arc::clone(&link), server: None }, pump, runtime);
        Tunnel { node: link.node, start_time: None, outbox, link }
    }

    /// Keeps `end` registered while `pump` runs.
    fn start(&self, end: End, pump: impl Future<Output = ()> + Send + 'static, runtime: &Handle) {
        let (id, ends) = (end.link.id, Arc::clone(&self.ends));
        ends.lock().insert(id, end);
        task::spawn_on(runtime, async move {
            pump.await;
            ends.lock().remove(&id);
        });
    }
}

/// The client's end of a tunnel. Dropping it closes both.
pub(super) struct Tunnel {
    pub node: NodeId,
    pub start_time: Option<Duration>,
    outbox: Arc<Outbox>,
    link: Arc<Link>,
}

impl Tunnel {
    /// Fails if the tunnel was lost before the end of the server's data.
    pub fn poll_read(&self, cx: &Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let data = ready!(self.link.inbox.poll_take(cx, buffer.remaining()))?;
        buffer.put_slice(&data);
        Poll::Ready(Ok(()))
    }

    pub fn poll_write(&self, cx: &Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.outbox.poll_write(cx, data)
    }

    /// Ends the client's data. The server's can still be read.
    pub fn shutdown(&self) {
        self.outbox.end();
    }

    pub async fn inspect(&self) -> Option<Inspected> {
        self.link.peers.call(self.node, &Inspect(self.link.id), INSPECT_TIMEOUT).await.ok()?
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.link.close();
    }
}

impl Apps {
    /// `None` if `node` does not serve the request.
    pub(super) async fn open_tunnel(
        &self,
        target: &Target,
        node: NodeId,
        deadline: Instant,
    ) -> Option<Result<Tunnel, Failure>> {
        let groups = &self.0.context.groups;
        let link = self.new_link(rand::random(), node);
        // Exists before the call, so that the peer's end is closed even if this future is dropped.
        let mut tunnel = self.0.tunnels.start_client_end(link, &self.0.context.background);
        // A revision is readable shortly before its index counts as applied.
        let applied = groups.store().meta().applied().max(target.action.revision.0);
        let wait = deadline.saturating_duration_since(Instant::now());
        let open = Open {
            id: tunnel.link.id,
            work: target.work(),
            form: target.app.form,
            applied,
            wait_ms: wait.as_millis() as u64,
        };
        match groups.peers().call(node, &open, wait + REPLY_GRACE).await {
            Ok(Opened::Connected { start_time }) => {
                tunnel.link.connected();
                tunnel.start_time = start_time;
                Some(Ok(tunnel))
            }
            Ok(Opened::Declined) => None,
            Ok(Opened::Failed(failure)) => Some(Err(failure)),
            Err(error) => {
                tracing::debug!(%node, %error, "failed to open tunnel to app");
                None
            }
        }
    }

    fn new_link(&self, id: u64, node: NodeId) -> Arc<Link> {
        Link::new(id, node, self.0.context.groups.peers().clone(), self.0.tunnels.budget.clone())
    }

    pub(super) fn serve_tunnels(&self) {
        let (peers, runtime) = (self.0.context.groups.peers(), &self.0.context.background);
        self.0.tunnels.serve(peers, runtime);
        let apps = self.clone();
        peers.serve(runtime, move |caller, open: Open| apps.clone().accept(caller.node, open));
        let apps = self.clone();
        peers.serve(runtime, move |_, Inspect(id)| {
            let server = apps.0.tunnels.ends.lock().get(&id).and_then(|end| end.server.clone());
            async move {
                let server = server?;
                let exit = tokio::time::timeout(EXIT_TIMEOUT, server.exited()).await.ok().map(str::to_owned);
                Some(Inspected { exit, output: server.last_output() })
            }
        });
    }

    async fn accept(self, sender: Option<NodeId>, open: Open) -> Opened {
        let Some(sender) = sender else { return Opened::Declined };
        match self.connect_for_peer(&open).await {
            None => Opened::Declined,
            Some(Err(failure)) => Opened::Failed(failure),
            Some(Ok(upstream)) => {
                let (start_time, server) = (upstream.start_time(), upstream.server());
                let link = self.new_link(open.id, sender);
                let pump = Arc::clone(&link).run_server(upstream);
                self.0.tunnels.start(End { link, server }, pump, &self.0.context.background);
                Opened::Connected { start_time }
            }
        }
    }

    /// `None` if this node lacks the version or a container for it.
    async fn connect_for_peer(&self, open: &Open) -> Option<Result<Upstream, Failure>> {
        let context = &self.0.context;
        let deadline = Instant::now() + Duration::from_millis(open.wait_ms);
        let permits = self.permits(&open.work.namespace).ok().filter(|_| !context.is_stopping())?;
        context.groups.applied(open.applied, CATCH_UP).await.ok()?;
        let target = self.current_target(&open.work, open.form).await?;
        let slot = Slot::new(self.acquire_here(&target, deadline).await.ok()?);
        Some(self.connect_here(target, slot, Reuse::Never, deadline, permits).await)
    }
}
