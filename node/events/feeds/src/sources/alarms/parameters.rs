//! Validates CREATE and UPDATE, with OpenWhisk's messages and in its order.

use jiff::tz::TimeZone;
use serde_json::{Value, json};
use whisp_cron::{CronDialect, shorten};

use super::{
    INCLUDE_TIME, SKIP_IF_RUNNING,
    date::Date,
    timing::{DeleteAfterFire, Kind, MINUTE_MS, Ticks, Timing, compile},
};
use crate::source::{Invalid, MAX_PAYLOAD, Request};

/// The first tick of an interval without `startDate` comes this long after CREATE.
const DEFAULT_DELAY_MS: u64 = MINUTE_MS / 2;
/// Ten years.
const MAX_MINUTES: u64 = 5_256_000;

/// With the timing that it `replaces`, an interval keeps its rhythm, the start may have passed, and so may another date that
/// is unchanged.
pub(super) fn create(request: &Request<'_>, replaces: Option<&Timing>) -> Result<Timing, Invalid> {
    let timezone = given(request, "timezone").map(text);
    let zone = &zone_named(timezone.as_deref())?;
    let unchanged = |value: &Value, date: Option<&Date>| {
        Date::parse_again(value, zone, date).filter(|new| date.is_some_and(|it| it.ms == new.ms))
    };
    let required = |name, feed| {
        given(request, name).ok_or_else(|| Invalid(format!("{feed} trigger feed is missing the {name} parameter")))
    };
    let timing = |kind| Timing { kind, start: None, stop: None, strict: false, configured_ms: request.now_ms };
    let mut timing = match request.action {
        "alarms/once" => {
            let value = required("date", "alarms once")?;
            let kept = replaces.and_then(|old| {
                if let Kind::Once { date, .. } = &old.kind { unchanged(value, Some(date)) } else { None }
            });
            let date = kept.map_or_else(|| future_date(request, "date", value, zone, None), Ok)?;
            let delete = given(request, "deleteAfterFire").map(delete_after_fire).transpose()?;
            return Ok(timing(Kind::Once { date, delete, timezone }));
        }
        "alarms/interval" => {
            let minutes = minutes(required("minutes", "interval")?)?;
            let ms = request.now_ms + DEFAULT_DELAY_MS;
            let kept = replaces.and_then(|old| old.start.clone()).filter(|start| start.ms <= ms);
            let start = kept.unwrap_or(Date { given: json!(ms), ms, is_local: false });
            Timing { start: Some(start), ..timing(Kind::Interval { minutes, timezone }) }
        }
        _ => {
            let (pattern, shorthand) = expanded(required("cron", "alarms")?);
            let dialect = given(request, "cronDialect").map(cron_dialect).transpose()?;
            compile(&pattern, dialect, timezone.as_deref())?;
            check_granularity(request)?;
            let kind = Kind::Cron { pattern, shorthand, dialect, timezone, max_fires: max_fires(request)? };
            Timing { strict: strict(request).unwrap_or(false), ..timing(kind) }
        }
    };
    if let Some(start) = given(request, "startDate") {
        let passed = replaces.and_then(|old| Date::parse_again(start, zone, old.start.as_ref()));
        timing.start = Some(passed.map_or_else(|| future_date(request, "startDate", start, zone, None), Ok)?);
    }
    if let Some(stop) = given(request, "stopDate") {
        if given(request, "maxTriggers").is_some() {
            return Err(invalid(match timing.kind {
                Kind::Interval { .. } => "maxTriggers is not supported for the interval trigger feed",
                _ => "maxTriggers is not allowed when the stopDate parameter is specified",
            }));
        }
        let is_after_start = |stop: &Date| timing.start.as_ref().is_none_or(|start| start.ms < stop.ms);
        if let Some(kept) = replaces.and_then(|old| unchanged(stop, old.stop.as_ref())).filter(is_after_start) {
            return Ok(Timing { stop: Some(kept), ..timing });
        }
        timing.stop = Some(stop_date(request, stop, &timing, replaces.and_then(|old| old.stop.as_ref()))?);
        if Ticks::of(&timing)?.after(request.now_ms).is_none() {
            return Err(invalid("the first scheduled trigger fire is not until after the stop date"));
        }
    }
    Ok(timing)
}

/// The stored kind decides which parameters apply, whichever of the three actions is invoked.
pub(super) fn update(request: &Request<'_>, mut timing: Timing) -> Result<Timing, Invalid> {
    let mut is_updated = switch(request, INCLUDE_TIME)?.is_some() || switch(request, SKIP_IF_RUNNING)?.is_some();
    let mut changed = |name| given(request, name).inspect(|_| is_updated = true);
    let mut new_strict = None;
    changed("trigger_payload");
    let date_ms = if let Kind::Once { date, .. } = &timing.kind { Some(date.ms) } else { None };
    if let Some(value) = changed("timezone") {
        move_to_zone(&mut timing, text(value))?;
    }
    let zone = &timing.kind.zone();
    match &mut timing.kind {
        Kind::Once { date, delete, .. } => {
            if let Some(value) = changed("date") {
                *date = future_date(request, "date", value, zone, Some(date))?;
            } else if date_ms != Some(date.ms) {
                // The new zone may have moved it into the past.
                future_date(request, "date", &date.given, zone, None)?;
            }
            // OpenWhisk ignores the boolean `false` here, although the CLI sends it for `-p deleteAfterFire false`.
            if request.parameters.get("deleteAfterFire") == Some(&Value::Bool(false)) {
                *delete = Some(DeleteAfterFire::False);
                return Ok(Timing { configured_ms: request.now_ms, ..timing });
            }
            if let Some(value) = changed("deleteAfterFire") {
                *delete = Some(delete_after_fire(value)?);
            }
        }
        Kind::Interval { minutes: current, .. } => {
            if let Some(value) = changed("minutes") {
                *current = minutes(value)?;
            }
        }
        Kind::Cron { pattern, shorthand, dialect, timezone, .. } => {
            if let Some(value) = changed("cron") {
                (*pattern, *shorthand) = expanded(value);
            }
            if let Some(value) = changed("cronDialect") {
                *dialect = Some(cron_dialect(value)?);
            }
            compile(pattern, *dialect, timezone.as_deref())?;
            check_granularity(request)?;
            new_strict = strict(request);
        }
    }
    if !matches!(timing.kind, Kind::Once { .. }) {
        if let Some(start) = changed("startDate") {
            timing.start = Some(future_date(request, "startDate", start, zone, timing.start.as_ref())?);
        }
        if let Some(stop) = changed("stopDate") {
            timing.stop = Some(stop_date(request, stop, &timing, timing.stop.as_ref())?);
        } else if let (Some(start), Some(stop)) = (&timing.start, &timing.stop)
            && start.ms >= stop.ms
        {
            let (start, stop) = (text(&start.given), text(&stop.given));
            return Err(Invalid(format!(
                "startDate parameter '{start}' must be less than the stopDate parameter '{stop}'"
            )));
        }
    }
    if !is_updated && new_strict.is_none() {
        return Err(invalid("no updatable parameters were specified"));
    }
    Ok(Timing { strict: new_strict.unwrap_or(timing.strict), configured_ms: request.now_ms, ..timing })
}

/// Sets the zone of an alarm, and reads the dates that follow it again.
fn move_to_zone(timing: &mut Timing, name: String) -> Result<(), Invalid> {
    let zone = zone_named(Some(&name))?;
    let (timezone, only_date) = match &mut timing.kind {
        Kind::Cron { timezone, .. } | Kind::Interval { timezone, .. } => (timezone, None),
        Kind::Once { timezone, date, .. } => (timezone, Some(date)),
    };
    *timezone = Some(name);
    for date in only_date.into_iter().chain(&mut timing.start).chain(&mut timing.stop) {
        if let Some(moved) = Date::parse_again(&date.given, &zone, Some(date)) {
            *date = moved;
        }
    }
    Ok(())
}

fn zone_named(name: Option<&str>) -> Result<TimeZone, Invalid> {
    whisp_cron::known_time_zone(name).map_err(Invalid)
}

/// The object to fire the trigger with. Any other value becomes its member `payload`.
pub(super) fn payload(request: &Request<'_>) -> Result<Option<Value>, Invalid> {
    let payload = match given(request, "trigger_payload") {
        None => return Ok(None),
        Some(object @ Value::Object(_)) => object.clone(),
        Some(other) => json!({ "payload": other }),
    };
    if payload.to_string().len() > MAX_PAYLOAD {
        return Err(Invalid(format!("the trigger_payload parameter must not be larger than {MAX_PAYLOAD} bytes")));
    }
    Ok(Some(payload))
}

pub(super) fn switch(request: &Request<'_>, name: &str) -> Result<Option<bool>, Invalid> {
    let Some(value) = request.parameters.get(name).filter(|value| !value.is_null()) else { return Ok(None) };
    text(value).parse().map(Some).map_err(|_| Invalid(format!("{name} parameter must be one of [false, true].")))
}

/// The parameter `name`, unless it is falsy in JavaScript.
fn given<'a>(request: &Request<'a>, name: &str) -> Option<&'a Value> {
    request.parameters.get(name).filter(|value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        _ => true,
    })
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn invalid(message: &str) -> Invalid {
    Invalid(message.to_owned())
}

/// A whole number, also in a string. It saturates.
fn integer(value: &Value) -> Option<i64> {
    let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok())?;
    (number.fract() == 0.0).then_some(number as i64)
}

/// The pattern of the parameter `cron`, and the macro if it is one.
fn expanded(value: &Value) -> (String, Option<String>) {
    let given = text(value);
    match whisp_cron::expand(&given) {
        Some(pattern) => (pattern.to_owned(), Some(given)),
        None => (given, None),
    }
}

fn cron_dialect(value: &Value) -> Result<CronDialect, Invalid> {
    match text(value).trim().to_ascii_lowercase().as_str() {
        "openwhisk" => Ok(CronDialect::OpenWhisk),
        "standard" => Ok(CronDialect::Standard),
        _ => Err(invalid("cronDialect parameter must be one of [openwhisk, standard].")),
    }
}

/// As in OpenWhisk, `limitCronFields` is not stored, and applies only to the pattern of the same request.
fn check_granularity(request: &Request<'_>) -> Result<(), Invalid> {
    let is_limited = given(request, "limitCronFields").is_some_and(|value| !text(value).eq_ignore_ascii_case("false"));
    if is_limited && given(request, "cron").is_some_and(|pattern| whisp_cron::has_seconds(&text(pattern))) {
        return Err(invalid("cron pattern is limited to 5 fields with 1 minute as the finest granularity"));
    }
    Ok(())
}

fn minutes(value: &Value) -> Result<u64, Invalid> {
    let minutes = integer(value).ok_or_else(|| invalid("the minutes parameter must be an integer"))?;
    match u64::try_from(minutes) {
        Ok(0) | Err(_) => Err(invalid("the minutes parameter must be an integer greater than zero")),
        Ok(minutes @ ..=MAX_MINUTES) => Ok(minutes),
        Ok(_) => Err(Invalid(format!("the minutes parameter must not be greater than {MAX_MINUTES}"))),
    }
}

/// `None` stands for no limit, which OpenWhisk writes as -1.
fn max_fires(request: &Request<'_>) -> Result<Option<u64>, Invalid> {
    let Some(value) = given(request, "maxTriggers") else { return Ok(None) };
    let limit = integer(value).ok_or_else(|| invalid("the maxTriggers parameter must be an integer"))?;
    Ok(u64::try_from(limit).ok().filter(|limit| *limit > 0))
}

fn strict(request: &Request<'_>) -> Option<bool> {
    request.parameters.get("strict").map(|value| text(value).eq_ignore_ascii_case("true"))
}

fn delete_after_fire(value: &Value) -> Result<DeleteAfterFire, Invalid> {
    match text(value).trim().to_ascii_lowercase().as_str() {
        "false" => Ok(DeleteAfterFire::False),
        "true" => Ok(DeleteAfterFire::True),
        "rules" => Ok(DeleteAfterFire::Rules),
        _ => Err(invalid("deleteAfterFire parameter must be one of [false, true, rules].")),
    }
}

fn future_date(
    request: &Request<'_>,
    name: &str,
    value: &Value,
    zone: &TimeZone,
    stored: Option<&Date>,
) -> Result<Date, Invalid> {
    let problem = match Date::parse_again(value, zone, stored) {
        Some(date) if date.ms > request.now_ms => return Ok(date),
        Some(_) => "must be in the future",
        None => "is not a valid Date",
    };
    Err(Invalid(format!("{name} parameter '{}' {problem}", shorten(&text(value)))))
}

fn stop_date(request: &Request<'_>, value: &Value, timing: &Timing, stored: Option<&Date>) -> Result<Date, Invalid> {
    let stop = future_date(request, "stopDate", value, &timing.kind.zone(), stored)?;
    match &timing.start {
        Some(start) if stop.ms <= start.ms => {
            let (start, stop) = (text(&start.given), text(value));
            Err(Invalid(format!("stopDate parameter '{stop}' must be greater than the startDate parameter '{start}'")))
        }
        _ => Ok(stop),
    }
}
