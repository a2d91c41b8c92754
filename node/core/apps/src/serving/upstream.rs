//! One request's connection to an app's server, with what it holds on the way.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use protocol::NodeId;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_util::task::task_tracker::TaskTrackerToken;
use whisp_base::fair_permits::BudgetPermit;
use whisp_containers::{Lease, app::AppServer};

use super::{Apps, Target, background::BackgroundWork, tunnel::Tunnel, watchdog::Watchdog};

/// How long a process may take to be seen as exited after its connection has closed.
pub(super) const EXIT_TIMEOUT: Duration = Duration::from_millis(200);

/// A request's share of a container. Unlike a lease, it keeps the container when it is dropped, because a client that
/// disconnects says nothing about the server's health.
pub(super) struct Slot {
    /// `None` once it was passed on.
    lease: Option<Lease>,
    /// Set if the container was started for this request.
    start_time: Option<Duration>,
    /// What keeps the lease after the slot is dropped.
    left_behind: Option<BackgroundWork>,
}

impl Slot {
    pub fn new(lease: Lease) -> Self {
        Self { lease: Some(lease), start_time: None, left_behind: None }
    }

    pub fn started(lease: Lease, start_time: Duration) -> Self {
        Self { lease: Some(lease), start_time: Some(start_time), left_behind: None }
    }

    pub fn is_started(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.initialized)
    }

    pub fn start_time(&self) -> Option<Duration> {
        self.start_time
    }

    fn server(&self) -> Option<&Arc<AppServer>> {
        self.lease.as_ref()?.container.app()
    }

    pub fn running_server(&self) -> Option<&Arc<AppServer>> {
        self.server().filter(|server| server.exit().is_none() && !server.is_stopping())
    }

    pub fn take_idle(&self, max_idle: Duration) -> Option<TcpStream> {
        self.running_server()?.take_idle(max_idle)
    }

    pub async fn connect(&self) -> io::Result<TcpStream> {
        self.running_server().ok_or(io::ErrorKind::NotConnected)?.connect().await
    }

    pub fn into_lease(mut self) -> Lease {
        self.lease.take().expect("a slot has its lease until it is consumed")
    }

    /// Destroys the container once its other requests have ended.
    pub fn destroy(self) {
        self.into_lease().destroy();
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let is_running = self.running_server().is_some();
        match (self.lease.take(), self.left_behind.take()) {
            (Some(lease), Some(work)) if is_running => work.hold(Self::new(lease)),
            (Some(lease), _) if !lease.initialized || is_running => lease.release(),
            dead => drop(dead),
        }
    }
}

/// What a connection holds of its node.
pub(super) struct Permits {
    pub _connection: BudgetPermit,
    /// A drain waits for it.
    pub _under_way: TaskTrackerToken,
}

/// The node whose container serves a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    Here,
    Peer(NodeId),
}

/// A connection to an app's server. Its container counts as busy until it is dropped.
pub struct Upstream {
    /// `None` once the connection was passed on.
    route: Option<Route>,
    /// The connection has served a request before, so the server may have closed it since.
    pub is_reused: bool,
    _permits: Permits,
}

enum Route {
    Local(Box<Local>),
    Remote(Tunnel),
}

struct Local {
    stream: TcpStream,
    slot: Slot,
    /// When the request began to be sent.
    sent_at: Option<Instant>,
    /// `None` once the server has reacted, unless that was a server error.
    watchdog: Option<Watchdog>,
    has_reacted: bool,
    /// `None` once a response has begun that announces no work.
    background: Option<BackgroundWork>,
}

impl Local {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        if !std::mem::replace(&mut self.has_reacted, true) {
            self.watchdog.take_if(|watchdog| !watchdog.suspects(&buffer.filled()[before..]));
            self.background.take_if(|_| !BackgroundWork::is_announced(&buffer.filled()[before..]));
        }
        if buffer.filled().len() > before
            && let Some(server) = self.slot.server()
        {
            server.silence().end();
        }
        Poll::Ready(read)
    }
}

/// A timeout, a visitor who leaves and a closed tunnel have only this in common: they drop the connection.
impl Drop for Upstream {
    fn drop(&mut self) {
        let Some(Route::Local(local)) = self.route.take() else { return };
        let Local { stream, mut slot, sent_at: Some(sent_at), watchdog, has_reacted, background } = *local else {
            return;
        };
        slot.left_behind = background.filter(|work| has_reacted || !work.is_overdue(sent_at.elapsed()));
        match watchdog {
            Some(watchdog) if has_reacted => watchdog.failed(slot),
            Some(watchdog) => watchdog.unanswered(slot, Some(stream), sent_at.elapsed()),
            None => {}
        }
    }
}

const HAS_ROUTE: &str = "a connection has its route until it is consumed";

impl Upstream {
    pub(super) fn local(
        apps: &Apps,
        target: &Target,
        stream: TcpStream,
        slot: Slot,
        is_reused: bool,
        permits: Permits,
    ) -> Self {
        let (watchdog, background) = (Some(Watchdog::new(apps, target)), BackgroundWork::of(apps, target));
        let local = Local { stream, slot, sent_at: None, watchdog, has_reacted: false, background };
        Self { route: Some(Route::Local(Box::new(local))), is_reused, _permits: permits }
    }

    pub(super) fn remote(tunnel: Tunnel, permits: Permits) -> Self {
        Self { route: Some(Route::Remote(tunnel)), is_reused: false, _permits: permits }
    }

    fn route(&self) -> &Route {
        self.route.as_ref().expect(HAS_ROUTE)
    }

    fn route_mut(&mut self) -> &mut Route {
        self.route.as_mut().expect(HAS_ROUTE)
    }

    /// Whether the server is on a peer that can no longer be asked about it.
    pub(super) async fn is_peer_lost(&self) -> bool {
        match self.route() {
            Route::Local(_) => false,
            Route::Remote(tunnel) => tunnel.inspect().await.is_none(),
        }
    }

    pub fn location(&self) -> Location {
        match self.route() {
            Route::Local(..) => Location::Here,
            Route::Remote(tunnel) => Location::Peer(tunnel.node),
        }
    }

    /// How long the server took to start, if it was started for this connection.
    pub fn start_time(&self) -> Option<Duration> {
        match self.route() {
            Route::Local(local) => local.slot.start_time,
            Route::Remote(tunnel) => tunnel.start_time,
        }
    }

    /// Keeps the connection for another request. Its last exchange must be complete.
    pub fn keep(mut self) {
        if let Some(Route::Local(local)) = self.route.take()
            && let Some(server) = local.slot.running_server()
        {
            server.put_idle(local.stream);
            if let Some(watchdog) = local.watchdog {
                watchdog.failed(local.slot);
            }
        }
    }

    /// How the server's process ended, as a predicate, if that is why the connection has closed.
    pub async fn exit(&self) -> Option<String> {
        match self.route() {
            Route::Local(local) => {
                tokio::time::timeout(EXIT_TIMEOUT, local.slot.server()?.exited()).await.ok().map(str::to_owned)
            }
            Route::Remote(tunnel) => tunnel.inspect().await.and_then(|inspected| inspected.exit),
        }
    }

    /// The last lines that the server has written.
    pub async fn last_output(&self) -> Vec<String> {
        match self.route() {
            Route::Local(local) => local.slot.server().map(|server| server.last_output()),
            Route::Remote(tunnel) => tunnel.inspect().await.map(|inspected| inspected.output),
        }
        .unwrap_or_default()
    }

    /// The server, if it runs on this node.
    pub(super) fn server(&self) -> Option<Arc<AppServer>> {
        match self.route() {
            Route::Local(local) => local.slot.server().cloned(),
            Route::Remote(_) => None,
        }
    }
}

impl AsyncRead for Upstream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut().route_mut() {
            Route::Local(local) => local.poll_read(cx, buffer),
            Route::Remote(tunnel) => tunnel.poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Upstream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut().route_mut() {
            Route::Local(local) => {
                local.sent_at.get_or_insert_with(Instant::now);
                Pin::new(&mut local.stream).poll_write(cx, bytes)
            }
            Route::Remote(tunnel) => tunnel.poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut().route_mut() {
            Route::Local(local) => Pin::new(&mut local.stream).poll_shutdown(cx),
            Route::Remote(tunnel) => {
                tunnel.shutdown();
                Poll::Ready(Ok(()))
            }
        }
    }
}
