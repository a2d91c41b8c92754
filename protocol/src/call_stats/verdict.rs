//! The one definition of an error, for statistics, searches, store levels and incidents.

use super::{WEB_ERROR, http_status};
use crate::{Activation, ActivationStatus, json::Members, task::annotation::SKIPPED};

/// What a call says about the health of its function. `apply` uses it, so a change needs a feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallVerdict {
    Succeeded,
    Failed,
    /// A cancellation, a skipped tick or a deliberate 4xx.
    Ignored,
}

impl CallVerdict {
    pub fn of(record: &Activation) -> Self {
        let response = &record.response;
        match (response.status, http_status(record)) {
            (ActivationStatus::Success, None) => Self::Succeeded,
            _ if response.is_cancelled() || record.annotations.get(SKIPPED).is_some() => Self::Ignored,
            (_, Some(500..)) => Self::Failed,
            // OpenWhisk's rules answer an invalid result with 400, and a late one with 202.
            _ if record.annotations.get(WEB_ERROR).is_some() => Self::Failed,
            (ActivationStatus::Success, Some(..400)) => Self::Succeeded,
            (ActivationStatus::Success, _) => Self::Ignored,
            (ActivationStatus::ApplicationError, Some(_)) if matches!(chosen_status(record), Some(300..500)) => {
                Self::Ignored
            }
            _ => Self::Failed,
        }
    }
}

pub fn is_error(record: &Activation) -> bool {
    CallVerdict::of(record) == CallVerdict::Failed
}

/// The status in an error that the action meant as its response. The exceptions of HTTP clients have one too.
fn chosen_status(record: &Activation) -> Option<u16> {
    let error = Members::parse(record.response.result.as_ref()?.as_str()).ok()?.get("error")?;
    let members = Members::parse(error.get()).ok().filter(|members| members.get("stack").is_none())?;
    members.get("statusCode")?.get().trim_matches('"').parse().ok()
}
