//! One stream, from its request to the end of its response.

use std::{
    cell::Cell,
    future::poll_fn,
    net::SocketAddr,
    pin::pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use actix_http::{ConnectionType, HttpMessage, Request};
use actix_web::{HttpResponse, http::header::EXPECT, web::Bytes};
use h2::{Reason, server::SendResponse};
use tokio::time::timeout;

use super::{Routes, request, response, upload::RequestBody};
use crate::api::{
    request::{error::ApiError, extract::new_transaction_id, respond},
    transport::client::ClientConnection,
};

/// How long an upload may continue after its response. h2 then resets the stream with `NO_ERROR`, as RFC 9113 allows,
/// but Java 17 hangs at that.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether the handler wants the connection to close, as it does when the node is stopping.
pub(super) async fn serve(
    routes: Rc<impl Routes>,
    request: http::Request<Option<RequestBody>>,
    mut responder: SendResponse<Bytes>,
    peer: Option<SocketAddr>,
    stall_timeout: Duration,
) -> ConnectionType {
    let (head, body) = request.into_parts();
    let is_head = head.method == http::Method::HEAD;
    let response = match request::convert(head, body.clone(), peer) {
        Ok(request) => call(&*routes, request, body.as_ref(), &mut responder).await,
        Err(error) => Some(rejection(&error)),
    };
    let Some(response) = response else { return ConnectionType::KeepAlive };
    let connection_type = response.head().connection_type();
    let sent = tokio::select! {
        biased;
        sent = response::send(response, &mut responder, is_head, stall_timeout) => sent,
        reason = poll_fn(|cx| poll_upload(body.as_ref(), cx)) => Err(reason),
    };
    if let Err(reason) = sent {
        responder.send_reset(reason);
    } else if let Some(body) = body {
        let _ = timeout(DISCARD_TIMEOUT, body.discard()).await;
    }
    connection_type
}

/// Runs the handler. `None` if the stream was reset.
///
/// As when an HTTP/1.1 client closes its connection, a running handler is told and not dropped, so that it completes a
/// change of several steps.
async fn call(
    routes: &impl Routes,
    request: Request,
    body: Option<&RequestBody>,
    responder: &mut SendResponse<Bytes>,
) -> Option<HttpResponse> {
    if poll_fn(|cx| Poll::Ready(responder.poll_reset(cx).is_ready())).await {
        return None;
    }
    if request.headers().get(EXPECT).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue")) {
        let mut interim = http::Response::new(());
        *interim.status_mut() = http::StatusCode::CONTINUE;
        responder.send_informational(interim).ok()?;
    }
    let is_reset = Rc::new(Cell::new(false));
    request.extensions_mut().insert(ClientConnection::Http2 { is_reset: Rc::clone(&is_reset) });
    let mut handler = pin!(routes.call(request));
    let outcome = poll_fn(|cx| {
        is_reset.set(is_reset.get() || responder.poll_reset(cx).is_ready());
        let polled = handler.as_mut().poll(cx);
        if let Poll::Ready(reason) = poll_upload(body, cx)
            && !is_reset.replace(true)
        {
            responder.send_reset(reason);
            cx.waker().wake_by_ref();
        }
        polled
    });
    let response = outcome.await.map_or_else(|error| error.error_response(), |response| response.into_parts().1);
    (!is_reset.get()).then_some(response)
}

fn poll_upload(body: Option<&RequestBody>, cx: &mut Context<'_>) -> Poll<Reason> {
    body.map_or(Poll::Pending, |body| body.poll_failure(cx))
}

fn rejection(error: &ApiError) -> HttpResponse {
    let transaction = new_transaction_id();
    let mut response = error.respond(&transaction);
    respond::name_request(&mut response, &transaction);
    response
}
