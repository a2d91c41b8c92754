//! The counts of refused requests, which share the rows of calls.

use super::CallCounts;

/// The requests for one web action that got each of [`Self::STATUSES`].
///
/// A row of [`CallType::Refusal`](super::CallType::Refusal) has them in the first places of its `http_statuses`, because
/// [`CallCounts`] is frozen. All of its other figures are 0. Only [`Self::of`] and [`Self::add`] know those places.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusals([u64; 3]);

impl Refusals {
    /// Their order is stored.
    pub const STATUSES: [u16; 3] = [413, 429, 503];

    pub fn of(row: &CallCounts) -> Self {
        Self(std::array::from_fn(|place| row.http_statuses[place]))
    }

    /// Counts a request in `row`, if `status` is that of a refusal.
    pub fn add(row: &mut CallCounts, status: u16) {
        if let Some(place) = Self::STATUSES.iter().position(|refused| *refused == status) {
            row.http_statuses[place] += 1;
        }
    }

    /// Each status with the number of its requests.
    pub fn by_status(self) -> impl Iterator<Item = (u16, u64)> {
        Self::STATUSES.into_iter().zip(self.0)
    }

    pub fn total(self) -> u64 {
        self.0.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_have_their_frozen_places() {
        let mut row = CallCounts::default();
        for status in [413, 429, 429, 503, 503, 503, 500] {
            Refusals::add(&mut row, status);
        }
        assert_eq!(row, CallCounts { http_statuses: [1, 2, 3, 0, 0], ..CallCounts::default() });
        assert_eq!(Vec::from_iter(Refusals::of(&row).by_status()), [(413, 1), (429, 2), (503, 3)]);
    }
}
