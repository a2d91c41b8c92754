//! When an alarm ticks, what happens to late ticks, and how it ends.

use jiff::tz::TimeZone;
use protocol::RawJson;
use serde::{Deserialize, Serialize};
use whisp_cron::{CronDialect, Pattern};

use super::date::{self, Date};
use crate::source::{End, Event, Invalid, MAX_BATCH_BYTES, MAX_BATCH_EVENTS};

pub(super) const MINUTE_MS: u64 = 60_000;
/// An alarm that has fallen further behind than this fires only its latest tick. A failover or a reboot thus loses no
/// tick, and a long outage causes no burst.
const MAX_LATE_MINUTES: u64 = 10;

/// The stored schedule of an alarm.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Timing {
    pub kind: Kind,
    /// Both are inclusive. An interval always has a start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<Date>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<Date>,
    /// Only shown by READ: alarms are never delayed to spread the load.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
    /// The time of the last CREATE or UPDATE.
    pub configured_ms: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Cron {
        pattern: String,
        /// The macro that `pattern` was expanded from, for READ. Nodes that know no macros run `pattern`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        shorthand: Option<String>,
        /// Present if the user chose one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        dialect: Option<CronDialect>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timezone: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        max_fires: Option<u64>,
    },
    Interval {
        minutes: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timezone: Option<String>,
    },
    Once {
        date: Date,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        delete: Option<DeleteAfterFire>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timezone: Option<String>,
    },
}

impl Kind {
    pub(super) fn timezone(&self) -> Option<&str> {
        let (Self::Cron { timezone, .. } | Self::Interval { timezone, .. } | Self::Once { timezone, .. }) = self;
        timezone.as_deref()
    }

    pub(super) fn zone(&self) -> TimeZone {
        whisp_cron::time_zone(self.timezone()).unwrap_or(TimeZone::UTC)
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum DeleteAfterFire {
    False,
    True,
    Rules,
}

/// A [`Timing`] that is ready for evaluation. It is built for each use, so that an idle alarm holds no parsed pattern.
pub(super) struct Ticks<'a> {
    timing: &'a Timing,
    /// Present for [`Kind::Cron`].
    pattern: Option<Pattern>,
}

impl<'a> Ticks<'a> {
    pub(super) fn of(timing: &'a Timing) -> Result<Self, Invalid> {
        let pattern = match &timing.kind {
            Kind::Cron { pattern, dialect, timezone, .. } => Some(compile(pattern, *dialect, timezone.as_deref())?),
            Kind::Interval { .. } | Kind::Once { .. } => None,
        };
        Ok(Self { timing, pattern })
    }

    /// The first tick after `after_ms`.
    pub(super) fn after(&self, after_ms: u64) -> Option<u64> {
        let start_ms = self.timing.start.as_ref().map_or(0, |start| start.ms);
        let tick = match &self.timing.kind {
            Kind::Cron { .. } => self.pattern.as_ref()?.after(after_ms.max(start_ms.saturating_sub(1)))?,
            Kind::Interval { .. } if after_ms < start_ms => start_ms,
            Kind::Interval { minutes, .. } => {
                let period_ms = minutes.checked_mul(MINUTE_MS)?;
                (after_ms - (after_ms - start_ms).checked_rem(period_ms)?).checked_add(period_ms)?
            }
            Kind::Once { date, .. } => Some(date.ms).filter(|ms| *ms > after_ms)?,
        };
        Some(tick).filter(|tick| self.timing.stop.as_ref().is_none_or(|stop| *tick <= stop.ms))
    }

    /// The last tick from the tick `first` up to `until_ms`. It bisects, because an outage can span millions.
    fn latest(&self, first: u64, until_ms: u64) -> u64 {
        // `latest` is a tick, and none is in `end + 1 ..= until_ms`.
        let (mut latest, mut end) = (first, until_ms);
        while latest < end {
            let middle = latest + (end - latest) / 2;
            match self.after(middle).filter(|tick| *tick <= until_ms) {
                Some(tick) => latest = tick,
                None => end = middle,
            }
        }
        latest
    }

    /// One batch of the ticks in `after_ms + 1 ..= now_ms`, and the time up to which it covers them.
    pub(super) fn due(&self, payload_at: impl Fn(u64) -> RawJson, after_ms: u64, now_ms: u64) -> (Vec<Event>, u64) {
        let (mut events, mut position) = (Vec::new(), after_ms);
        let oldest_ms = now_ms.saturating_sub(MAX_LATE_MINUTES * MINUTE_MS);
        if let Some(first) = self.after(after_ms).filter(|first| *first < oldest_ms) {
            let latest = self.latest(first, now_ms);
            if first < latest {
                events.push(Event::Gap(format!(
                    "Skipped the ticks from {} until before {}, because the schedule was more than {MAX_LATE_MINUTES} \
                     minutes behind.",
                    date::display(first),
                    date::display(latest),
                )));
                position = latest - 1;
            }
        }
        let room = (MAX_BATCH_BYTES / payload_at(now_ms).as_str().len()).min(MAX_BATCH_EVENTS);
        while let Some(tick) = self.after(position).filter(|tick| *tick <= now_ms) {
            if events.len() >= room.max(1) {
                return (events, position);
            }
            events.push(Event::Fire(payload_at(tick)));
            position = tick;
        }
        (events, position.max(now_ms))
    }

    /// What happens after the last tick.
    pub(super) fn end(&self) -> End {
        let Timing { kind, stop, configured_ms, .. } = self.timing;
        // An UPDATE can enable an alarm that has no tick left.
        if self.after(*configured_ms).is_none() {
            return initialization_error(match stop {
                Some(stop) if stop.ms <= *configured_ms => "the stop date has expired",
                Some(_) => "the next scheduled trigger fire is after the stop date",
                None => "the fire once date has expired",
            });
        }
        let last = match kind {
            Kind::Once { delete: Some(DeleteAfterFire::True), .. } => return End::DeleteTrigger,
            Kind::Once { delete: Some(DeleteAfterFire::Rules), .. } => return End::DeleteTriggerAndRules,
            Kind::Once { .. } => "once",
            Kind::Cron { .. } => "last scheduled cron trigger",
            Kind::Interval { .. } => "last scheduled interval trigger",
        };
        End::Disable(format!("Automatically disabled after firing {last}"))
    }
}

pub(super) fn initialization_error(cause: &str) -> End {
    End::Disable(format!("Automatically disabled after receiving error on trigger initialization: {cause}"))
}

pub(super) fn compile(pattern: &str, dialect: Option<CronDialect>, timezone: Option<&str>) -> Result<Pattern, Invalid> {
    Pattern::compile(pattern, dialect.unwrap_or_default(), timezone).map_err(Invalid)
}
