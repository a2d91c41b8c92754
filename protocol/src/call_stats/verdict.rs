//! The one definition of an error, for statistics, searches, store levels and incidents.

use super::{DELIBERATE_STATUS, WEB_ERROR, http_status};
use crate::{Activation, ActivationStatus, cancel, rule_log::REFUSED_RULES, task::annotation::SKIPPED};

/// What a call says about the health of its function. `apply` uses it, so a change needs a feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallVerdict {
    Succeeded,
    Failed,
    /// A cancellation, a skipped tick or a deliberate 4xx.
    Ignored,
}

impl CallVerdict {
    /// Searches read records without their results, so this must not depend on one.
    pub fn of(record: &Activation) -> Self {
        let has = |annotation: &str| record.annotations.get(annotation).is_some();
        match (record.response.status, http_status(record)) {
            // A fire keeps its status when a rule drops its event, as in OpenWhisk.
            (ActivationStatus::Success, None) if has(REFUSED_RULES) => Self::Failed,
            (ActivationStatus::Success, None) => Self::Succeeded,
            _ if has(cancel::ANNOTATION) || has(SKIPPED) => Self::Ignored,
            (_, Some(500..)) => Self::Failed,
            // OpenWhisk's rules answer an invalid result with 400, and a late one with 202.
            _ if has(WEB_ERROR) => Self::Failed,
            (ActivationStatus::Success, Some(..400)) => Self::Succeeded,
            (ActivationStatus::Success, _) => Self::Ignored,
            _ if has(DELIBERATE_STATUS) => Self::Ignored,
            _ => Self::Failed,
        }
    }
}

pub fn is_error(record: &Activation) -> bool {
    CallVerdict::of(record) == CallVerdict::Failed
}
