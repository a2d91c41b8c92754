//! `[versions]`: the history of actions.

use serde::Deserialize;
use whisp_entities::versions::MAX_KEPT;

use super::ConfigError;

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Versions {
    /// Earlier versions to keep of an action without the annotation `keep-versions`. Unset, every action has a
    /// default history. With 0, only apps and the functions of `whisp deploy` have one.
    pub keep: Option<u8>,
}

impl Versions {
    pub(super) fn checked(self) -> Result<Self, ConfigError> {
        if self.keep > Some(MAX_KEPT) {
            return Err(ConfigError::invalid("versions.keep", format!("must be at most {MAX_KEPT}")));
        }
        Ok(self)
    }
}
