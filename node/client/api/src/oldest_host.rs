//! The oldest Whisp that this client supports, and the refusals that name it.

use std::fmt::Display;

use crate::Error;

const OLDEST: &str = "Whisp 0.7.0 or later, at feature level 7 or higher";

/// Says that `feature` needs Whisp, for a host that lacks it. That host may be OpenWhisk.
pub fn needed_for(feature: impl Display) -> String {
    format!("{feature} needs a host with {OLDEST}")
}

/// The error for a response that only an older Whisp gives.
pub(crate) fn refusal() -> Error {
    Error::Failed(format!("The host is too old: {}; upgrade it, or use its own client", needed_for("this client")))
}
