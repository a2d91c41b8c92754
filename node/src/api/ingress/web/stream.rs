//! An action's stream as the body of a response.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use actix_web::{
    HttpRequest,
    body::{BodySize, MessageBody},
    http::Method,
    web::Bytes,
};
use whisp_invoke::stream::Reader;

use crate::api::transport::client::ClientConnection;

/// Dropping it cancels the stream.
pub struct StreamedBody {
    /// `None` in a response to HEAD, whose body actix-http would read to its end.
    reader: Option<Reader>,
    connection: ClientConnection,
}

impl StreamedBody {
    pub fn new(reader: Reader, request: &HttpRequest) -> Self {
        let reader = (request.method() != Method::HEAD).then_some(reader);
        Self { reader, connection: ClientConnection::of(request) }
    }
}

impl MessageBody for StreamedBody {
    type Error = io::Error;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        let Self { reader: Some(reader), connection } = self.get_mut() else { return Poll::Ready(None) };
        // A stream may be silent for minutes, so waiting for a write to fail would keep its container as long.
        if connection.is_gone() {
            return Poll::Ready(Some(Err(io::ErrorKind::ConnectionAborted.into())));
        }
        reader.poll_next(cx).map_err(io::Error::other)
    }
}
