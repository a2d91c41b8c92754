//! Decides whether this node's clock is wrong. No I/O, no clock.

use whisp_base::clock::MAX_OFFSET_MS;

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
    /// Clocks are this far apart, and no majority agrees. The node uses its own.
    Disputed {
        spread_ms: u64,
    },
}

/// Clocks read at one moment, each in milliseconds ahead of this system's.
pub(super) struct Readings {
    /// The reference clocks of the peers that answered.
    pub peers: Vec<i64>,
    /// Whether this node's clock is a reference too.
    pub is_reference: bool,
    /// The time that this node uses. It differs from 0 after a jump, or an earlier verdict against the system's clock.
    pub in_use: i64,
}

impl Readings {
    pub fn verdict(&self) -> ClockVerdict {
        let mut clocks = self.peers.clone();
        clocks.extend(self.is_reference.then_some(0));
        clocks.sort_unstable();
        let has_majority = |time: i64| clocks.len() > 1 && 2 * support(&clocks, time) > clocks.len();
        if has_majority(0) {
            return ClockVerdict::Right;
        }
        if let Some(median) = clocks.get(clocks.len() / 2).filter(|median| has_majority(**median)) {
            // Among drifting clocks, the median may be close to this one and to others that are not.
            return if agree(*median, 0) { ClockVerdict::Right } else { ClockVerdict::Wrong { ahead_ms: -median } };
        }
        // Losing a peer must not hand the node back to a clock that has jumped or was outvoted.
        if !agree(self.in_use, 0) && (self.peers.is_empty() || support(&self.peers, self.in_use) > 0) {
            return ClockVerdict::Wrong { ahead_ms: -self.in_use };
        }
        match clocks[..] {
            [first, .., last] => ClockVerdict::Disputed { spread_ms: last.abs_diff(first) },
            _ => ClockVerdict::Unknown,
        }
    }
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

    #[test]
    fn the_majority_decides_and_a_known_jump_breaks_a_tie() {
        const HOUR: i64 = 3_600_000;
        let (behind, disputed) = (Wrong { ahead_ms: -HOUR }, Disputed { spread_ms: HOUR as u64 });
        for (peers, is_reference, in_use, verdict) in [
            (&[20, HOUR][..], true, 0, Right),
            (&[HOUR, HOUR], true, 0, behind),
            (&[0, 0], true, HOUR, Right),
            (&[HOUR], true, 0, disputed),
            (&[0, HOUR, HOUR], true, 0, disputed),
            (&[HOUR], true, HOUR, behind),
            (&[HOUR], true, -HOUR, disputed),
            (&[], true, HOUR, behind),
            (&[], true, 0, Unknown),
            (&[HOUR], false, 0, Unknown),
            (&[0, HOUR, HOUR], false, 0, behind),
            (&[-9000, 4000, 8000, 8000], true, 0, Right),
        ] {
            assert_eq!(
                Readings { peers: peers.to_vec(), is_reference, in_use }.verdict(),
                verdict,
                "{peers:?} {in_use}"
            );
        }
    }
}
