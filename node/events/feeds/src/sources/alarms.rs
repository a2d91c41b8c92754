//! `alarms/alarm`, `alarms/interval` and `alarms/once`: triggers fired by the clock.
//!
//! - `parameters`: validation of CREATE and UPDATE.
//! - `timing`: an alarm's ticks, and the policy for late ones.
//! - `date`: date formats. Cron patterns are in `whisp-cron`.
//!
//! Source: apache/openwhisk-package-alarms `action/alarmWebAction.js`, `provider/lib/`.

mod date;
mod parameters;
#[cfg(test)]
mod tests;
mod timing;

use jiff::tz::TimeZone;
use protocol::RawJson;
use serde::Deserialize;
use serde_json::{Value, json};
use whisp_cron::CronDialect;

use self::timing::{Kind, Ticks, Timing};
use crate::source::{
    Connector, Delivery, Dialect, End, Event, Feed, Invalid, MAX_PAYLOAD, Parameters, Request, Schedule, Source,
    asks_to_replace,
};

/// The number of `nextFires` in the results of CREATE and UPDATE.
const NEXT_FIRES: usize = 3;
/// The option that adds [`SCHEDULED_TIME`] to each payload.
const INCLUDE_TIME: &str = "includeTime";
const SCHEDULED_TIME: &str = "scheduledTime";
/// The option that skips a tick while the last run lasts.
const SKIP_IF_RUNNING: &str = "skipIfRunning";

/// Its configuration is `{"payload": object, "timing": Timing}`, with `true` for each of those options that is set.
pub struct Alarms;

impl Source for Alarms {
    fn name(&self) -> &'static str {
        "alarms"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["alarms/alarm", "alarms/interval", "alarms/once"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Alarms
    }

    fn delivery(&self) -> Delivery {
        Delivery::Schedule(&Alarms)
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        None
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        let stored = request.current.map(timing_of).transpose().map_err(Invalid)?;
        let kept = request.current.filter(|_| !asks_to_replace(request.parameters));
        let timing = match stored {
            Some(stored) if kept.is_some() => parameters::update(request, stored)?,
            replaced => parameters::create(request, replaced.as_ref())?,
        };
        let payload = match (parameters::payload(request)?, kept) {
            (Some(payload), _) => payload,
            (None, Some(current)) => current["payload"].clone(),
            // OpenWhisk's package binds an empty `trigger_payload`.
            (None, None) => json!({ "payload": "" }),
        };
        let mut config = json!({ "payload": payload, "timing": timing });
        if parameters::switch(request, INCLUDE_TIME)?.unwrap_or_else(|| kept.is_some_and(includes_time)) {
            config[INCLUDE_TIME] = true.into();
            if payload_at(&config, request.now_ms).as_str().len() > MAX_PAYLOAD {
                return Err(Invalid(format!(
                    "trigger_payload and its time must not be larger than {MAX_PAYLOAD} bytes"
                )));
            }
        }
        let skipped_before = kept.is_some_and(|current| self.skips_overlaps(current));
        if parameters::switch(request, SKIP_IF_RUNNING)?.unwrap_or(skipped_before) {
            config[SKIP_IF_RUNNING] = true.into();
        }
        Ok(config)
    }

    fn describe(&self, feed: &Feed, _public_url: &str) -> Parameters {
        let mut members = vec![
            ("name", json!(feed.trigger.name.as_str())),
            ("namespace", json!(feed.trigger.path.namespace.as_str())),
            ("payload", feed.config["payload"].clone()),
            (INCLUDE_TIME, feed.config[INCLUDE_TIME].clone()),
            (SKIP_IF_RUNNING, feed.config[SKIP_IF_RUNNING].clone()),
        ];
        if let Ok(timing) = timing_of(&feed.config) {
            let zone = timing.kind.zone();
            members.push(("strict", json!(timing.strict)));
            members.push(("startDate", json!(timing.start.map(|date| date.into_parameter(&zone)))));
            members.push(("stopDate", json!(timing.stop.map(|date| date.into_parameter(&zone)))));
            members.extend(match timing.kind {
                Kind::Cron { pattern, shorthand, dialect, timezone, max_fires } => {
                    vec![
                        ("cron", json!(shorthand.unwrap_or(pattern))),
                        ("cronDialect", json!(dialect)),
                        ("timezone", json!(timezone)),
                        ("maxTriggers", json!(max_fires)),
                    ]
                }
                Kind::Interval { minutes, timezone } => {
                    vec![("minutes", json!(minutes)), ("timezone", json!(timezone))]
                }
                Kind::Once { date, delete, timezone } => vec![
                    ("date", date.into_parameter(&zone)),
                    ("deleteAfterFire", json!(delete)),
                    ("timezone", json!(timezone)),
                ],
            });
        }
        members.into_iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| (name.into(), value)).collect()
    }

    fn created(&self, feed: &Feed, _public_url: &str) -> Parameters {
        let Ok(timing) = timing_of(&feed.config) else { return Parameters::new() };
        let Ok(ticks) = Ticks::of(&timing) else { return Parameters::new() };
        let (zone, mut warnings) = (timing.kind.zone(), Vec::new());
        if let Kind::Cron { pattern, dialect, .. } = &timing.kind {
            warnings.extend(whisp_cron::month_warning(pattern).filter(|_| dialect.is_none()));
        }
        let limit = self.max_fires(&feed.config).and_then(|limit| usize::try_from(limit).ok());
        let fires: Vec<String> = std::iter::successors(ticks.after(timing.configured_ms), |tick| ticks.after(*tick))
            .take(limit.map_or(NEXT_FIRES, |limit| limit.min(NEXT_FIRES)))
            .map(|tick| date::display_in(tick, &zone))
            .collect();
        if fires.is_empty() {
            let name = if matches!(timing.kind, Kind::Once { .. }) { "date" } else { "stopDate" };
            warnings.push(format!("the alarm has no fire left and will be disabled. Set a later {name}"));
        }
        let warnings = (!warnings.is_empty()).then(|| ("warnings".to_owned(), warnings.into()));
        warnings.into_iter().chain([("nextFires".to_owned(), fires.into())]).collect()
    }

    fn secrets(&self, _config: &Value) -> Vec<String> {
        Vec::new()
    }

    fn max_fires(&self, config: &Value) -> Option<u64> {
        match timing_of(config).ok()? {
            // As in OpenWhisk, a stop date that an UPDATE adds replaces the limit.
            Timing { kind: Kind::Cron { max_fires, .. }, stop: None, .. } => max_fires,
            _ => None,
        }
    }

    fn skips_overlaps(&self, config: &Value) -> bool {
        config[SKIP_IF_RUNNING] == true
    }
}

impl Schedule for Alarms {
    fn next(&self, feed: &Feed, after_ms: u64) -> Result<u64, End> {
        let timing = timing_of(&feed.config).map_err(|cause| timing::initialization_error(&cause))?;
        let ticks = Ticks::of(&timing).map_err(|Invalid(cause)| timing::initialization_error(&cause))?;
        ticks.after(after_ms).ok_or_else(|| ticks.end())
    }

    fn due(&self, feed: &Feed, after_ms: u64, now_ms: u64) -> (Vec<Event>, u64) {
        // `next` disables a feed whose configuration is unusable.
        let Ok(timing) = timing_of(&feed.config) else { return (Vec::new(), after_ms) };
        let Ok(ticks) = Ticks::of(&timing) else { return (Vec::new(), after_ms) };
        ticks.due(|tick_ms| payload_at(&feed.config, tick_ms), after_ms, now_ms)
    }

    fn repeats(&self, feed: &Feed) -> bool {
        !matches!(timing_of(&feed.config), Ok(Timing { kind: Kind::Once { .. }, .. }))
    }
}

/// The payload of the tick that is planned for `tick_ms`.
pub(crate) fn payload_at(config: &Value, tick_ms: u64) -> RawJson {
    let mut payload = config["payload"].clone();
    if let Some(members) = payload.as_object_mut().filter(|_| includes_time(config)) {
        members.insert(SCHEDULED_TIME.to_owned(), date::display_in(tick_ms, &TimeZone::UTC).into());
    }
    RawJson::checked(&payload.to_string())
}

/// The planned time in the `payload` of a tick, in ISO 8601.
pub fn scheduled_time(payload: &RawJson) -> Option<String> {
    payload.read::<Value>().ok()?[SCHEDULED_TIME].as_str().map(str::to_owned)
}

/// An app's schedule always does.
fn includes_time(config: &Value) -> bool {
    config[INCLUDE_TIME] == true || config.get("schedule").is_some()
}

/// The configuration of an alarm that ticks forever, by a valid pattern or macro of the standard dialect.
pub(crate) fn standard_cron(cron: &str, timezone: Option<&str>, now_ms: u64) -> Value {
    let kind = Kind::Cron {
        pattern: whisp_cron::expand(cron).unwrap_or(cron).to_owned(),
        shorthand: None,
        dialect: Some(CronDialect::Standard),
        timezone: timezone.map(str::to_owned),
        max_fires: None,
    };
    let timing = Timing { kind, start: None, stop: None, strict: false, configured_ms: now_ms };
    json!({ "payload": {}, "timing": timing })
}

fn timing_of(config: &Value) -> Result<Timing, String> {
    Timing::deserialize(&config["timing"]).map_err(|error| format!("the stored alarm is unreadable: {error}"))
}
