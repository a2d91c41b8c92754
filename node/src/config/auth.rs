//! `[auth]`: credentials.

use serde::Deserialize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Auth {
    /// Failed logins allowed per minute and source address (IPv6: per /64). Further failures get 429 instead of 401. A
    /// correct key is always accepted. 0 disables the limit. Default 120.
    pub failed_logins_per_minute: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    failed_logins_per_minute: Option<u32>,
}

impl Raw {
    pub fn checked(self) -> Auth {
        Auth { failed_logins_per_minute: self.failed_logins_per_minute.unwrap_or(120) }
    }
}
