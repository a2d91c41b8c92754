//! The call that tests a link and fetches a peer's health report.

use protocol::peer::{Call, PeerCall};
use serde::{Deserialize, Serialize};
use whisp_transport::liveness::GossipValues;

use crate::health::HealthReport;

/// Fills an Ethernet frame, so that a link that drops large packets fails its probes.
pub(super) const PADDING_BYTES: usize = 1500;
/// Fills a jumbo frame. Only a peer that shows a fault is worth this traffic.
pub(super) const JUMBO_PADDING_BYTES: usize = 9000;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Probe {
    #[serde(with = "protocol::codec::bytes")]
    pub padding: Vec<u8>,
    /// Gossip does not deliver the peer's values.
    pub wants_gossip: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeAnswer {
    /// Random, so that the failed probes of a quick restart do not count against the link.
    pub process: u64,
    pub report: HealthReport,
    pub gossip: Option<GossipValues>,
}

impl PeerCall for Probe {
    const CALL: Call = Call::PROBE;
    type Answer = ProbeAnswer;
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::Probe>();
    }
}
