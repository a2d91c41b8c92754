//! Notices that another cluster keeps calling this address, as it does if it has a member here. No I/O, no clock.

use std::{
    collections::VecDeque,
    net::IpAddr,
    time::{Duration, Instant},
};

/// This many refused handshakes within [`WINDOW`] are Raft's retries. A mistaken `--join` or `whisp doctor` makes fewer.
const REPEATED: usize = 4;
const WINDOW: Duration = Duration::from_secs(2);
/// The calls have ended after this long without a repetition.
const QUIET: Duration = Duration::from_secs(10);

/// A node that has called repeatedly and was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignCaller {
    pub address: IpAddr,
    /// `None` if it has another token. Nothing about it is authenticated then.
    pub cluster_id: Option<String>,
    pub still_calls: bool,
}

#[derive(Default)]
pub(super) struct ForeignCalls {
    /// The times of the last [`REPEATED`] refusals.
    refused: VecDeque<Instant>,
    caller: Option<(ForeignCaller, Instant)>,
}

impl ForeignCalls {
    pub fn record(&mut self, address: IpAddr, cluster_id: Option<String>, now: Instant) {
        self.refused.push_front(now);
        self.refused.truncate(REPEATED);
        let is_repeated = self.refused.get(REPEATED - 1).is_some_and(|oldest| now < *oldest + WINDOW);
        let knows_cluster = self.caller.as_ref().is_some_and(|(caller, _)| caller.cluster_id.is_some());
        if is_repeated && (cluster_id.is_some() || !knows_cluster) {
            self.caller = Some((ForeignCaller { address, cluster_id, still_calls: true }, now));
        }
    }

    /// An unauthenticated caller is forgotten when its calls end.
    pub fn caller(&self, now: Instant) -> Option<ForeignCaller> {
        let (caller, last) = self.caller.clone()?;
        let still_calls = now < last + QUIET;
        (still_calls || caller.cluster_id.is_some()).then_some(ForeignCaller { still_calls, ..caller })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_calls_count_and_only_authenticated_ones_are_remembered() {
        let (mut calls, mut now) = (ForeignCalls::default(), Instant::now());
        let mut call = |cluster: Option<&str>, interval_ms| {
            for _ in 0..2 * REPEATED {
                now += Duration::from_millis(interval_ms);
                calls.record(IpAddr::from([127, 0, 0, 1]), cluster.map(str::to_owned), now);
            }
            [now, now + QUIET].map(|at| calls.caller(at).map(|caller| caller.still_calls))
        };
        assert_eq!(call(Some("old"), 1000), [None, None]);
        assert_eq!(call(None, 250), [Some(true), None]);
        assert_eq!(call(Some("old"), 250), [Some(true), Some(false)]);
        assert_eq!(call(None, 250), [Some(true), Some(false)]);
    }
}
