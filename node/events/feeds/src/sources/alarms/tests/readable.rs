//! What Whisp adds to OpenWhisk's patterns: explanations, macros, the standard dialect and the next fires.

use super::*;

fn standard(pattern: &str) -> Value {
    json!({ "cron": pattern, "cronDialect": "standard" })
}

fn first_ticks(feed: &Feed, count: usize) -> Vec<u64> {
    ticks(feed, ms(NOW)).take(count).collect()
}

fn created(feed: &Feed) -> Value {
    Alarms.created(feed, "").into()
}

#[test]
fn errors_name_the_field_its_range_and_the_remedy() {
    #[rustfmt::skip]
    let cases = [
        ("0 0 25 12 *", "", "the month field takes 0 to 11 or jan to dec, not '12'. Write dec for December, or set cronDialect to standard, in which months are 1 to 12"),
        ("0 0 * * 1-7", "", "the day of week field takes 0 to 6 or sun to sat, not '7'. Write 0 or sun for Sunday, or set cronDialect to standard, in which 7 is Sunday too"),
        ("0 0 1 13 *", "", "the month field takes 0 to 11 or jan to dec, not '13'"),
        ("0 0 1 0 *", "standard", "the month field takes 1 to 12 or jan to dec, not '0'"),
        ("0 0 * * 8", "standard", "the day of week field takes 0 to 7 or sun to sat, not '8'"),
        ("60 * * * * *", "", "the second field takes 0 to 59, not '60'"),
        ("99999 * * * *", "", "the minute field takes 0 to 59, not '99999'"),
        ("0 24 * * *", "", "the hour field takes 0 to 23, not '24'. Write 0 for midnight"),
        ("0 0 0 * *", "", "the day of month field takes 1 to 31, not '0'"),
        ("0 0 12 * * ?", "", "the day of week field takes 0 to 6 or sun to sat, not '?'. Write * for any value"),
        ("0 0 15W * *", "", "the day of month field takes 1 to 31, not '15W'. L, W and # are not supported; check the date in the action instead"),
        ("0 0 * * fri-sun", "", "the day of week field has the reversed range 'fri-sun'. Write fri-sat,sun"),
        ("0 0 * * 6-1", "standard", "the day of week field has the reversed range '6-1'. Write sat-sun,sun-mon"),
        ("0 22-2 * * *", "", "the hour field has the reversed range '22-2'. Write 22-23,0-2"),
        ("0 22-4/2 * * *", "", "the hour field has the reversed range '22-4/2'. List its values"),
        ("*/0 * * * *", "", "the minute field has an invalid step in '*/0'. Write a number from 1 to 59"),
        ("/5 * * * *", "", "the minute field lacks a value in '/5'. Write a range as 1-5 and a step as */5"),
        ("1, * * * *", "", "the minute field has an empty list item. Remove the extra comma"),
        ("0 0 31 3,5 *", "", "there is no day 31 in apr,jun. Change the day of month or the month field"),
        ("0 0 30 2 */2", "standard", "there is no day 30 in feb. Change the day of month or the month field"),
        ("@reboot", "", "it is not one of @yearly, @annually, @monthly, @weekly, @daily, @midnight, @hourly"),
    ];
    for (pattern, dialect, cause) in cases {
        let error = configure("alarm", None, &json!({ "cron": pattern, "cronDialect": dialect }), NOW).err();
        assert_eq!(error, Some(format!("cron pattern '{pattern}' is not valid: {cause}")));
    }
}

#[test]
fn macros_are_stored_as_patterns_and_read_as_written() {
    for (name, expected) in [
        ("@yearly", "2031-01-01 2032-01-01"),
        ("@annually", "2031-01-01 2032-01-01"),
        ("@monthly", "2030-02-01 2030-03-01"),
        ("@weekly", "2030-01-06 2030-01-13"),
        ("@daily", "2030-01-02 2030-01-03"),
        (" @Midnight", "2030-01-02 2030-01-03"),
        ("@hourly", "2030-01-01T01:00 2030-01-01T02:00"),
    ] {
        let feed = create("alarm", json!({ "cron": name, "limitCronFields": true }));
        assert_eq!(created(&feed)["warnings"], Value::Null);
        // All that an older node reads.
        let stored = feed.config["timing"]["kind"]["cron"]["pattern"].as_str().unwrap();
        assert!(!stored.contains('@'));
        for same in [&feed, &create("alarm", json!({ "cron": stored })), &create("alarm", standard(name))] {
            assert_eq!(first_ticks(same, 2), times(expected), "{name}");
        }
        assert_eq!(read(&update(&feed, json!({ "timezone": "UTC" })).unwrap())["cron"], name);
        assert_eq!(read(&update(&feed, json!({ "cron": "1 * * * *" })).unwrap())["cron"], "1 * * * *");
    }
}

#[test]
fn standard_patterns_mean_what_they_mean_in_a_crontab() {
    for (pattern, expected) in [
        ("0 0 25 12 *", "2030-12-25 2031-12-25 2032-12-25"),
        ("0 0 2 1 *", "2030-01-02 2031-01-02 2032-01-02"),
        ("0 0 1 */3 *", "2030-04-01 2030-07-01 2030-10-01"),
        ("0 0 1 2-12/5 *", "2030-02-01 2030-07-01 2030-12-01"),
        ("0 0 1 Feb,11/1 *", "2030-02-01 2030-11-01 2030-12-01"),
        ("0 0 * * 7", "2030-01-06 2030-01-13 2030-01-20"),
        ("0 0 * * 0", "2030-01-06 2030-01-13 2030-01-20"),
        ("0 0 * * 6-7", "2030-01-05 2030-01-06 2030-01-12"),
        ("0 0 * * sat-sun", "2030-01-05 2030-01-06 2030-01-12"),
        // Either day field, even if one of them lists every day.
        ("0 0 13 * 5", "2030-01-04 2030-01-11 2030-01-13"),
        ("0 0 1-31 * fri", "2030-01-02 2030-01-03 2030-01-04"),
        ("0 0 13 * 1-7", "2030-01-02 2030-01-03 2030-01-04"),
        // Both, because one starts with `*`.
        ("0 0 */2 * mon", "2030-01-07 2030-01-21 2030-02-11"),
        ("0 0 1-7 * */7", "2030-01-06 2030-02-03 2030-03-03"),
        ("0 0 29 2 */7", "2032-02-29 2060-02-29 2088-02-29"),
    ] {
        assert_eq!(first_ticks(&create("alarm", standard(pattern)), 3), times(expected), "{pattern}");
    }
}

#[test]
fn the_dialect_stays_until_an_update_names_another() {
    let february = create("alarm", json!({ "cron": "0 0 2 1 *" }));
    let january = update(&february, json!({ "cronDialect": "Standard" })).unwrap();
    let december = update(&january, json!({ "cron": "0 0 2 12 *" })).unwrap();
    let again = update(&january, json!({ "cronDialect": "openwhisk" })).unwrap();
    for (feed, first, dialect) in [
        (&february, "2030-02-02", None),
        (&january, "2030-01-02", Some("standard")),
        (&december, "2030-12-02", Some("standard")),
        (&again, "2030-02-02", Some("openwhisk")),
    ] {
        assert_eq!((first_ticks(feed, 1), read(feed)["cronDialect"].as_str()), (times(first), dialect));
        assert_eq!(created(feed).get("warnings").is_some(), dialect.is_none());
    }
    assert!(update(&december, json!({ "cronDialect": "openwhisk" })).is_err());
}

#[test]
fn a_numeric_month_is_spelled_out() {
    let warnings = |month| created(&create("alarm", json!({ "cron": format!("0 0 1 {month} *") })))["warnings"].take();
    for (month, names) in [("1", "feb"), ("0", "jan"), ("jan,6-7", "jan,jul,aug"), ("3/6", "apr,oct")] {
        let expected = format!(
            "the cron pattern's month '{month}' means {names}, because OpenWhisk counts months from 0. Write month \
             names (jan to dec), or set cronDialect to standard, in which January is 1"
        );
        assert_eq!(warnings(month), json!([expected]));
    }
    assert_eq!(["*", "*/3", "feb", "jan-jun/2"].map(warnings), [const { Value::Null }; 4]);
}

#[test]
fn the_next_fires_respect_the_zone_and_every_end() {
    let (day2, day3) = ("2030-01-02T00:00:00Z", "2030-01-03T00:00:00Z");
    #[rustfmt::skip]
    let cases = [
        ("alarm", json!({ "cron": "@daily" }), json!([day2, day3, "2030-01-04T00:00:00Z"])),
        ("alarm", json!({ "cron": "@daily", "maxTriggers": 2 }), json!([day2, day3])),
        ("alarm", json!({ "cron": "@daily", "stopDate": day3 }), json!([day2, day3])),
        ("alarm", json!({ "cron": "0 9 30,31 mar *", "timezone": "Europe/Berlin" }), json!(["2030-03-30T09:00:00+01:00", "2030-03-31T09:00:00+02:00", "2031-03-30T09:00:00+02:00"])),
        ("interval", json!({ "minutes": 5 }), json!(["2030-01-01T00:00:30Z", "2030-01-01T00:05:30Z", "2030-01-01T00:10:30Z"])),
        ("once", json!({ "date": ms(day2) + 500 }), json!([day2])),
    ];
    for (action, parameters, fires) in cases {
        assert_eq!(created(&create(action, parameters)), json!({ "nextFires": fires }));
    }
    let ended = update(&create("alarm", json!({ "cron": "@daily", "stopDate": day3 })), json!({ "cron": "@yearly" }));
    let warning = "the alarm has no fire left and will be disabled. Set a later stopDate";
    assert_eq!(created(&ended.unwrap()), json!({ "nextFires": [], "warnings": [warning] }));
}

#[test]
fn limit_cron_fields_refuses_seconds_in_the_same_request() {
    let message = "cron pattern is limited to 5 fields with 1 minute as the finest granularity";
    let running = create("alarm", json!({ "cron": "* * * * * *" }));
    for (pattern, limit, is_refused) in [
        ("* * * * * *", json!(true), true),
        ("30 * * * * *", json!("true"), true),
        ("0 * * * * *", json!(true), false),
        ("* * * * *", json!(true), false),
        ("* * * * * *", json!(false), false),
        ("* * * * * *", json!("false"), false),
    ] {
        for current in [None, Some(&running)] {
            let error = configure("alarm", current, &json!({ "cron": pattern, "limitCronFields": limit }), NOW).err();
            assert_eq!(error.as_deref(), is_refused.then_some(message), "{pattern} {limit}");
        }
    }
    assert!(update(&running, json!({ "trigger_payload": "x", "limitCronFields": true })).is_ok());
}

proptest! {
    /// croner never has to explain a pattern.
    #[test]
    fn any_pattern_ticks_or_is_explained(
        fields in prop::collection::vec(r"\*|\*|[0-7]|(\*|[0-9]{1,2}|sun|dec|é)(-[0-9]{1,2})?(/[0-9]{1,5})?(,[0-9])?", 5),
        dialect in "standard|openwhisk",
    ) {
        match configure("alarm", None, &json!({ "cron": fields.join(" "), "cronDialect": dialect }), NOW) {
            Ok(feed) => prop_assert_eq!(first_ticks(&feed, 2).len(), 2),
            Err(error) => prop_assert!(error.contains(" field"), "{}", error),
        }
    }
}
