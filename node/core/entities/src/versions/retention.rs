//! How many earlier versions an action keeps.

use protocol::{entity::Action, level::FeatureLevel};
use whisp_public_api::settings::KEEP_VERSIONS;

use super::default_history;
use crate::{Entities, rollouts::is_app};

const DEFAULT_KEPT: u8 = 10;
/// From this level, every function has a default history. A node of an earlier release would delete it with an update,
/// and would refuse a write instead of letting the history yield to a quota.
pub(super) const DEFAULT_HISTORY_LEVEL: FeatureLevel = FeatureLevel::V8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retention {
    Off,
    /// Nobody has asked for it, so it must cost no write its success, and must show no key more than it saw without it.
    Default,
    /// The action's owner or the operator has chosen this number.
    Requested(u8),
}

impl Retention {
    pub fn of(entities: &Entities, action: &Action) -> Self {
        let own = KEEP_VERSIONS.count(&action.annotations).map(|count| count as u8);
        match (own, *entities.0.kept_versions) {
            (Some(0), _) => Self::Off,
            (Some(count), _) | (None, Some(count @ 1..)) => Self::Requested(count),
            (None, None) if entities.0.groups.has_level(DEFAULT_HISTORY_LEVEL) => Self::Default,
            // Files have `versions.keep = 0` from the example of earlier releases, where it left these their history.
            (None, _) if is_app(action) || default_history::is_marked(action) => Self::Default,
            (None, _) => Self::Off,
        }
    }

    /// The most earlier versions that an update leaves.
    pub fn count(self) -> u8 {
        match self {
            Self::Off => 0,
            Self::Default => DEFAULT_KEPT,
            Self::Requested(count) => count,
        }
    }
}
