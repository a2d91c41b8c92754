//! What nodes tell each other about their clocks.

use protocol::{
    NodeId,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::clock;
use whisp_transport::peers::Peers;

use super::CLOCK_TIMEOUT;

#[derive(Serialize, Deserialize)]
pub(super) struct GetClock;

impl PeerCall for GetClock {
    const CALL: Call = Call::GET_CLOCK;
    type Answer = ClockReport;
}

/// On the wire, times count from the epoch.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct ClockReport {
    pub system_ms: i64,
    /// The time that the node believes. It differs from the system's if that has jumped or was outvoted.
    pub own_ms: i64,
    pub stage: Stage,
}

/// How well a node has checked its clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    #[default]
    Starting,
    /// It has read enough clocks since its start to notice a dispute.
    Compared,
    /// Its latest comparison found a majority for its own time.
    Confirmed,
}

impl ClockReport {
    /// Asks `node`. The times say when this machine booted, so they stay valid as time passes.
    ///
    /// `None` also if this process stalled during the call, which would make the answer look late.
    pub async fn fetch(peers: &Peers, node: NodeId) -> Option<Self> {
        let sent = clock::boot_now();
        let report = peers.call(node, &GetClock, CLOCK_TIMEOUT).await.ok()?;
        let received = clock::boot_now();
        (received - sent <= CLOCK_TIMEOUT).then(|| report.relative_to(received.as_millis() as i64))
    }

    pub fn relative_to(self, origin_ms: i64) -> Self {
        Self { system_ms: self.system_ms - origin_ms, own_ms: self.own_ms - origin_ms, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_has_its_frozen_bytes() {
        for (stage, tag) in [(Stage::Starting, 0), (Stage::Compared, 1), (Stage::Confirmed, 2)] {
            let bytes = protocol::codec::encode(&ClockReport { system_ms: 3, own_ms: 4, stage });
            assert_eq!(hex::encode(bytes), format!("01030000000000000004000000000000000{tag}000000"));
        }
    }
}
