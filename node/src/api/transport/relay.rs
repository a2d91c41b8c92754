//! Passes a deployment to a peer if this node cannot handle it: a data node runs no builds, and a node without the cluster's
//! parameter key cannot encrypt. The peer authenticates and answers it like any request (`relay/serve.rs`).

mod serve;

use std::{io, net::IpAddr, time::Duration};

use actix_web::{
    HttpMessage, HttpResponse,
    http::{StatusCode, header::HeaderMap},
    web::Bytes,
};
use futures_util::stream;
use protocol::{
    EntityName, NodeId,
    peer::{self, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::stable_hash::StableHasher;
use whisp_transport::peers::Peers;

pub(in crate::api) use self::serve::serve;
use super::proxies::client_address;
use crate::{
    api::request::{
        body::{Body, MAX_BODY},
        error::ApiError,
        extract::Call,
    },
    config::shared::has_current_key,
};

/// A build may wait for an hour and run for another. The loss of the peer ends the call sooner.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2 * 3600 + 300);
/// How long either side waits for the other between two chunks. A streamed build sends heartbeats.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// The headers that begin like these describe one connection or listener.
const LOCAL_HEADERS: [&str; 7] =
    ["host", "connection", "content-length", "transfer-encoding", "expect", "x-forwarded-", "access-control-"];

type Headers = Vec<(String, Vec<u8>)>;

#[derive(Serialize, Deserialize)]
struct RelayedRequest {
    method: String,
    target: String,
    headers: Headers,
    client: IpAddr,
    body: Bytes,
}

#[derive(Serialize, Deserialize)]
struct ResponseHead {
    status: u16,
    headers: Headers,
    body_id: u64,
}

impl PeerCall for RelayedRequest {
    const CALL: peer::Call = peer::Call::RELAYED_REQUEST;
    /// `None` if the peer has stopped meanwhile.
    type Answer = Option<ResponseHead>;
}

/// Names a [`ResponseHead::body_id`].
#[derive(Serialize, Deserialize)]
struct ReadChunk(u64);

/// `None` ends the body.
type Chunk = Result<Option<Bytes>, String>;

impl PeerCall for ReadChunk {
    const CALL: peer::Call = peer::Call::READ_CHUNK;
    type Answer = Chunk;
}

/// Marks a request that must not be relayed a second time.
struct WasRelayed;

/// The peers to try in turn, or `None` if this node answers.
pub(crate) fn targets(call: &Call) -> Option<Vec<NodeId>> {
    let roster = call.state.groups.roster();
    let is_fit = |node: NodeId| roster.role(node).runs_code() && has_current_key(&roster, node);
    if is_fit(call.state.groups.node()) || call.request().extensions().contains::<WasRelayed>() {
        return None;
    }
    let members = call.state.invoker.members();
    let (live, kinds) = (members.live(), members.peer_kinds());
    let willing = live.iter().filter(|peer| peer.load.takes_work() && kinds.knows(peer.node));
    let mut peers: Vec<NodeId> = willing.map(|peer| peer.node).filter(|node| is_fit(*node)).collect();
    sort_by_preference(&mut peers, &call.caller.namespace);
    (!peers.is_empty()).then_some(peers)
}

/// Every node orders the peers alike, so a namespace keeps to the one that has its build cache.
fn sort_by_preference(peers: &mut [NodeId], namespace: &EntityName) {
    peers.sort_by_cached_key(|node| StableHasher::new().str(namespace.as_str()).u64(node.0).finish());
}

/// Tries the next of `targets` only if the request has certainly not arrived.
pub(crate) async fn forward(call: &Call, targets: &[NodeId], body: &mut Body) -> Result<HttpResponse, ApiError> {
    let body = body.bytes(&call.caller.namespace, MAX_BODY).await?;
    forward_bytes(call, targets, body.bytes.clone(), None).await
}

/// [`forward`] for a body that has been read. The peer also gets the header `flag`.
pub(crate) async fn forward_bytes(
    call: &Call,
    targets: &[NodeId],
    body: Bytes,
    flag: Option<&str>,
) -> Result<HttpResponse, ApiError> {
    let (request, peers) = (call.request(), call.state.groups.peers());
    let mut headers = end_to_end(request.headers());
    headers.extend(flag.map(|name| (name.to_owned(), b"true".to_vec())));
    headers.push(("x-request-id".to_owned(), call.transaction.0.as_bytes().to_vec()));
    let relayed = RelayedRequest {
        method: request.method().to_string(),
        target: request.uri().path_and_query().map(ToString::to_string).unwrap_or_default(),
        headers,
        client: client_address(request),
        body,
    };
    for node in targets.iter().copied() {
        match peers.call(node, &relayed, RESPONSE_TIMEOUT).await {
            Ok(Some(head)) => return Ok(respond(peers.clone(), node, head)),
            Err(error) if error.nothing_done() => {
                tracing::debug!(%node, %error, "failed to relay a request")
            }
            Ok(None) | Err(_) => {
                return Err(ApiError::unavailable(
                    "The node that handled the request was lost. It may have taken effect.",
                ));
            }
        }
    }
    Err(ApiError::unavailable("No node that can handle this deployment is reachable. Try again."))
}

fn respond(peers: Peers, node: NodeId, ResponseHead { status, headers, body_id }: ResponseHead) -> HttpResponse {
    let mut response = HttpResponse::build(StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY));
    for header in headers {
        response.append_header(header);
    }
    response.streaming(stream::try_unfold(peers, move |peers| async move {
        let chunk = peers.call(node, &ReadChunk(body_id), CHUNK_TIMEOUT).await.map_err(io::Error::other)?;
        chunk.map(|bytes| bytes.map(|bytes| (bytes, peers))).map_err(io::Error::other)
    }))
}

fn end_to_end(headers: &HeaderMap) -> Headers {
    let kept = headers.iter().filter(|(name, _)| !LOCAL_HEADERS.iter().any(|local| name.as_str().starts_with(local)));
    kept.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect()
}

#[cfg(test)]
mod tests {
    use protocol::{EntityName, NodeId};

    #[test]
    fn the_order_of_peers_is_frozen() {
        let mut peers = [1, 2, 3, 4, 5, 6, 7, 8].map(NodeId);
        super::sort_by_preference(&mut peers, &EntityName::new("guest").unwrap());
        assert_eq!(peers, [5, 6, 4, 8, 2, 7, 1, 3].map(NodeId));
    }

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::RelayedRequest>();
        whisp_testkit::frozen::assert_call::<super::ReadChunk>();
    }
}
