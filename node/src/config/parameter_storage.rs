//! `[parameter_storage]`: encryption of parameter values at rest. Like OpenWhisk's `whisk.parameter-storage`, but with
//! any number of keys.

use std::collections::BTreeMap;

use serde::Deserialize;
use whisp_entities::encryption::{Keyring, KeyringError};

use super::ConfigError;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    /// The id of the key that new values are encrypted with; `off` or `noop`: none. Default `off`.
    current: Option<String>,
    /// Base64 by id. A key stays here for as long as a value may be stored that was encrypted with it.
    keys: BTreeMap<String, String>,
}

impl std::fmt::Debug for Raw {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Raw").field("current", &self.current).finish_non_exhaustive()
    }
}

impl Raw {
    pub fn checked(self) -> Result<Keyring, ConfigError> {
        let is_off = |id: &&str| ["off", "noop"].iter().any(|off| id.trim().eq_ignore_ascii_case(off));
        Keyring::new(self.current.as_deref().filter(|id| !is_off(id)), &self.keys).map_err(|error| {
            let key = match error {
                KeyringError::Missing(_) => "parameter_storage.current",
                KeyringError::Id(_) | KeyringError::Key { .. } => "parameter_storage.keys",
            };
            ConfigError::invalid(key, error.to_string())
        })
    }
}
