//! `[logs]`: the store for the output of apps.

use std::time::Duration;

use protocol::ByteSize;
use serde::Deserialize;
use whisp_records::logs::StoreLimits;

use super::{ConfigError, HumanSize};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    max_size: Option<HumanSize>,
}

impl Raw {
    /// `retention`: that of activation records.
    pub fn checked(&self, retention: Duration) -> Result<StoreLimits, ConfigError> {
        let max_size = self.max_size.map_or(ByteSize::mib(512), ByteSize::from);
        if max_size < ByteSize::mib(1) {
            return Err(ConfigError::invalid("logs.max_size", "must be at least 1MB"));
        }
        Ok(StoreLimits { max_size, retention })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_holds_almost_nothing_is_refused() {
        let checked = |text| toml::from_str::<Raw>(text).unwrap().checked(Duration::ZERO).map(|limits| limits.max_size);
        assert_eq!(checked("max_size = '1MB'").unwrap(), ByteSize::mib(1));
        assert_eq!(checked("max_size = '0'").unwrap_err().to_string(), "logs.max_size: must be at least 1MB");
    }
}
