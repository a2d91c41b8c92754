//! What a usage report covers, as the API and the command line express it.

use jiff::{Timestamp, civil::Date, tz::TimeZone};
use protocol::usage::DAY_MS;
use serde::{Deserialize, Serialize};
use whisp_admin_api::Grouping;

use super::UsageError;

const MAX_DAYS: u32 = 1100;

/// The unparsed parameters.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// Default: all namespaces.
    pub namespace: Option<String>,
    /// The first UTC day as `YYYY-MM-DD`. Default: the first day of the last day's month.
    pub from: Option<String>,
    /// The last day, inclusive. Default: today.
    pub to: Option<String>,
    /// A comma-separated list of dimensions, or `none`. Default: all three.
    pub by: Option<String>,
}

impl Request {
    /// The first and last day, in days since the epoch.
    pub(super) fn days(&self, now_ms: u64) -> Result<(u32, u32), UsageError> {
        let last = self.to.as_deref().map_or(Ok((now_ms / DAY_MS) as u32), |text| parse_day("to", text))?;
        let first_of_month = last.saturating_sub(u32::from(date(last).day().unsigned_abs()) - 1);
        let first = self.from.as_deref().map_or(Ok(first_of_month), |text| parse_day("from", text))?;
        match last.checked_sub(first) {
            None => Err(UsageError::Invalid(format!("`from` ({}) is after `to` ({})", date(first), date(last)))),
            Some(MAX_DAYS..) => Err(UsageError::Invalid(format!("a report covers at most {MAX_DAYS} days"))),
            Some(_) => Ok((first, last)),
        }
    }

    pub(super) fn grouping(&self) -> Result<Grouping, UsageError> {
        let mut grouping = Grouping::default();
        for dimension in self.by.as_deref().unwrap_or("day,namespace,action").split(',').map(str::trim) {
            match dimension {
                "day" => grouping.day = true,
                "namespace" => grouping.namespace = true,
                "action" => grouping.action = true,
                "none" => {}
                other => {
                    let text = format!("`by` takes day, namespace, action or none, not {other:?}");
                    return Err(UsageError::Invalid(text));
                }
            }
        }
        Ok(grouping)
    }
}

fn parse_day(name: &str, text: &str) -> Result<u32, UsageError> {
    // jiff would also accept a time of day and ignore it.
    let date = text.parse::<Date>().ok().filter(|date| date.to_string() == text);
    let start = date.and_then(|date| date.to_zoned_datetime(TimeZone::UTC).ok());
    let start_ms = start.and_then(|start| u64::try_from(start.timestamp().as_millisecond()).ok());
    let invalid = || UsageError::Invalid(format!("`{name}` must be a date such as 2026-01-31, not {text:?}"));
    start_ms.map(|ms| (ms / DAY_MS) as u32).ok_or_else(invalid)
}

/// The date of a day since the epoch.
pub(super) fn date(day: u32) -> Date {
    let start = Timestamp::from_millisecond(i64::from(day) * DAY_MS as i64).unwrap_or(Timestamp::MAX);
    start.to_zoned_datetime(TimeZone::UTC).date()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn days(from: Option<&str>, to: Option<&str>) -> Result<String, String> {
        let request = Request { from: from.map(Into::into), to: to.map(Into::into), ..Request::default() };
        let (first, last) = request.days(1_709_251_199_999).map_err(|error| error.to_string())?;
        Ok(format!("{} {}", date(first), date(last)))
    }

    #[test]
    fn the_default_range_is_the_month_so_far() {
        assert_eq!(days(None, None).unwrap(), "2024-02-01 2024-02-29");
        assert_eq!(days(None, Some("2023-12-01")).unwrap(), "2023-12-01 2023-12-01");
        assert_eq!(days(Some("2023-12-31"), None).unwrap(), "2023-12-31 2024-02-29");
    }

    #[test]
    fn invalid_ranges_name_their_cause() {
        for wrong in ["2024-02-30", "2024-2-1", "20240201", "2024-02-01T10:00", "1969-12-31", "yesterday"] {
            assert!(days(Some(wrong), None).unwrap_err().starts_with("`from` must be a date"), "{wrong}");
        }
        assert_eq!(days(Some("2024-03-01"), None).unwrap_err(), "`from` (2024-03-01) is after `to` (2024-02-29)");
        assert_eq!(days(Some("2020-01-01"), None).unwrap_err(), "a report covers at most 1100 days");
    }
}
