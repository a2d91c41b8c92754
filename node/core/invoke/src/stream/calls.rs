//! The peer calls of a forwarded stream. The node with the client pulls, one call at a time, so the client's pace
//! reaches the action without flow control of its own.
//!
//! Only web actions are forwarded this way.

use std::time::Duration;

use bytes::Bytes;
use protocol::{
    ActivationId,
    peer::{
        Call, PeerCall,
        invoke::{RanHere, RunHere},
    },
};
use serde::{Deserialize, Serialize};

/// The longest that a [`Pull`] waits for data, and the longest pause between two of them.
pub(crate) const PULL_INTERVAL: Duration = Duration::from_secs(1);

/// [`RunHere`] for a caller that accepts a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunStreaming(pub RunHere);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Began {
    /// No stream was opened.
    Ran(RanHere),
    /// The result without its body, and as much of the body as is ready.
    Opened { head: String, data: Bytes },
}

/// Continues a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Pull {
    pub activation_id: ActivationId,
    pub want: Want,
}

impl PeerCall for Pull {
    const CALL: Call = Call::PULL;
    type Answer = Pulled;
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Want {
    Data,
    /// The client is slow, but still there.
    KeepAlive,
    /// The client has gone.
    Cancel,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Pulled {
    /// Empty if there was none in time, or none was wanted.
    Data(Bytes),
    /// The stream has ended, and `ran` is what [`RunHere`] would have returned.
    Ended { is_complete: bool, ran: RanHere },
    /// The stream was cancelled because nobody pulled, or the node has restarted.
    Unknown,
}

#[cfg(test)]
mod tests {
    use protocol::codec;

    use super::*;

    #[test]
    fn variants_keep_their_numbers_on_the_wire() {
        let wants = [Want::Data, Want::KeepAlive, Want::Cancel].map(|want| codec::encode(&want));
        assert_eq!(wants, [0u32, 1, 2].map(|number| codec::encode(&number)));
        let opened = Began::Opened { head: "{}".to_owned(), data: "ab".into() };
        assert_eq!(codec::encode(&opened), codec::encode(&(1u32, "{}", "ab")));
        assert_eq!(codec::encode(&Pulled::Data("ab".into())), codec::encode(&(0u32, "ab")));
        assert_eq!(codec::encode(&Pulled::Unknown), codec::encode(&2u32));
    }
}
