//! Dates and the alarm's time zone.

use super::*;

const NINE: &str = "2030-06-01T09:00:00";
const NOON: &str = "2030-06-01T12:00:00";

/// Each kind of alarm in Berlin, with its number of hourly ticks from [`NINE`].
fn alarms() -> [(&'static str, Value, usize); 3] {
    let timezone = "Europe/Berlin";
    [
        ("once", json!({ "date": NINE, "timezone": timezone }), 1),
        ("interval", json!({ "minutes": 60, "startDate": NINE, "stopDate": NOON, "timezone": timezone }), 4),
        ("alarm", json!({ "cron": "0 * * * *", "startDate": NINE, "stopDate": NOON, "timezone": timezone }), 4),
    ]
}

/// The first tick, and the number of ticks.
fn span(feed: &Feed) -> (u64, usize) {
    (Alarms.next(feed, ms(NOW)).unwrap(), ticks(feed, ms(NOW)).count())
}

#[test]
fn a_date_without_an_offset_follows_the_zone() {
    for (action, parameters, count) in alarms() {
        let berlin = create(action, parameters);
        assert_eq!(span(&berlin), (ms("2030-06-01T07:00Z"), count), "{action}");
        assert_eq!(read(&berlin)["timezone"], "Europe/Berlin");
        let tokyo = update(&berlin, json!({ "timezone": "Asia/Tokyo" })).unwrap();
        assert_eq!(span(&tokyo), (ms("2030-06-01T00:00Z"), count), "{action}");
        let later = update(&tokyo, json!({ "date": NOON, "startDate": "2030-06-01T11:00" })).unwrap();
        assert_eq!(span(&later).0, ms(if action == "once" { "2030-06-01T03:00Z" } else { "2030-06-01T02:00Z" }));
        assert!(update(&berlin, json!({ "timezone": "Berlin" })).is_err_and(|it| it.contains("IANA name")));
    }
}

#[test]
fn a_date_with_an_offset_ignores_the_zone() {
    let utc = ms(NINE);
    for date in [json!("2030-06-01T09:00Z"), json!("Sat, 1 Jun 2030 09:00:00 +0000"), json!(utc)] {
        assert_eq!(span(&create("once", json!({ "date": date, "timezone": "Asia/Tokyo" }))), (utc, 1), "{date}");
    }
}

#[test]
fn a_zone_does_not_move_the_only_fire_into_the_past() {
    let soon = create("once", json!({ "date": "2030-01-01T01:00" }));
    assert!(update(&soon, json!({ "timezone": "Asia/Tokyo" })).is_err_and(|it| it.contains("in the future")));
}

#[test]
fn an_alarm_of_an_earlier_release_keeps_its_times() {
    let [nine, noon] = [NINE, NOON].map(|text| json!({ "given": text, "ms": ms(text) }));
    let cron = json!({ "cron": { "pattern": "0 * * * *", "timezone": "Europe/Berlin" } });
    let stored = [
        json!({ "kind": { "once": { "date": nine } }, "configured_ms": 1 }),
        json!({ "kind": { "interval": { "minutes": 60 } }, "start": nine, "stop": noon, "configured_ms": 1 }),
        json!({ "kind": cron, "start": nine, "stop": noon, "configured_ms": 1 }),
    ];
    for ((action, parameters, count), timing) in alarms().into_iter().zip(stored) {
        let old = Feed { config: json!({ "payload": {}, "timing": timing }), ..create(action, parameters.clone()) };
        let mut replacement = parameters.clone();
        replacement["replace"] = true.into();
        for change in [json!({ "trigger_payload": 1 }), json!({ "timezone": "Asia/Tokyo" }), parameters, replacement] {
            let updated = configure(action, Some(&old), &change, NOW).unwrap();
            assert_eq!(span(&updated), (ms(NINE), count), "{action} {change}");
            // An export creates the alarm again from READ.
            assert_eq!(span(&create(action, read(&updated))), (ms(NINE), count), "{action} {change}");
        }
    }
}
