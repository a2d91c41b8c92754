//! `[usage]`: the prices in usage reports.

use serde::Deserialize;
use whisp_admin_api::Prices;

use super::ConfigError;

const MAX_PRICE: f64 = 1e9;
const MAX_CURRENCY_CHARS: usize = 16;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    price_per_gb_second: f64,
    price_per_million_activations: f64,
    currency: Option<String>,
}

impl Raw {
    pub fn checked(&self) -> Result<Prices, ConfigError> {
        let price = |key, price: f64| match (0.0..=MAX_PRICE).contains(&price) {
            true => Ok(price.abs()),
            false => Err(ConfigError::invalid(key, format!("must be 0 to {MAX_PRICE}"))),
        };
        let currency = self.currency.clone().unwrap_or_else(|| Prices::default().currency);
        if !(1..=MAX_CURRENCY_CHARS).contains(&currency.chars().count()) || currency.contains(char::is_control) {
            let reason = format!("must have 1 to {MAX_CURRENCY_CHARS} printable characters");
            return Err(ConfigError::invalid("usage.currency", reason));
        }
        Ok(Prices {
            per_gb_second: price("usage.price_per_gb_second", self.price_per_gb_second)?,
            per_million_activations: price("usage.price_per_million_activations", self.price_per_million_activations)?,
            currency,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prices_are_finite_and_not_negative() {
        let prices = |text| toml::from_str::<Raw>(text).unwrap().checked().map_err(|error| error.to_string());
        assert_eq!(prices(""), Ok(Prices::default()));
        assert_eq!(prices("price_per_gb_second = 2").unwrap().per_gb_second, 2.0);
        for wrong in ["price_per_gb_second = -1", "price_per_gb_second = nan", "price_per_gb_second = inf"] {
            assert_eq!(prices(wrong).unwrap_err(), "usage.price_per_gb_second: must be 0 to 1000000000");
        }
        assert!(prices("currency = ''").unwrap_err().starts_with("usage.currency"));
    }
}
