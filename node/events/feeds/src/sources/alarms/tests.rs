//! Alarms in simulated time.

mod readable;
mod zones;

use jiff::{Timestamp, tz::TimeZone};
use proptest::prelude::*;
use protocol::FullyQualifiedName;

use super::{timing::MINUTE_MS, *};
use crate::source::{MAX_BATCH_BYTES, MAX_BATCH_EVENTS, MAX_PAYLOAD};

/// A Tuesday, and the time of every CREATE.
const NOW: &str = "2030-01-01";
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// Changes by an hour, by half an hour, at midnight and by two hours.
const ZONES: [&str; 5] =
    ["Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "America/Havana", "Antarctica/Troll"];

fn ms(text: &str) -> u64 {
    date::Date::parse(&json!(text), &TimeZone::UTC).unwrap_or_else(|| panic!("{text} is no date")).ms
}

fn times(texts: &str) -> Vec<u64> {
    texts.split(' ').map(ms).collect()
}

fn configure(action: &str, current: Option<&Feed>, parameters: &Value, now: &str) -> Result<Feed, String> {
    let trigger = FullyQualifiedName::parse("/guest/tick").unwrap();
    let config = Alarms.configure(&Request {
        action: &format!("alarms/{action}"),
        trigger: &trigger,
        id: "id",
        parameters: parameters.as_object().unwrap(),
        current: current.map(|feed| &feed.config),
        public_url: "",
        now_ms: ms(now),
    });
    config.map(|config| Feed { trigger, id: "id".into(), config }).map_err(|Invalid(text)| text)
}

fn create(action: &str, parameters: Value) -> Feed {
    configure(action, None, &parameters, NOW).unwrap()
}

fn update(feed: &Feed, parameters: Value) -> Result<Feed, String> {
    configure("alarm", Some(feed), &parameters, NOW)
}

fn read(feed: &Feed) -> Value {
    Alarms.describe(feed, "").into()
}

fn ticks(feed: &Feed, after_ms: u64) -> impl Iterator<Item = u64> {
    std::iter::successors(Alarms.next(feed, after_ms).ok(), |tick| Alarms.next(feed, *tick).ok())
}

fn disabled(reason: &str) -> Result<u64, End> {
    Err(End::Disable(format!("Automatically disabled after {reason}")))
}

#[test]
fn a_replacement_resets_what_it_omits_but_keeps_the_rhythm_and_accepts_dates_that_have_passed() {
    let replace = |action: &str, feed: &Feed, mut parameters: Value| {
        parameters["replace"] = true.into();
        configure(action, Some(feed), &parameters, "2030-02-01")
    };
    let daily = create("interval", json!({ "minutes": 1440, "trigger_payload": { "a": 1 }, "stopDate": "2031-01-01" }));
    let replaced = replace("interval", &daily, json!({ "minutes": 1440 })).unwrap();
    assert_eq!(Alarms.next(&replaced, ms("2032-01-01")), Ok(ms("2032-01-01") + MINUTE_MS / 2));
    assert_eq!(read(&replaced)["payload"], json!({ "payload": "" }));

    let dates = json!({ "cron": "0 0 * * *", "startDate": "2030-01-02", "stopDate": "2030-01-09" });
    assert!(replace("alarm", &create("alarm", dates.clone()), dates).is_ok());
    let once = create("once", json!({ "date": "2030-01-02" }));
    assert!(replace("once", &once, json!({ "date": "2030-01-02" })).is_ok());
    assert!(replace("once", &once, json!({ "date": "2030-01-03" })).is_err_and(|it| it.contains("in the future")));
}

/// The expected times were computed with `cron` 1.8.2.
#[test]
fn patterns_mean_what_they_mean_in_openwhisk() {
    for (pattern, expected) in [
        ("0 0 1 0 *", "2031-01-01 2032-01-01 2033-01-01 2034-01-01"),
        ("0 0 1 11 *", "2030-12-01 2031-12-01 2032-12-01 2033-12-01"),
        ("0 0 1 */5 *", "2030-06-01 2030-11-01 2031-01-01 2031-06-01"),
        ("0 0 1 2/4 *", "2030-03-01 2030-07-01 2030-11-01 2031-03-01"),
        ("0 0 1 Feb-MAR,dec *", "2030-02-01 2030-03-01 2030-12-01 2031-02-01"),
        ("0 0 13 * 5", "2030-01-04 2030-01-11 2030-01-13 2030-01-18"),
        ("0 0 1-31 * fri", "2030-01-04 2030-01-11 2030-01-18 2030-01-25"),
        ("0 0 13 * 0-6", "2030-01-13 2030-02-13 2030-03-13 2030-04-13"),
        ("0 0 */10 * mon", "2030-01-07 2030-01-11 2030-01-14 2030-01-21"),
        ("0 0 * * 1/2", "2030-01-02 2030-01-04 2030-01-07 2030-01-09"),
        ("0 0 * * */3", "2030-01-02 2030-01-05 2030-01-06 2030-01-09"),
        ("*/20 1 2 * * *", "2030-01-01T02:01 2030-01-01T02:01:20 2030-01-01T02:01:40 2030-01-02T02:01"),
        ("50/5 9-17/8 * * *", "2030-01-01T09:50 2030-01-01T09:55 2030-01-01T17:50 2030-01-01T17:55"),
        ("0 0 29 1 *", "2032-02-29 2036-02-29 2040-02-29 2044-02-29"),
        ("0 0 31 * *", "2030-01-31 2030-03-31 2030-05-31 2030-07-31"),
    ] {
        let feed = create("alarm", json!({ "cron": pattern }));
        assert_eq!(ticks(&feed, ms(NOW)).take(4).collect::<Vec<_>>(), times(expected), "{pattern}");
    }
}

#[test]
fn invalid_and_impossible_patterns_are_refused() {
    let invalid = "0 0 1 12 *|0 0 * * 7|* * * *|* * * * * * *|*/0 * * * *|5-3 * * * *|/5 * * * *|1* * * * *|0 0 L * *|\
                   0 0 ? * *|0 0 * * 5#2|@reboot|0 0 0 * *|1,,2 * * * *|+1 * * * *|60 * * * *|0 0 * * monday";
    // OpenWhisk accepts these, and fires on 1 February, on 1 April and June, only on Friday, and in minute 1.
    let misread = "0 0 30 feb *|0 0 31 3,5 *|0 0 * * fri-sun|mon * * * *";
    for pattern in invalid.split('|').chain(misread.split('|')) {
        let error = configure("alarm", None, &json!({ "cron": pattern }), NOW).err().unwrap();
        assert!(error.starts_with(&format!("cron pattern '{pattern}' is not valid: ")), "{error}");
    }
    let long = configure("alarm", None, &json!({ "cron": "1,".repeat(500) + "1 * * * *" }), NOW).err().unwrap();
    assert!(long.contains("…' is not valid: it is longer than 1000 bytes") && long.len() < 350, "{long}");
    // 2100 is no leap year.
    assert_eq!(
        Alarms.next(&create("alarm", json!({ "cron": "0 0 29 feb *" })), ms("2096-03-01")),
        Ok(ms("2104-02-29"))
    );
}

#[test]
fn create_reports_the_first_problem_in_openwhisks_words() {
    let (cron, past, day2, day3) = ("* * * * *", "2029-12-31", "2030-01-02", "2030-01-03");
    #[rustfmt::skip]
    let cases = [
        ("once", json!({ "deleteAfterFire": "x" }), "alarms once trigger feed is missing the date parameter"),
        ("once", json!({ "date": "tomorrow", "deleteAfterFire": "x" }), "date parameter 'tomorrow' is not a valid Date"),
        ("once", json!({ "date": u64::MAX }), "date parameter '18446744073709551615' is not a valid Date"),
        ("once", json!({ "date": -5 }), "date parameter '-5' must be in the future"),
        ("once", json!({ "date": NOW }), "date parameter '2030-01-01' must be in the future"),
        ("once", json!({ "date": day2, "deleteAfterFire": "x" }), "deleteAfterFire parameter must be one of [false, true, rules]."),
        ("interval", json!({ "minutes": 0 }), "interval trigger feed is missing the minutes parameter"),
        ("interval", json!({ "minutes": 1.5 }), "the minutes parameter must be an integer"),
        ("interval", json!({ "minutes": "five" }), "the minutes parameter must be an integer"),
        ("interval", json!({ "minutes": "0" }), "the minutes parameter must be an integer greater than zero"),
        ("interval", json!({ "minutes": -1, "startDate": past }), "the minutes parameter must be an integer greater than zero"),
        ("interval", json!({ "minutes": 1e30 }), "the minutes parameter must not be greater than 5256000"),
        ("interval", json!({ "minutes": 1, "maxTriggers": 1, "stopDate": past }), "maxTriggers is not supported for the interval trigger feed"),
        ("alarm", json!({ "cron": "" }), "alarms trigger feed is missing the cron parameter"),
        ("alarm", json!({ "cron": 5 }), "cron pattern '5' is not valid: it needs 5 or 6 fields and has 1. Write '[second] minute hour day-of-month month day-of-week', such as '0 9 * * mon-fri', or a macro such as @daily"),
        ("alarm", json!({ "cron": cron, "cronDialect": "quartz" }), "cronDialect parameter must be one of [openwhisk, standard]."),
        ("alarm", json!({ "cron": "x", "timezone": "Mars/Olympus" }), "Invalid timezone. Use an IANA name such as Europe/Berlin, not 'Mars/Olympus'"),
        ("alarm", json!({ "cron": cron, "timezone": "Etc/Unknown" }), "Invalid timezone. Use an IANA name such as Europe/Berlin, not 'Etc/Unknown'"),
        ("alarm", json!({ "cron": cron, "maxTriggers": "many" }), "the maxTriggers parameter must be an integer"),
        ("alarm", json!({ "cron": cron, "startDate": past, "stopDate": "x" }), "startDate parameter '2029-12-31' must be in the future"),
        ("alarm", json!({ "cron": cron, "maxTriggers": 1, "stopDate": day2 }), "maxTriggers is not allowed when the stopDate parameter is specified"),
        ("alarm", json!({ "cron": cron, "startDate": day2, "stopDate": day2 }), "stopDate parameter '2030-01-02' must be greater than the startDate parameter '2030-01-02'"),
        ("alarm", json!({ "cron": "0 0 4 * *", "stopDate": day3 }), "the first scheduled trigger fire is not until after the stop date"),
        ("alarm", json!({ "cron": cron, "trigger_payload": "x".repeat(MAX_PAYLOAD) }), "the trigger_payload parameter must not be larger than 900000 bytes"),
    ];
    for (action, parameters, expected) in cases {
        assert_eq!(configure(action, None, &parameters, NOW).err().as_deref(), Some(expected));
    }
}

#[test]
fn dates_are_accepted_in_several_formats() {
    let texts = "2030-06-01T10:00:00.000Z|2030-06-01T12:00+02:00|2030-06-01 10:00|2030-06-01T19:00[Asia/Tokyo]|\
                 Sat, 01 Jun 2030 10:00:00 GMT";
    for date in texts.split('|').map(Value::from).chain([json!(1_906_538_400_000_u64)]) {
        assert_eq!(Alarms.next(&create("once", json!({ "date": date })), 0), Ok(1_906_538_400_000), "{date}");
    }
}

#[test]
fn read_has_openwhisks_members_and_update_changes_only_those_given() {
    let alarm = create("alarm", json!({ "cron": "0 9 * * *", "stopDate": "2030-02-01", "authKey": "secret" }));
    let mut expected = json!({
        "name": "tick", "namespace": "guest", "payload": { "payload": "" }, "strict": false,
        "cron": "0 9 * * *", "stopDate": "2030-02-01",
    });
    assert_eq!(read(&alarm), expected);
    let alarm = update(&alarm, json!({ "timezone": "Asia/Tokyo", "trigger_payload": { "a": 1 } })).unwrap();
    let alarm = update(&alarm, json!({ "strict": "True", "trigger_payload": "" })).unwrap();
    (expected["timezone"], expected["payload"], expected["strict"]) =
        (json!("Asia/Tokyo"), json!({ "a": 1 }), json!(true));
    assert_eq!(read(&alarm), expected);
    assert_eq!(Alarms.next(&alarm, ms(NOW)), Ok(ms("2030-01-02")));

    assert_eq!(update(&alarm, json!({ "minutes": 1 })).err().unwrap(), "no updatable parameters were specified");
    assert!(update(&alarm, json!({ "cron": "x" })).err().unwrap().starts_with("cron pattern 'x' is not valid: "));
    assert_eq!(
        update(&alarm, json!({ "startDate": "2030-02-01" })).err().unwrap(),
        "startDate parameter '2030-02-01' must be less than the stopDate parameter '2030-02-01'"
    );

    let once = create("once", json!({ "date": "2030-01-02", "deleteAfterFire": " Rules", "trigger_payload": "hi" }));
    let expected = json!({
        "name": "tick", "namespace": "guest", "payload": { "payload": "hi" }, "strict": false,
        "date": "2030-01-02", "deleteAfterFire": "rules",
    });
    assert_eq!(read(&once), expected);
    assert_eq!(read(&update(&once, json!({ "deleteAfterFire": false })).unwrap())["deleteAfterFire"], "false");
    assert!(update(&once, json!({ "startDate": "2030-01-03" })).is_err());

    let interval = read(&update(&create("interval", json!({ "minutes": "5" })), json!({ "minutes": 2 })).unwrap());
    assert_eq!((&interval["minutes"], &interval["startDate"]), (&json!(2), &json!(ms(NOW) + 30_000)));
}

#[test]
fn start_and_stop_are_inclusive_and_each_end_has_its_reason() {
    let (start, stop) = ("2030-01-02T00:00", "2030-01-02T00:20");
    let all = times("2030-01-02T00:00 2030-01-02T00:10 2030-01-02T00:20");
    for (action, reason) in [("alarm", "cron"), ("interval", "interval")] {
        let feed =
            create(action, json!({ "cron": "*/10 * * * *", "minutes": 10, "startDate": start, "stopDate": stop }));
        assert_eq!(ticks(&feed, ms(NOW)).collect::<Vec<_>>(), all);
        assert_eq!(Alarms.next(&feed, all[0] + 1234), Ok(all[1]));
        assert_eq!(Alarms.next(&feed, all[2]), disabled(&format!("firing last scheduled {reason} trigger")));
        let late = configure(action, Some(&feed), &json!({ "trigger_payload": "x" }), "2030-01-03").unwrap();
        let expired = disabled("receiving error on trigger initialization: the stop date has expired");
        assert_eq!(Alarms.next(&late, ms("2030-01-03")), expired);
    }
    for (delete, end) in [
        (json!(null), disabled("firing once")),
        (json!(true), Err(End::DeleteTrigger)),
        (json!("rules"), Err(End::DeleteTriggerAndRules)),
    ] {
        assert_eq!(Alarms.next(&create("once", json!({ "date": start, "deleteAfterFire": delete })), all[0]), end);
    }
    let limit = |action, limit: Value| {
        Alarms.max_fires(&create(action, json!({ "cron": "* * * * *", "minutes": 1, "maxTriggers": limit })).config)
    };
    assert_eq!(
        [limit("alarm", json!("3")), limit("alarm", json!(-1)), limit("interval", json!(3))],
        [Some(3), None, None]
    );
}

#[test]
fn clock_changes_neither_skip_nor_repeat_a_fixed_time() {
    // Berlin goes from 02:00 to 03:00 on 31 March, and from 03:00 back to 02:00 on 27 October.
    for (pattern, after, expected) in [
        ("30 2 * * *", "2030-03-30", "2030-03-30T02:30+01 2030-03-31T03:00+02 2030-04-01T02:30+02"),
        ("30 2,14 * * *", "2030-10-26T20:00", "2030-10-27T02:30+02 2030-10-27T14:30+01 2030-10-28T02:30+01"),
        ("30 * * * *", "2030-03-31T01:00+01", "2030-03-31T01:30+01 2030-03-31T03:30+02 2030-03-31T04:30+02"),
        ("30 * * * *", "2030-10-27T02:00+02", "2030-10-27T02:30+02 2030-10-27T02:30+01 2030-10-27T03:30+01"),
    ] {
        let feed = create("alarm", json!({ "cron": pattern, "timezone": "Europe/Berlin" }));
        assert_eq!(ticks(&feed, ms(after)).take(3).collect::<Vec<_>>(), times(expected), "{pattern} after {after}");
    }
}

#[test]
fn a_late_tick_has_its_planned_time_until_that_option_is_unset() {
    let due = |feed: &Feed| Alarms.due(feed, ms(NOW), ms("2030-01-01T03:07")).0;
    let feed = create("alarm", json!({ "cron": "0 4 * * *", "timezone": "Europe/Berlin", "includeTime": true }));
    let feed = update(&feed, json!({ "trigger_payload": { "job": 1 } })).unwrap();
    assert_eq!(due(&feed), [Event::Fire(json!({ "job": 1, "scheduledTime": "2030-01-01T03:00:00Z" }).into())]);
    assert!(update(&feed, json!({ "includeTime": "maybe" })).is_err());
    assert!(update(&feed, json!({ "trigger_payload": "x".repeat(MAX_PAYLOAD - 20) })).is_err());
    let feed = update(&feed, json!({ "includeTime": false })).unwrap();
    assert_eq!(due(&feed), [Event::Fire(json!({ "job": 1 }).into())]);
}

#[test]
fn skipping_stays_until_it_is_unset_or_a_replacement_omits_it() {
    let skips = |feed: &Feed| (Alarms.skips_overlaps(&feed.config), read(feed)["skipIfRunning"] == true);
    let plain = create("alarm", json!({ "cron": "@daily" }));
    let skipping = update(&plain, json!({ "skipIfRunning": true })).unwrap();
    assert_eq!([&plain, &skipping].map(skips), [(false, false), (true, true)]);
    for (parameters, expected) in [
        (json!({ "cron": "@hourly" }), true),
        (json!({ "skipIfRunning": false }), false),
        (json!({ "cron": "@daily", "replace": true }), false),
    ] {
        assert_eq!(skips(&update(&skipping, parameters).unwrap()), (expected, expected));
    }
    assert!(update(&plain, json!({ "skipIfRunning": "maybe" })).is_err_and(|it| it.starts_with("skipIfRunning")));
}

#[test]
fn a_long_outage_fires_only_the_latest_tick() {
    let fire = Event::Fire(json!({ "payload": "" }).into());
    let feed = create("alarm", json!({ "cron": "* * * * *" }));
    assert_eq!(Alarms.due(&feed, ms(NOW), ms("2030-01-01T00:11")), (vec![fire.clone(); 11], ms("2030-01-01T00:11")));

    let back = ms("2031-01-01T00:00:30");
    let gap = "Skipped the ticks from 2030-01-01T00:01:00Z until before 2031-01-01T00:00:00Z, because the schedule \
               was more than 10 minutes behind.";
    assert_eq!(Alarms.due(&feed, ms(NOW), back), (vec![Event::Gap(gap.into()), fire.clone()], back));

    for (action, mut parameters, now, gaps, latest) in [
        ("alarm", json!({ "cron": "0 3 * * *" }), "2030-01-01T03:20", 0, "2030-01-01T03:00:00Z"),
        ("alarm", json!({ "cron": "0 3 * * *" }), "2030-01-05T02:59:59", 1, "2030-01-04T03:00:00Z"),
        ("alarm", json!({ "cron": "0 3 * * *" }), "2030-01-05T03:00", 1, "2030-01-05T03:00:00Z"),
        ("alarm", json!({ "cron": "0 3 * * *", "stopDate": "2030-01-04" }), "2031-01-01", 1, "2030-01-03T03:00:00Z"),
        ("alarm", json!({ "cron": "0 0 29 feb *" }), "2041-01-01", 1, "2040-02-29T00:00:00Z"),
        (
            "interval",
            json!({ "minutes": 60, "startDate": "2030-01-02" }),
            "2030-01-03T05:59",
            1,
            "2030-01-03T05:00:00Z",
        ),
    ] {
        parameters["includeTime"] = true.into();
        let (events, position) = Alarms.due(&create(action, parameters), ms(NOW), ms(now));
        let times: Vec<_> = events.iter().filter_map(Event::payload).filter_map(scheduled_time).collect();
        assert_eq!((times, events.len(), position), (vec![latest.to_owned()], 1 + gaps, ms(now)));
    }

    let once = create("once", json!({ "date": "2030-01-02" }));
    assert_eq!(Alarms.due(&once, ms(NOW), back), (vec![fire], back));
    assert!(Alarms.repeats(&feed) && !Alarms.repeats(&once));
    // The clock of a new owner may be behind the position.
    assert_eq!(Alarms.due(&feed, back, back - 5000), (vec![], back));
}

#[test]
fn the_stored_form_stays_readable() {
    let stored = [
        r#"{"kind":{"cron":{"pattern":"0 9 * * *","timezone":"Asia/Tokyo","max_fires":3}},"strict":true,"configured_ms":1}"#,
        r#"{"kind":{"cron":{"pattern":"0 0 * * *","shorthand":"@daily","dialect":"standard"}},"configured_ms":1}"#,
        r#"{"kind":{"interval":{"minutes":5}},"start":{"given":7,"ms":7},"stop":{"given":9,"ms":9},"configured_ms":1}"#,
        r#"{"kind":{"once":{"date":{"given":"x","ms":7},"delete":"rules"}},"configured_ms":1}"#,
        r#"{"kind":{"once":{"date":{"given":"x","ms":7,"is_local":true},"timezone":"UTC"}},"configured_ms":1}"#,
    ];
    for text in stored {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Timing>(text).unwrap()).unwrap(), text);
    }
}

/// A zone, and the time of one of its clock changes.
fn clock_change() -> impl Strategy<Value = (&'static str, TimeZone, u64)> {
    (prop::sample::select(&ZONES[..]), 0..12_usize).prop_map(|(name, nth)| {
        let zone = whisp_cron::time_zone(Some(name)).unwrap();
        let change = zone.following(instant(ms(NOW))).nth(nth).unwrap().timestamp().as_millisecond();
        (name, zone, change as u64)
    })
}

fn instant(ms: u64) -> Timestamp {
    Timestamp::from_millisecond(ms as i64).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// The model reads the zone's clock every minute.
    #[test]
    fn ticks_around_a_clock_change_match_a_model(
        (name, zone, change) in clock_change(),
        minute in 0..60_i8,
        hours in prop::collection::btree_set(prop_oneof![0..5_i8, 0..24_i8], 1..4),
        step in prop::option::of(1..60_i8),
    ) {
        let list = hours.iter().map(i8::to_string).collect::<Vec<_>>().join(",");
        let minutes = step.map_or(minute.to_string(), |step| format!("*/{step}"));
        let feed = create("alarm", json!({ "cron": format!("{minutes} {list} * * *"), "timezone": name }));
        let matches = |time: jiff::civil::DateTime| {
            hours.contains(&time.hour()) && step.map_or(time.minute() == minute, |step| time.minute() % step == 0)
        };

        let (from, to) = (change - DAY_MS, change + DAY_MS);
        let (mut expected, mut latest) = (Vec::new(), zone.to_datetime(instant(from)));
        for time in (from + MINUTE_MS..=to).step_by(MINUTE_MS as usize) {
            let local = zone.to_datetime(instant(time));
            // A fixed time fires when the clock first reaches or passes it.
            let mut is_reached = false;
            while latest < local {
                latest += jiff::SignedDuration::from_mins(1);
                is_reached |= matches(latest);
            }
            let fires = if step.is_some() { matches(local) } else { is_reached };
            expected.extend(fires.then_some(time));
        }
        prop_assert_eq!(ticks(&feed, from).take_while(|tick| *tick <= to).collect::<Vec<_>>(), expected);
    }

    /// Owners run at arbitrary times, with clocks that may be behind each other.
    #[test]
    fn late_runs_fire_each_tick_once_in_bounded_batches(
        (name, _, change) in clock_change(),
        delays in prop::collection::vec(-5000..400_000_i64, 1..6),
        (period, padding) in prop_oneof![7 => Just((1, 0)), 1 => Just((30, 300_000))],
    ) {
        let parameters = json!({
            "cron": format!("*/{period} * * * * *"), "timezone": name, "trigger_payload": "x".repeat(padding),
        });
        let feed = create("alarm", parameters);
        let from = change - 5 * MINUTE_MS;
        let (mut now, mut latest, mut position, mut fires) = (from, from, from, 0);
        for delay in delays {
            now = now.saturating_add_signed(delay);
            latest = latest.max(now);
            while Alarms.next(&feed, position).unwrap() <= now {
                let (events, reached) = Alarms.due(&feed, position, now);
                let bytes = events.iter().map(|event| match event {
                    Event::Fire(payload) => payload.as_str().len(),
                    other => panic!("{other:?}"),
                });
                prop_assert!(bytes.sum::<usize>() <= MAX_BATCH_BYTES && events.len() <= MAX_BATCH_EVENTS);
                prop_assert!(reached > position);
                (position, fires) = (reached, fires + events.len() as u64);
            }
        }
        prop_assert_eq!(fires, (latest - from) / (period * 1000));
    }

    #[test]
    fn a_pattern_is_accepted_exactly_if_its_date_exists(day in 28..=31_i8, month in 0..12_i8) {
        let feed = configure("alarm", None, &json!({ "cron": format!("0 0 {day} {month} *") }), NOW);
        let first = (2030..2034).find_map(|year| jiff::civil::Date::new(year, month + 1, day).ok());
        let next = feed.ok().map(|feed| Alarms.next(&feed, ms(NOW)).unwrap());
        prop_assert_eq!(next, first.map(|date| ms(&date.to_string())));
    }
}
