//! Recognizes a problem of the cluster that keeps returning, but never lasts long enough to be announced.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use protocol::incident::IncidentKey;
use tokio::time::Instant;

/// A problem is announced once it has ended this often without a notice, within [`WINDOW`] of each other.
const MAX_SHORT_OUTAGES: u32 = 3;
const WINDOW: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct ShortOutages(Mutex<BTreeMap<IncidentKey, (u32, Instant)>>);

impl ShortOutages {
    /// Counts the end of an unannounced outage. Returns whether its incident should stay open until it is announced.
    pub fn record(&self, key: &IncidentKey, now: Instant) -> bool {
        let mut outages = self.0.lock();
        outages.retain(|_, (_, last)| now < *last + WINDOW);
        let count = outages.get(key).map_or(1, |(count, _)| count.saturating_add(1));
        outages.insert(key.clone(), (count, now));
        count >= MAX_SHORT_OUTAGES
    }
}

#[cfg(test)]
mod tests {
    use protocol::incident::IncidentKind;

    use super::*;

    #[test]
    fn the_third_short_outage_in_a_row_is_announced() {
        let (outages, start) = (ShortOutages::default(), Instant::now());
        let key = IncidentKey::parse(IncidentKind::Cluster, "operators/link_down").unwrap();
        let kept = [0, 30, 300, 330, 360].map(|second| outages.record(&key, start + Duration::from_secs(second)));
        assert_eq!(kept, [false, false, false, false, true]);
    }
}
