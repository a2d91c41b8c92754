//! Copies bytes between a client and an app's server after a WebSocket handshake. Frames are not parsed, so every
//! extension and subprotocol works.

use std::{future::poll_fn, pin::pin, time::Duration};

use actix_web::{HttpResponse, body::None as NoBody, http::ConnectionType, web::Bytes};
use futures_util::{
    FutureExt,
    future::{Either, select},
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use whisp_apps::serving::{Activity, StreamPermit, Upstream, poll_chunk};

use super::{exchange::Exchange, report::Report, response::Head};
use crate::api::transport::connection::{Requests, Upgraded};

/// How long one direction stays open after the other has ended.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// The response that accepts the handshake. Once it is written, `client` passes its socket to the relay.
pub(super) fn accept(
    exchange: Exchange,
    head: Head,
    mut report: Report,
    permit: StreamPermit,
    client: &Requests,
) -> HttpResponse {
    report.answered(head.status());
    let Exchange { upstream, received, .. } = exchange;
    // A slice would keep the whole buffer of the handshake.
    let early = Bytes::copy_from_slice(&received);
    client.upgrade(Box::new(move |client| relay(client, upstream, early, report, permit).boxed_local()));
    let mut response = head.response.set_body(NoBody::new()).map_into_boxed_body();
    response.head_mut().set_connection_type(ConnectionType::Upgrade);
    response
}

/// `early` is what the server has sent after its handshake.
async fn relay(client: Upgraded, upstream: Upstream, early: Bytes, report: Report, _permit: StreamPermit) {
    let (activity, location) = (Activity::default(), upstream.location());
    let Upgraded { stream, unsent, unread, _counted } = client;
    let (from_client, to_client) = tokio::io::split(stream);
    let (from_server, to_server) = tokio::io::split(upstream);
    let first = [&unsent[..], &early].concat().into();
    drop((unsent, early));
    let up = pin!(copy(unread, from_client, to_server, &activity));
    let down = pin!(copy(first, from_server, to_client, &activity));
    let both = async {
        // Closing a socket that has unread input would reset it, and could discard the closing handshake.
        let _ = match select(up, down).await {
            Either::Left(((), down)) => tokio::time::timeout(LINGER_TIMEOUT, down).await,
            Either::Right(((), up)) => tokio::time::timeout(LINGER_TIMEOUT, up).await,
        };
    };
    tokio::select! {
        () = both => {}
        () = report.apps.supervise(&report.target, &report.admission, location, true, &activity) => {}
    }
}

/// Copies `data` and then everything from `reader`, until either side has closed.
async fn copy(
    mut data: Bytes,
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    activity: &Activity,
) {
    while writer.write_all_buf(&mut data).await.is_ok() && writer.flush().await.is_ok() {
        // Frees the buffer while the connection is idle.
        drop(std::mem::take(&mut data));
        match poll_fn(|cx| poll_chunk(&mut reader, cx)).await {
            Ok(next) if !next.is_empty() => data = next,
            _ => break,
        }
        activity.note();
    }
    // An error means that the other side has closed already.
    let _ = writer.shutdown().await;
}
