//! Reads `x-ibm-rate-limit`.

use std::time::Duration;

use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{field, only_fields, text};
use crate::policy::{Limit, MAX_WINDOW};

/// Two names for the same list.
pub(super) const FIELDS: [&str; 2] = ["x-ibm-rate-limit", "x-gateway-rate-limit"];
/// For the API, and again for each operation.
const MAX_LIMITS: usize = 4;
const MAX_RATE: u64 = 1_000_000_000;

pub(super) struct DeclaredLimit {
    rate: u32,
    window: Duration,
    /// `None`: per key if keys are accepted, as in OpenWhisk.
    per_key: Option<bool>,
}

/// The limits that `object`, the document or one operation, declares.
pub(super) fn parse(object: &Value) -> Result<Vec<DeclaredLimit>, String> {
    let mut limits = Vec::new();
    for name in FIELDS {
        let Some(list) = field(object, name) else { continue };
        for limit in list.as_array().ok_or_else(|| format!("'{name}' must be an array"))? {
            limits.push(parse_one(limit).map_err(|cause| format!("Invalid entry in '{name}': {cause}"))?);
            if limits.len() > MAX_LIMITS {
                return Err(format!("'{name}' has more than {MAX_LIMITS} entries"));
            }
        }
    }
    Ok(limits)
}

fn parse_one(limit: &Value) -> Result<DeclaredLimit, String> {
    only_fields(limit, &["rate", "unit", "units", "scope"])?;
    let rate = field(limit, "rate").and_then(whole_number).filter(|rate| (1..=MAX_RATE).contains(rate));
    let rate = rate.ok_or_else(|| format!("'rate' must be a whole number from 1 to {MAX_RATE}"))?;
    let unit_seconds = match text(limit, "unit")? {
        Some("second") => 1,
        Some("minute") => 60,
        Some("hour") => 3600,
        Some("day") => 86_400,
        _ => return Err("'unit' must be second, minute, hour or day".to_owned()),
    };
    let units = field(limit, "units").map_or(Some(1), whole_number).filter(|units| *units > 0);
    let window =
        Duration::from_secs(units.ok_or("'units' must be a positive whole number")?.saturating_mul(unit_seconds));
    if window > MAX_WINDOW {
        return Err(format!("the window must not exceed {} days", MAX_WINDOW.as_secs() / 86_400));
    }
    let per_key = match text(limit, "scope")? {
        None => None,
        Some("key") => Some(true),
        Some("api") => Some(false),
        Some(_) => return Err("'scope' must be api or key".to_owned()),
    };
    Ok(DeclaredLimit { rate: rate as u32, window, per_key })
}

/// Accepts digits in a string too, which is how the Serverless Framework passes a value from the environment.
fn whole_number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// Gives each limit its scope and its id. `place` is empty for the API, or names the operation.
pub(super) fn resolve(declared: &[DeclaredLimit], place: &str, accepts_keys: bool) -> Result<Vec<Limit>, String> {
    let mut limits = Vec::new();
    for &DeclaredLimit { rate, window, per_key } in declared {
        let per_key = per_key.unwrap_or(accepts_keys);
        if per_key && !accepts_keys {
            return Err("A rate limit with scope 'key' needs an apiKey security definition".to_owned());
        }
        // The id depends only on the limit, so an update of the API keeps the counts of unchanged limits.
        let hash = Sha256::digest(format!("{rate} {} {per_key} {place}", window.as_secs()));
        let id = hash.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte));
        let limit = Limit { id, rate, window, per_key };
        // A repeated limit would count each request twice.
        if !limits.contains(&limit) {
            limits.push(limit);
        }
    }
    Ok(limits)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes name a limit's counter by its ID.
    #[test]
    fn the_id_of_a_limit_is_frozen() {
        let declared = [DeclaredLimit { rate: 5, window: Duration::from_secs(60), per_key: None }];
        assert_eq!(resolve(&declared, "", true).unwrap()[0].id, 0x7a43_d072_831f_85ee);
    }
}
