//! Translates the dialect of the npm package `cron` 1.8.2, which OpenWhisk uses, to croner's.
//!
//! It numbers months from 0, has no weekday 7, and knows no `L`, `W`, `#`, `?`, year or `@` macro. If both day fields
//! exclude some value, a day has to match only one of them.

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule},
};
use jiff::{
    Timestamp,
    tz::{TimeZone, TimeZoneDatabase},
};

/// Maximum length of a pattern in bytes: enough to list every value of every field.
const MAX_PATTERN: usize = 1000;
const DAYS_IN_MONTH: [u16; 12] = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

struct Field {
    max: u16,
    /// The names of the values from 0.
    names: &'static [&'static str],
    /// Added to a value to get croner's.
    shift: u16,
}

const FIELDS: [Field; 6] = [
    Field { max: 59, names: &[], shift: 0 },
    Field { max: 59, names: &[], shift: 0 },
    Field { max: 23, names: &[], shift: 0 },
    Field { max: 31, names: &[], shift: 0 },
    Field {
        max: 11,
        names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
        shift: 1,
    },
    Field { max: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"], shift: 0 },
];

/// A cron pattern in a time zone. It matches at least once in eight years.
pub(super) struct Pattern {
    cron: Cron,
    zone: TimeZone,
}

impl Pattern {
    /// `None` if `text` is invalid or matches no date.
    pub(super) fn parse(text: &str, zone: TimeZone) -> Option<Self> {
        let translated = translate(text)?;
        // Like Vixie cron, treat `30 2,14 * * *` as fixed times, which a clock change neither skips nor repeats.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let mut cron = parser.dom_and_dow(true).build().parse(&translated).ok()?;
        let (days, months) = (cron.pattern.days.values(), cron.pattern.months.values());
        // croner would decide this by a literal `*`, but OpenWhisk also takes `1-31` for an unrestricted field.
        if days.len() < 31 && cron.pattern.days_of_week.values().len() < 7 {
            cron = parser.dom_and_dow(false).build().parse(&translated).ok()?;
        } else if months.iter().all(|month| days.iter().all(|day| *day > DAYS_IN_MONTH[usize::from(month - 1)])) {
            // croner would search up to the year 5000 for 30 February.
            return None;
        }
        Some(Self { cron, zone })
    }

    /// The first match after `after_ms`.
    pub(super) fn after(&self, after_ms: u64) -> Option<u64> {
        let second = Timestamp::from_second(i64::try_from(after_ms / 1000).ok()?).ok()?;
        let next = self.cron.find_next_occurrence(&second.to_zoned_datetime(self.zone.clone()), false).ok()?;
        u64::try_from(next.timestamp().as_millisecond()).ok()
    }
}

/// The IANA zone `name`, or UTC. The rules are compiled in, so that nodes agree whatever their hosts have installed.
pub(super) fn time_zone(name: Option<&str>) -> Option<TimeZone> {
    match name {
        None => Some(TimeZone::UTC),
        Some(name) => TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown()),
    }
}

/// croner checks what remains: field minima, reversed ranges and steps of zero.
fn translate(text: &str) -> Option<String> {
    let mut fields: Vec<&str> = text.split_whitespace().take(FIELDS.len() + 1).collect();
    if fields.len() == 5 {
        fields.insert(0, "0");
    }
    if fields.len() != FIELDS.len() || text.len() > MAX_PATTERN {
        return None;
    }
    let translated = fields
        .iter()
        .zip(&FIELDS)
        .map(|(text, field)| Some(text.split(',').map(|term| field.term(term)).collect::<Option<Vec<_>>>()?.join(",")));
    Some(translated.collect::<Option<Vec<_>>>()?.join(" "))
}

impl Field {
    fn term(&self, term: &str) -> Option<String> {
        let (range, step) = match term.split_once('/') {
            Some((range, step)) => (range, format!("/{}", number(step)?)),
            None => (term, String::new()),
        };
        Some(match range.split_once('-') {
            Some((first, last)) => format!("{}-{}{step}", self.value(first)?, self.value(last)?),
            None if range == "*" => format!("*{step}"),
            None if step.is_empty() => self.value(range)?.to_string(),
            // The end is spelled out because croner's weekdays run to 7.
            None => format!("{}-{}{step}", self.value(range)?, self.max + self.shift),
        })
    }

    fn value(&self, text: &str) -> Option<u16> {
        let named = (0..).zip(self.names).find(|(_, name)| name.eq_ignore_ascii_case(text)).map(|(value, _)| value);
        named.or_else(|| number(text)).filter(|value| *value <= self.max).map(|value| value + self.shift)
    }
}

fn number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}
