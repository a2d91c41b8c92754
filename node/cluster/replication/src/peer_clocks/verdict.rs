//! Decides which time this node uses. No I/O, no clock.

use whisp_base::clock::MAX_OFFSET_MS;

use super::report::{ClockReport, Stage};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClockVerdict {
    /// Too few peers have answered.
    #[default]
    Unknown,
    Right,
    /// The system's clock is this far ahead of the time that the node uses instead. Negative if it is behind.
    Wrong {
        ahead_ms: i64,
    },
    /// Clocks are this far apart, and no majority agrees.
    Disputed {
        spread_ms: u64,
    },
}

/// Clocks read at one moment, each in milliseconds ahead of this system's.
pub(super) struct Readings {
    /// The reference clocks of the peers that answered.
    pub peers: Vec<ClockReport>,
    /// How many others did not.
    pub silent: usize,
    /// Whether this node's clock is a reference too.
    pub is_reference: bool,
    /// The time that this node has believed. It differs from 0 after a jump, or a verdict against the system's clock.
    pub own: i64,
}

/// Its times are relative, like those of [`Readings`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Decision {
    pub verdict: ClockVerdict,
    /// The time that this node believes from now on.
    pub own: i64,
    /// The earliest and the latest time that nodes believe, if those differ and no majority decides.
    pub dispute: Option<(i64, i64)>,
}

impl Readings {
    pub fn decide(&self) -> Decision {
        // A peer may reach a majority that this node does not.
        let relayed = self.peers.iter().find(|peer| peer.stage == Stage::Confirmed).map(|peer| peer.own_ms);
        if let Some(time) = self.majority().or(relayed) {
            return Decision::agreed(time);
        }
        // Losing a peer must not hand the node back to a clock that has jumped or was outvoted.
        let is_supported = self.peers.is_empty() || self.peers.iter().any(|peer| agree(peer.system_ms, self.own));
        let own = if is_supported && !agree(self.own, 0) { self.own } else { 0 };

        let mut believed: Vec<i64> = self.peers.iter().map(|peer| peer.own_ms).collect();
        believed.extend((self.is_reference || self.peers.len() < 2).then_some(own));
        if let Some(range) = disagreement(&believed) {
            return Decision { verdict: disputed(range), own, dispute: Some(range) };
        }
        let agreed = Decision::agreed(believed.last().copied().unwrap_or(own));
        let verdict = match agreed.verdict {
            ClockVerdict::Right if self.peers.is_empty() => ClockVerdict::Unknown,
            ClockVerdict::Right => disagreement(&self.system_clocks()).map_or(ClockVerdict::Right, disputed),
            wrong => wrong,
        };
        Decision { verdict, ..agreed }
    }

    /// The time on which most reference clocks agree. The silent ones count, so that a lost answer breaks no tie.
    pub fn majority(&self) -> Option<i64> {
        let clocks = self.system_clocks();
        let median = *clocks.get(clocks.len() / 2)?;
        [0, median]
            .into_iter()
            .find(|time| clocks.len() > 1 && 2 * support(&clocks, *time) > clocks.len() + self.silent)
    }

    /// In ascending order.
    fn system_clocks(&self) -> Vec<i64> {
        let mut clocks: Vec<i64> = self.peers.iter().map(|peer| peer.system_ms).collect();
        clocks.extend(self.is_reference.then_some(0));
        clocks.sort_unstable();
        clocks
    }
}

impl Decision {
    fn agreed(time: i64) -> Self {
        match agree(time, 0) {
            true => Self { verdict: ClockVerdict::Right, own: 0, dispute: None },
            false => Self { verdict: ClockVerdict::Wrong { ahead_ms: -time }, own: time, dispute: None },
        }
    }
}

/// The earliest and the latest of `clocks`, unless they agree.
fn disagreement(clocks: &[i64]) -> Option<(i64, i64)> {
    let (earliest, latest) = (*clocks.iter().min()?, *clocks.iter().max()?);
    (!agree(earliest, latest)).then_some((earliest, latest))
}

fn disputed((earliest, latest): (i64, i64)) -> ClockVerdict {
    ClockVerdict::Disputed { spread_ms: latest.abs_diff(earliest) }
}

fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= MAX_OFFSET_MS
}

fn support(clocks: &[i64], time: i64) -> usize {
    clocks.iter().filter(|clock| agree(**clock, time)).count()
}

#[cfg(test)]
mod tests {
    use super::{ClockVerdict::*, *};

    const HOUR: i64 = 3_600_000;

    fn readings(peers: &[i64]) -> Readings {
        let report = |time: &i64| ClockReport { system_ms: *time, own_ms: *time, stage: Stage::Compared };
        Readings { peers: peers.iter().map(report).collect(), silent: 0, is_reference: true, own: 0 }
    }

    #[test]
    fn the_majority_decides_and_a_known_jump_breaks_a_tie() {
        let (behind, disputed) = (Wrong { ahead_ms: -HOUR }, Disputed { spread_ms: HOUR as u64 });
        for (peers, is_reference, own, verdict) in [
            (&[20, HOUR][..], true, 0, Right),
            (&[HOUR, HOUR], true, 0, behind),
            (&[0, 0], true, HOUR, Right),
            (&[HOUR], true, 0, disputed),
            (&[0, HOUR, HOUR], true, 0, disputed),
            (&[HOUR], true, HOUR, behind),
            (&[HOUR], true, -HOUR, disputed),
            (&[], true, HOUR, behind),
            (&[], true, 0, Unknown),
            (&[HOUR], false, 0, disputed),
            (&[0, HOUR, HOUR], false, 0, behind),
            (&[-9000, 4000, 8000, 8000], true, 0, Right),
        ] {
            assert_eq!(Readings { is_reference, own, ..readings(peers) }.decide().verdict, verdict, "{peers:?} {own}");
        }
    }

    #[test]
    fn a_dispute_spans_all_clocks_and_changes_no_belief() {
        let Decision { own, dispute, .. } = readings(&[HOUR, -HOUR]).decide();
        assert_eq!((own, dispute), (0, Some((-HOUR, HOUR))));
    }

    #[test]
    fn a_lost_answer_breaks_no_tie() {
        assert_eq!(Readings { silent: 1, ..readings(&[0, -HOUR]) }.decide().dispute, Some((-HOUR, 0)));
        assert_eq!(Readings { silent: 2, ..readings(&[0]) }.decide().verdict, Right);
    }

    #[test]
    fn a_clock_that_its_own_node_distrusts_is_reported_but_not_followed() {
        let mut readings = readings(&[-HOUR]);
        readings.peers[0].own_ms = 0;
        assert_eq!(readings.decide(), Decision { verdict: Disputed { spread_ms: HOUR as u64 }, own: 0, dispute: None });
    }

    #[test]
    fn a_peer_relays_the_majority_across_a_broken_link() {
        let mut readings = Readings { silent: 1, ..readings(&[HOUR]) };
        readings.peers[0].stage = Stage::Confirmed;
        assert_eq!(readings.decide().verdict, Wrong { ahead_ms: -HOUR });
    }
}
