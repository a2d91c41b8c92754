//! Forwards a web call with its request, from which the peer derives the HTTP status in the record.

use std::time::Duration;

use protocol::{
    NodeId,
    peer::{
        Call, PeerCall,
        invoke::{RanHere, RunHere},
    },
};
use serde::{Deserialize, Serialize};
use whisp_transport::peers::{PeerError, Peers};

use crate::{
    responder::WebRequest,
    stream::{
        Sink,
        calls::{Began, RunStreaming},
    },
};

/// The call `C` for the visitor of a web action.
#[derive(Serialize, Deserialize)]
pub(crate) struct WebCall<C>(pub C, pub WebRequest);

impl PeerCall for WebCall<RunHere> {
    const CALL: Call = Call::WEB_CALL_RUN_HERE;
    type Answer = RanHere;
}

impl PeerCall for WebCall<RunStreaming> {
    const CALL: Call = Call::WEB_CALL_RUN_STREAMING;
    type Answer = Began;
}

impl WebCall<RunHere> {
    /// Runs the call on `node`, and passes a stream to `sink`. `within` limits the wait for the result or the stream.
    pub(super) async fn forward(
        self,
        peers: &Peers,
        node: NodeId,
        sink: Option<&Sink>,
        within: Duration,
    ) -> Result<RanHere, PeerError> {
        let Some(sink) = sink else { return peers.call(node, &self, within).await };
        let Self(run, request) = self;
        let activation_id = run.work.activation_id;
        let began = peers.call(node, &WebCall(RunStreaming(run), request), within).await?;
        sink.receive(peers, node, activation_id, began).await
    }
}

#[cfg(test)]
mod tests {
    use protocol::codec;

    use super::*;
    use crate::responder::Extension::{Html, Http, Json, Svg, Text};

    #[test]
    fn web_calls_are_frozen() {
        assert_eq!([WebCall::<RunHere>::ID, WebCall::<RunStreaming>::ID], [290, 291]);
        for (number, extension) in (0_u32..).zip([Http, Json, Html, Svg, Text]) {
            let call = WebCall(7_u8, WebRequest { extension, accept: "*/*".to_owned() });
            assert_eq!(codec::encode(&call), codec::encode(&(7_u8, number, "*/*")));
        }
    }
}
