//! Cron patterns in two dialects, evaluated by croner. Neither knows `L`, `W`, `#`, `?` or a year.

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule},
};
use jiff::{
    Timestamp,
    tz::{TimeZone, TimeZoneDatabase},
};
use serde::{Deserialize, Serialize};

use crate::{
    field::{Field, MONTH_NAMES, Term},
    shorten,
};

/// Maximum length of a pattern in bytes: enough to list every value of every field.
const MAX_PATTERN: usize = 1000;
const DAYS_IN_MONTH: [u16; 12] = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
/// Each pattern means the same in both dialects.
const MACROS: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 jan *"),
    ("@annually", "0 0 1 jan *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * sun"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CronDialect {
    /// The npm package `cron` 1.8.2. It numbers months from 0 and has no weekday 7. If both day fields exclude some
    /// value, a day has to match only one of them.
    #[default]
    OpenWhisk,
    /// Vixie cron. If neither day field starts with `*`, a day has to match only one of them.
    Standard,
}

/// A cron pattern in a time zone. It matches at least once in 40 years.
pub struct Pattern {
    cron: Cron,
    zone: TimeZone,
}

impl Pattern {
    /// Fails with the cause and remedy if `text` is invalid or matches no date. A macro must be [expanded](expand).
    pub fn compile(text: &str, dialect: CronDialect, timezone: Option<&str>) -> Result<Self, String> {
        Self::parse(text, dialect, known_time_zone(timezone)?)
            .map_err(|cause| format!("cron pattern '{}' is not valid: {cause}", shorten(text)))
    }

    fn parse(text: &str, dialect: CronDialect, zone: TimeZone) -> Result<Self, String> {
        if let Some(refusal) = crate::aws::refusal(text) {
            return Err(refusal);
        }
        let [second, minute, hour, day, month, weekday] = fields(text)?;
        let mut translated = Vec::new();
        for (field, text) in [(Field::SECOND, second), (Field::MINUTE, minute), (Field::HOUR, hour)] {
            translated.push(field.terms(text)?.iter().map(Term::text).collect::<Vec<_>>().join(","));
        }
        let (month_field, weekday_field) = match dialect {
            CronDialect::OpenWhisk => (Field::OPENWHISK_MONTH, Field::OPENWHISK_WEEKDAY),
            CronDialect::Standard => (Field::MONTH, Field::WEEKDAY),
        };
        let (days, months) = (Field::DAY.indices(day)?, month_field.indices(month)?);
        let weekdays = weekday_field.indices(weekday)?;
        let needs_both_days = match dialect {
            CronDialect::OpenWhisk => days.len() == 31 || weekdays.len() == 7,
            CronDialect::Standard => day.starts_with('*') || weekday.starts_with('*'),
        };
        // croner would search up to the year 5000 for 30 February.
        if needs_both_days && months.iter().all(|month| days[0] >= DAYS_IN_MONTH[usize::from(*month)]) {
            let (day, months) = (days[0] + 1, month_names(&months));
            return Err(format!("there is no day {day} in {months}. Change the day of month or the month field"));
        }
        for (indices, first, count) in [(days, 1, 31), (months, 1, 12), (weekdays, 0, 7)] {
            let list = || indices.iter().map(|index| (index + first).to_string()).collect::<Vec<_>>().join(",");
            translated.push(if needs_both_days && indices.len() == count { "*".to_owned() } else { list() });
        }
        // Like Vixie cron, treat `30 2,14 * * *` as fixed times, which a clock change neither skips nor repeats.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).dom_and_dow(needs_both_days);
        Ok(Self { cron: parser.build().parse(&translated.join(" ")).map_err(|error| error.to_string())?, zone })
    }

    /// The first match after `after_ms`.
    pub fn after(&self, after_ms: u64) -> Option<u64> {
        let second = Timestamp::from_second(i64::try_from(after_ms / 1000).ok()?).ok()?;
        let next = self.cron.find_next_occurrence(&second.to_zoned_datetime(self.zone.clone()), false).ok()?;
        u64::try_from(next.timestamp().as_millisecond()).ok()
    }
}

/// The IANA zone `name`, or UTC. The rules are compiled in, so that nodes agree whatever their hosts have installed.
pub fn time_zone(name: Option<&str>) -> Option<TimeZone> {
    match name {
        None => Some(TimeZone::UTC),
        Some(name) => TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown()),
    }
}

/// Like [`time_zone`], and fails with the remedy.
pub fn known_time_zone(name: Option<&str>) -> Result<TimeZone, String> {
    time_zone(name).ok_or_else(|| {
        format!("Invalid timezone. Use an IANA name such as Europe/Berlin, not '{}'", shorten(name.unwrap_or_default()))
    })
}

/// The pattern that a macro such as `@daily` stands for.
pub fn expand(text: &str) -> Option<&'static str> {
    let is_named = |name: &str| text.len() <= MAX_PATTERN && name.eq_ignore_ascii_case(text.trim());
    MACROS.iter().find(|(name, _)| is_named(name)).map(|(_, pattern)| *pattern)
}

/// OpenWhisk's test for `limitCronFields`, which also refuses a single second other than 0.
pub fn has_seconds(text: &str) -> bool {
    fields(text).is_ok_and(|[second, ..]| second != "0")
}

/// Says what the months of `text` mean in OpenWhisk's dialect, if any is a number. `*/3` is the same in both dialects.
pub fn month_warning(text: &str) -> Option<String> {
    let [.., month, _] = fields(text).ok()?;
    let is_numeric = |term: &str| term.split('/').next().is_some_and(|range| range.contains(char::is_numeric));
    let months = Field::OPENWHISK_MONTH.indices(month).ok().filter(|_| month.split(',').any(is_numeric))?;
    let (month, names) = (shorten(month), month_names(&months));
    Some(format!(
        "the cron pattern's month '{month}' means {names}, because OpenWhisk counts months from 0. Write month names \
         (jan to dec), or set cronDialect to standard, in which January is 1"
    ))
}

fn month_names(indices: &[u16]) -> String {
    indices.iter().map(|index| MONTH_NAMES[usize::from(*index)]).collect::<Vec<_>>().join(",")
}

/// The six fields, from the second to the day of week.
fn fields(text: &str) -> Result<[&str; 6], String> {
    if text.len() > MAX_PATTERN {
        return Err(format!("it is longer than {MAX_PATTERN} bytes. Use ranges and steps"));
    }
    if text.trim_start().starts_with('@') {
        return Err(format!("it is not one of {}", MACROS.map(|(name, _)| name).join(", ")));
    }
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        [minute, hour, day, month, weekday] => Ok(["0", minute, hour, day, month, weekday]),
        [second, minute, hour, day, month, weekday] => Ok([second, minute, hour, day, month, weekday]),
        ref other => Err(format!(
            "it needs 5 or 6 fields and has {}. Write '[second] minute hour day-of-month month day-of-week', such as \
             '0 9 * * mon-fri', or a macro such as @daily",
            other.len()
        )),
    }
}
