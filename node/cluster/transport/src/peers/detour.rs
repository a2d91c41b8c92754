//! Sends calls through a third node while the link to their peer is down, so that both ends keep serving. The probes
//! of the links take no detour, so the fault is still reported, and leadership still moves away from it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use protocol::{
    NodeId, codec,
    peer::{Call, Lane, PeerCall},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::runtime::Handle;
use whisp_base::task::boxed;

use super::{
    Caller, PeerError, Peers,
    calls::{Mode, Reply, Request},
    server::Handler,
};

/// The second hop, which is answered by the handler of the call inside.
const DELIVERY_ID: u16 = Call::DETOUR_DELIVERY.id();

/// The sender cannot see the progress of a transfer's second hop, so the whole transfer gets this much more time.
const TRANSFER_ALLOWANCE: Duration = Duration::from_secs(30);

/// Another call, on its way to `to`.
#[derive(Serialize, Deserialize)]
struct DetouredCall {
    /// The node in between fills this in.
    caller: (Option<NodeId>, String),
    to: NodeId,
    call: u16,
    lane: Lane,
    within: Duration,
    #[serde(with = "codec::bytes")]
    body: Vec<u8>,
}

/// Keeps the difference between a call that may have run and one that has not.
#[derive(Serialize, Deserialize)]
enum DetourAnswer {
    Answered(#[serde(with = "codec::bytes")] Vec<u8>),
    Unserved,
    NotSent(String),
    Lost(String),
}

impl PeerCall for DetouredCall {
    const CALL: Call = Call::DETOURED_CALL;
    type Answer = DetourAnswer;
}

impl Peers {
    /// Replaces the ways around broken links. `detours` maps each peer to the node through which it is called.
    pub fn set_detours(&self, detours: HashMap<NodeId, NodeId>) {
        *self.0.detours.write() = detours;
    }

    /// Like [`Self::ask`], on the detour to `node` if there is one.
    pub(super) async fn ask_node<C: PeerCall>(
        &self,
        node: NodeId,
        call: &C,
        within: Duration,
        mode: Mode<'_>,
    ) -> Result<C::Answer, PeerError> {
        let detour = self.0.detours.read().get(&node).copied().filter(|_| !C::IS_DIRECT);
        let Some(via) = detour else {
            let route = self.0.directory.read().route(node)?;
            return self.ask(route, call, within, mode).await;
        };
        let body = codec::encode(call);
        let (lane, within, mode) = match mode {
            Mode::Transfer(_) => (Lane::Bulk, within + TRANSFER_ALLOWANCE, Mode::Plain),
            _ => (super::lane(C::LANE, body.len()), within, mode),
        };
        let call = DetouredCall { caller: Default::default(), to: node, call: C::ID, lane, within, body };
        match decode(&self.send_hop(via, DetouredCall::ID, call, mode).await?)? {
            DetourAnswer::Answered(answer) => decode(&answer),
            DetourAnswer::Unserved => Err(PeerError::Unserved(C::ID)),
            DetourAnswer::NotSent(cause) => Err(PeerError::Unreachable(cause)),
            DetourAnswer::Lost(cause) => Err(PeerError::Lost(cause)),
        }
    }

    #[boxed]
    async fn send_hop<'a>(&self, node: NodeId, id: u16, call: DetouredCall, mode: Mode<'a>) -> Reply {
        let route = self.0.directory.read().route(node)?;
        let size = codec::encoded_len(&call) as usize;
        let request = Request { call: id, lane: call.lane, size, encode: &|| codec::encode(&call), mode };
        self.send(route, &request, call.within).await
    }

    /// Serves both hops for other nodes.
    pub(super) fn serve_detours(&self, on: &Handle) {
        let peers = self.clone();
        self.serve(on, move |caller, call: DetouredCall| peers.clone().pass_on(caller, call));
        let peers = self.clone();
        let deliver: Handler = Arc::new(move |_, body, responder| {
            let Ok(DetouredCall { caller: (node, name), call, body, .. }) = codec::decode(&body) else {
                return responder.unserved();
            };
            let handler = peers.0.handlers.read().get(&call).cloned();
            match handler {
                Some((_, handler)) => handler(Caller { node, name }, body, responder),
                None => responder.unserved(),
            }
        });
        self.0.handlers.write().insert(DELIVERY_ID, (DetouredCall::LANE, deliver));
    }

    async fn pass_on(self, caller: Caller, call: DetouredCall) -> DetourAnswer {
        let call = DetouredCall { caller: (caller.node, caller.name), ..call };
        match self.send_hop(call.to, DELIVERY_ID, call, Mode::Plain).await {
            Ok(answer) => DetourAnswer::Answered(answer),
            Err(PeerError::Unserved(_)) => DetourAnswer::Unserved,
            Err(error) if error.nothing_done() => DetourAnswer::NotSent(error.to_string()),
            Err(error) => DetourAnswer::Lost(error.to_string()),
        }
    }
}

fn decode<T: DeserializeOwned>(answer: &[u8]) -> Result<T, PeerError> {
    codec::decode(answer).map_err(|error| PeerError::Lost(format!("failed to decode response: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        let (caller, within) = ((Some(NodeId(1)), "n".to_owned()), Duration::from_secs(4));
        let call = DetouredCall { caller, to: NodeId(2), call: 3, lane: Lane::Bulk, within, body: vec![5] };
        let layout = (Some(1_u64), "n", 2_u64, 3_u16, 2_u32, (4_u64, 0_u32), vec![5_u8]);
        assert_eq!(codec::encode(&call), codec::encode(&layout));
        let answers = (DetourAnswer::Answered(vec![5]), DetourAnswer::Unserved, DetourAnswer::NotSent("a".to_owned()));
        assert_eq!(codec::encode(&answers), codec::encode(&((0_u32, vec![5_u8]), 1_u32, (2_u32, "a"))));
    }
}
