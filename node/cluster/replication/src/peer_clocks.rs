//! Compares this node's wall clock with its peers'. [`ClockMonitor`] does so continuously, and sweeps that delete data
//! also ask for confirmation, because they can wait while no peer answers.

mod monitor;
mod report;
mod verdict;

use std::time::Duration;

use futures_util::future::join_all;
use protocol::peer::leader::WallClock;
use tokio::runtime::Handle;
use whisp_base::clock;
use whisp_transport::peers::Peers;

pub use self::{monitor::ClockMonitor, verdict::ClockVerdict};
use crate::raft::Groups;

/// Clocks within this distance confirm a sweep.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3600);
/// Timeout for reading a peer's clock.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Tells peers what the system's clock says, even if this node does not trust it.
pub fn serve(peers: &Peers, runtime: &Handle) {
    peers.serve(runtime, |_, _: WallClock| async { clock::system_ms() });
}

/// Whether the other nodes agree with the local clock, so that it may decide what is deleted.
pub async fn is_clock_confirmed(groups: &Groups) -> bool {
    let others = times_elsewhere(groups).await;
    is_right(clock::unix_ms(), &others) == Some(true)
}

/// What the reference clocks on other nodes say; `None`: no answer.
pub async fn times_elsewhere(groups: &Groups) -> Vec<Option<u64>> {
    let others = monitor::references(groups.store(), groups.peers()).into_iter().filter(|node| *node != groups.node());
    let asked = others.map(|node| groups.peers().call(node, &WallClock, CLOCK_TIMEOUT));
    join_all(asked).await.into_iter().map(Result::ok).collect()
}

/// Whether a majority of the responding clocks, including the local one, agree with `now_ms`, or none is earlier.
/// True for a single node; `None` if no peer responded.
pub fn is_right(now_ms: u64, others: &[Option<u64>]) -> Option<bool> {
    let answered: Vec<u64> = others.iter().copied().flatten().collect();
    let agree =
        answered.iter().filter(|time| u128::from(now_ms.abs_diff(**time)) <= MAX_CLOCK_SKEW.as_millis()).count();
    let can_tell = others.is_empty() || !answered.is_empty();
    let is_earliest = answered.iter().all(|time| now_ms <= time.saturating_add(clock::MAX_OFFSET_MS));
    can_tell.then_some(is_earliest || agree + 1 > answered.len() - agree)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_ahead_of_most_others_drops_nothing() {
        let (now, year) = (1_700_000_000_000, 365 * 86_400_000);
        let (same, earlier, later) = (Some(now + 1000), Some(now - year), Some(now + year));
        for others in [&[][..], &[same], &[same, earlier], &[same, None], &[later, None]] {
            assert_eq!(is_right(now, others), Some(true), "{others:?}");
        }
        for others in [&[earlier][..], &[earlier, later], &[earlier, None]] {
            assert_eq!(is_right(now, others), Some(false), "{others:?}");
        }
        assert_eq!(is_right(now, &[None, None]), None, "nobody can confirm it");
    }
}
