//! An HTTP proxy on the loopback interface of one client: the node, a build or a worker.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    net::{TcpSocket, TcpStream},
    time::Instant,
};
use tokio_util::task::AbortOnDropHandle;
use whisp_base::task;

use super::{
    OutboundProxy, basic,
    client::{Client, Upstream, in_time},
    message::{Request, read_head, read_response, refusal},
};
use crate::loopback::accept;

/// Per relay. Further connections wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 256;
const BACKLOG: u32 = 1024;
/// A relay logs at most one failure in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A running relay. Dropping it closes its connections.
pub struct ProxyRelay {
    url: String,
    state: Arc<State>,
    _task: AbortOnDropHandle<()>,
}

struct State {
    client: Client,
    /// The `Proxy-Authorization` that the client must send.
    authorization: Option<String>,
    last_failure: Mutex<Option<String>>,
    next_log: Mutex<Instant>,
}

impl ProxyRelay {
    /// Starts the relay of the node's own requests on the current runtime. A random password excludes the host's other users.
    pub fn for_node(proxy: Arc<OutboundProxy>) -> io::Result<Self> {
        let credentials = format!("whisp:{:032x}", rand::random::<u128>());
        Self::start(TcpSocket::new_v4()?, Client::node(proxy), Some(&credentials))
    }

    pub(crate) async fn for_sandbox(client: Client) -> io::Result<Self> {
        let socket = client.socket(Ipv4Addr::LOCALHOST.into()).await?;
        Self::start(socket, client, None)
    }

    fn start(socket: TcpSocket, client: Client, credentials: Option<&str>) -> io::Result<Self> {
        socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        let listener = socket.listen(BACKLOG)?;
        let user = credentials.map(|credentials| format!("{credentials}@")).unwrap_or_default();
        let url = format!("http://{user}{}", listener.local_addr()?);
        let permits = client.connection_permits();
        let state = Arc::new(State {
            client,
            authorization: credentials.map(basic),
            last_failure: Mutex::default(),
            next_log: Mutex::new(Instant::now()),
        });
        let shared = Arc::clone(&state);
        let serving = accept(listener, MAX_CONNECTIONS, permits, move |stream| Arc::clone(&shared).serve(stream));
        Ok(Self { url, state, _task: AbortOnDropHandle::new(task::spawn(serving)) })
    }

    /// What the client must use as its proxy.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The last connection that could not be opened, and why. HTTP clients do not show the text of a refused `CONNECT`.
    pub fn take_failure(&self) -> Option<String> {
        self.state.last_failure.lock().take()
    }
}

impl State {
    async fn serve(self: Arc<Self>, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut client = BufReader::new(stream);
        let head = in_time(read_head(&mut client)).await?;
        let Some(request) = Request::parse(&head) else {
            return client.write_all(&refusal("400 Bad Request", "expected CONNECT HOST:PORT, or an http URL")).await;
        };
        if !self.admits(&request) {
            return client.write_all(&refusal("407 Proxy Authentication Required", "")).await;
        }
        let Upstream { stream: mut server, proxy_headers } = match self.client.open(&request).await {
            Ok(upstream) => upstream,
            Err(error) => return client.write_all(&self.report(&request, &error)).await,
        };
        server.get_ref().set_nodelay(true)?;
        if let Some(plain) = &request.plain {
            server.write_all(&plain.head(&request.target, proxy_headers.as_deref())).await?;
            return exchange(client, server).await;
        }
        client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
    }

    /// Compares digests, so that the time taken reveals nothing.
    fn admits(&self, request: &Request) -> bool {
        let sent = Sha256::digest(&request.authorization);
        self.authorization.as_ref().is_none_or(|expected| Sha256::digest(expected) == sent)
    }

    /// Records a failure, and returns the response for it.
    fn report(&self, request: &Request, error: &io::Error) -> Vec<u8> {
        let failure = format!("cannot connect to {}: {error}", request.target);
        let mut next_log = self.next_log.lock();
        if *next_log <= Instant::now() {
            *next_log = Instant::now() + LOG_INTERVAL;
            tracing::warn!("{failure}");
        }
        let status = if error.kind() == io::ErrorKind::PermissionDenied { "403 Forbidden" } else { "502 Bad Gateway" };
        let response = refusal(status, &failure);
        *self.last_failure.lock() = Some(failure);
        response
    }
}

/// Passes on the body of a plain request, and the response. The client is told not to reuse the connection, because its
/// next request may be for another server.
async fn exchange(client: BufReader<TcpStream>, server: BufReader<TcpStream>) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (from_server, mut to_server) = tokio::io::split(server);
    let upload = async {
        // A server may respond without reading the body, so a failed write does not end the exchange.
        let _ = tokio::io::copy(&mut from_client, &mut to_server).await;
        let _ = to_server.shutdown().await;
        tokio::io::copy(&mut from_client, &mut tokio::io::sink()).await
    };
    let download = async {
        let mut from_server = BufReader::new(from_server);
        loop {
            let response = read_response(&mut from_server).await?;
            to_client.write_all(&response.head).await?;
            if response.status >= 200 {
                break;
            }
        }
        tokio::io::copy_buf(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::try_join!(upload, download).map(drop)
}
