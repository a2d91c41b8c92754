//! `[gateway]`: limits of the API gateway.

use serde::Deserialize;

use super::ConfigError;

const MAX_APIS: u32 = 2000;

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Gateway {
    /// Per namespace. 0 refuses new APIs.
    pub max_apis: u32,
}

impl Default for Gateway {
    fn default() -> Self {
        Self { max_apis: 200 }
    }
}

impl Gateway {
    pub(super) fn checked(self) -> Result<Self, ConfigError> {
        if self.max_apis > MAX_APIS {
            return Err(ConfigError::invalid("gateway.max_apis", format!("must be at most {MAX_APIS}")));
        }
        Ok(self)
    }
}
