//! The TLS listener: handshakes, the stream that they produce, and ACME's HTTP-01 route.

use std::{
    io,
    net::TcpListener,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use actix_web::{
    HttpRequest, HttpResponse,
    dev::ServiceRequest,
    http::{
        Method,
        header::{HeaderValue, X_FORWARDED_PROTO},
    },
};
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use protocol::ErrorCode;
use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::watch,
    time::{Instant, timeout_at},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use whisp_base::metrics::list;

use super::{
    client::ClientConnection,
    connection::{Guarded, Timeouts},
    http2,
    metrics::OpenConnection,
    proxies::forwarded_https,
};
use crate::api::{
    ApiState,
    request::{error::ApiError, respond},
};

const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// Whether the client used HTTPS. Behind a trusted proxy, its `X-Forwarded-Proto` decides.
pub(crate) fn is_secure(request: &HttpRequest) -> bool {
    forwarded_https(request).unwrap_or_else(|| is_encrypted(request))
}

/// Whether the request reached this node over TLS.
pub(crate) fn is_encrypted(request: &HttpRequest) -> bool {
    ClientConnection::of(request).is_encrypted()
}

/// Tells web actions that their client used HTTPS, in the header that a proxy terminating TLS would set.
pub(crate) fn set_forwarded_proto(request: &mut ServiceRequest) {
    if is_encrypted(request.request()) && is_secure(request.request()) {
        request.headers_mut().insert(X_FORWARDED_PROTO, HeaderValue::from_static("https"));
    }
}

/// The token, if `request` asks for an HTTP-01 challenge.
pub(crate) fn challenge_token(request: &HttpRequest) -> Option<&str> {
    request.uri().path().strip_prefix(CHALLENGES).filter(|_| request.method() == Method::GET)
}

/// 200 the challenge's response · 404 no such challenge is pending.
pub(crate) async fn answer_challenge(token: &str, state: &ApiState) -> Result<HttpResponse, ApiError> {
    let response = whisp_tls::challenge_response(&state.groups, token).await.map_err(|error| {
        tracing::error!(%error, "failed to read an ACME challenge");
        ApiError::default_of(ErrorCode::Internal)
    })?;
    Ok(respond::with_type("application/octet-stream", response.ok_or_else(ApiError::no_route)?))
}

/// A listening socket for HTTPS.
pub(crate) struct TlsListener {
    pub socket: TcpListener,
    pub config: Arc<ServerConfig>,
    pub handshakes: Handshakes,
}

impl TlsListener {
    /// Prefers HTTP/2 with clients that offer it.
    pub fn with_http2(mut self) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols.insert(0, http2::ALPN.to_vec());
        self
    }
}

/// Counts handshakes by outcome.
#[derive(Clone)]
pub(crate) struct Handshakes {
    completed: Counter,
    failed: Counter,
    timed_out: Counter,
}

impl Handshakes {
    pub fn register(registry: &mut Registry) -> Self {
        let family = Family::<[(&str, &str); 1], Counter>::default();
        let [completed, failed, timed_out] =
            ["completed", "failed", "timed_out"].map(|outcome| family.get_or_create_owned(&[("outcome", outcome)]));
        list::TLS_HANDSHAKES.register(registry, family);
        Self { completed, failed, timed_out }
    }
}

/// Performs the handshakes of one listener.
#[derive(Clone)]
pub(crate) struct Acceptor {
    pub tls: TlsAcceptor,
    pub handshakes: Handshakes,
    /// Set when the listener closes.
    pub closing: watch::Receiver<bool>,
}

/// A connection whose protocol is known.
pub(crate) enum Accepted {
    Http1(Box<Guarded>),
    /// The first request is due at `deadline`.
    Http2 {
        stream: Box<TlsStream<TcpStream>>,
        deadline: Instant,
        counted: OpenConnection,
    },
}

impl Acceptor {
    /// The handshake and the first request's head share one head timeout.
    pub async fn accept(
        mut self,
        stream: TcpStream,
        timeouts: Timeouts,
        counted: OpenConnection,
    ) -> io::Result<Accepted> {
        let deadline = Instant::now() + timeouts.head;
        let outcome = tokio::select! {
            biased;
            outcome = timeout_at(deadline, handshake(&self.tls, stream)) => outcome,
            // The client has sent no request yet, so it can safely try another node.
            _ = self.closing.wait_for(|closing| *closing) => return Err(io::ErrorKind::ConnectionAborted.into()),
        };
        let (counter, stream) = match outcome {
            Ok(Ok(stream @ Stream::Tls(_))) => (&self.handshakes.completed, Ok(stream)),
            Ok(failed) => (&self.handshakes.failed, failed),
            Err(elapsed) => (&self.handshakes.timed_out, Err(elapsed.into())),
        };
        counter.inc();
        let stream = match stream.inspect_err(|error| tracing::debug!(%error, "TLS handshake failed"))? {
            Stream::Tls(stream) if stream.get_ref().1.alpn_protocol() == Some(http2::ALPN) => {
                return Ok(Accepted::Http2 { stream, deadline, counted });
            }
            stream => stream,
        };
        let mut connection = Guarded::new(stream, timeouts, counted).with_first_deadline(deadline);
        if !connection.is_encrypted() {
            connection.reject(&ApiError::bad_request("This port expects HTTPS, but the request was plain HTTP."));
        }
        Ok(Accepted::Http1(Box::new(connection)))
    }
}

/// Returns a plain stream if the client begins with an HTTP method, so that it can be told about its mistake.
async fn handshake(acceptor: &TlsAcceptor, stream: TcpStream) -> io::Result<Stream> {
    // With Nagle's algorithm, the first response would wait for the acknowledgement of the session tickets.
    stream.set_nodelay(true)?;
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first[0].is_ascii_uppercase() {
        return Ok(Stream::Plain(stream));
    }
    Ok(Stream::Tls(Box::new(acceptor.accept(stream).await?)))
}

/// A client's socket, after its handshake if it has one.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => match Pin::new(stream).poll_read(cx, buffer) {
                // Many clients close without `close_notify`. HTTP's framing detects a truncated request.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                other => other,
            },
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
