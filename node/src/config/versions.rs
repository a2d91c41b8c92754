//! `[versions]`: the history of actions.

use serde::Deserialize;

use super::ConfigError;
use crate::entities::versions::{DEFAULT_KEPT, MAX_KEPT};

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Versions {
    /// Earlier versions to keep of an action without the annotation `keep-versions`. 0 keeps none.
    pub keep: u8,
}

impl Default for Versions {
    fn default() -> Self {
        Self { keep: DEFAULT_KEPT }
    }
}

impl Versions {
    pub(super) fn checked(self) -> Result<Self, ConfigError> {
        if self.keep > MAX_KEPT {
            return Err(ConfigError::invalid("versions.keep", format!("must be at most {MAX_KEPT}")));
        }
        Ok(self)
    }
}
