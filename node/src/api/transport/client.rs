//! What a handler knows about its request's connection. HTTP/1.1 and HTTP/2 both provide it.

use std::{cell::Cell, net::IpAddr, rc::Rc};

use actix_web::{HttpMessage, HttpRequest};

use super::connection::{OpenRequest, Requests};

/// The connection that a request arrived on. Cheap to clone.
#[derive(Clone)]
pub(crate) enum ClientConnection {
    /// Stored in actix's connection data.
    Http1 { requests: Rc<Requests>, is_encrypted: bool, local_address: Option<IpAddr> },
    /// One stream, always over TLS. Stored in the request's extensions, because only actix can set connection data.
    Http2 { is_reset: Rc<Cell<bool>> },
    /// The node made the request itself.
    None,
}

impl ClientConnection {
    pub fn of(request: &HttpRequest) -> Self {
        let stored = request.conn_data::<Self>().cloned().or_else(|| request.extensions().get::<Self>().cloned());
        stored.unwrap_or(Self::None)
    }

    /// Whether the request reached this node over TLS.
    pub fn is_encrypted(&self) -> bool {
        matches!(self, Self::Http1 { is_encrypted: true, .. } | Self::Http2 { .. })
    }

    /// The address of this node that the client connected to. `None` over TLS.
    pub fn plain_local_address(&self) -> Option<IpAddr> {
        match self {
            Self::Http1 { is_encrypted: false, local_address, .. } => *local_address,
            _ => None,
        }
    }

    /// Whether the client has closed its side of the connection or reset the stream. The request's task is woken when
    /// this becomes true.
    pub fn is_gone(&self) -> bool {
        match self {
            Self::Http1 { requests, .. } => requests.has_read_eof(),
            Self::Http2 { is_reset } => is_reset.get(),
            Self::None => false,
        }
    }

    /// The state of an HTTP/1 connection, the only kind that can switch protocols.
    pub fn http1(&self) -> Option<&Rc<Requests>> {
        match self {
            Self::Http1 { requests, .. } => Some(requests),
            _ => None,
        }
    }

    /// Tells an HTTP/1 connection that a request is being answered, until the result is dropped.
    pub fn begin_request(&self) -> Option<OpenRequest> {
        self.http1().map(Requests::begin)
    }
}
