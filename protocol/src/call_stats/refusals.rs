//! The counts of refused requests, which share the rows of calls.

use super::CallCounts;

/// The requests for one web action that got each of [`Self::STATUSES`].
///
/// A row of [`CallType::Refusal`](super::CallType::Refusal) has them in the first places of its `http_statuses`, because
/// [`CallCounts`] is frozen. All of its other figures are 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusals(pub [u64; 3]);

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
}
