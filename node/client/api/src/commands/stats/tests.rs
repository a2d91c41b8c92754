use serde_json::{Value, json};

use super::{
    document::{caveats, share},
    *,
};

fn stats(members: &Value) -> CallStats {
    let mut document = json!({
        "since": 0, "upto": 230_000, "step": 60_000, "truncated": false, "completeSince": 0,
        "total": { "activations": 100, "errors": 3, "failures": 1 }, "buckets": [], "actions": [],
    });
    document.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    serde_json::from_str(&document.to_string()).unwrap()
}

#[track_caller]
fn assert_has(paragraphs: &[String], parts: &[&str]) {
    let text = paragraphs.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
    for part in parts {
        assert!(text.contains(part), "no {part:?} in: {text}");
    }
}

#[test]
fn the_overview_hides_no_error() {
    let entry = |name: &str, calls: u64, errors: u64| json!({ "name": name, "activations": calls, "errors": errors });
    let actions = [entry("busy", 60, 0), entry("calm", 30, 0), entry("a b", 2, 2)];
    let stats = stats(&json!({ "actions": actions, "sequences": [entry("both", 4, 1)] }));
    let expected = [
        "STARTS a b - 2 2 (100%) - - - 0 both - 4 1 (25.0%) - - - 0 busy - 60 0 - - - 0 1 more had no errors",
        "The others had 8 calls and 1 error.",
        "`whisp stats 'a b' --since 1`",
    ];
    assert_has(&overview::paragraphs(&stats, 1, "--since 1"), &expected);
}

#[test]
fn adjacent_steps_with_errors_are_one_period() {
    let bucket = |minute: u64, errors: u64| json!({ "start": minute * 60_000, "activations": 25, "errors": errors });
    let stats = stats(&json!({ "buckets": [bucket(0, 1), bucket(1, 1), bucket(2, 0), bucket(3, 1)] }));
    let [a, b, c, d] = [0, 120_000, 180_000, 230_000].map(time::local);
    let periods = format!("{a} {b} 50 2 (4.0%) {c} {d} 25 1 (4.0%)");
    assert_has(&detail::paragraphs(&stats, "f", "--since 1"), &[&periods, "Errors 3 (3.0%)", "f --errors --since 1`"]);
}

#[test]
fn figures_from_records_say_so() {
    assert_eq!(caveats(&stats(&json!({ "source": "counts", "countedSince": 0 }))), None);
    let mixed = stats(&json!({ "source": "mixed", "countedSince": 60_000, "overflowed": true }));
    assert_has(
        caveats(&mixed).as_slice(),
        &["(other)", &format!("before {} come from stored records", time::local(60_000))],
    );

    let truncated = stats(&json!({ "truncated": true }));
    assert_has(caveats(&truncated).as_slice(), &["These figures come from stored records", "truncated"]);
}

#[test]
fn a_share_is_not_rounded_to_none_or_all() {
    let shares = [0, 1, 99_999, 100_000].map(|part| share(part, 100_000));
    assert_eq!(shares, ["0", "1 (<0.1%)", "99999 (99.9%)", "100000 (100%)"]);
}

#[test]
fn a_name_leads_with_what_its_callers_see() {
    let entry = |call_type: &str| json!({ "name": "f", "type": call_type, "activations": 3, "errors": 2 });
    let app = stats(&json!({ "actions": [entry("task"), entry("app")] }));
    let composition = stats(&json!({ "actions": [entry("function")], "sequences": [entry("composition")] }));
    let plain = stats(&json!({ "actions": [entry("app")] }));
    let main = [&app, &composition, &plain].map(detail::main_type);
    assert_eq!(main, [Some(CallType::App), Some(CallType::Composition), None]);
    let expected =
        "The type task is left out. For its 3 calls and 2 errors, run `whisp stats f --type task --since 1`.";
    assert_eq!(detail::other_types(&app, CallType::App, "f", "--since 1").unwrap(), expected);
    assert_has(&overview::paragraphs(&app, 1, "--since 1"), &["`whisp stats f --type task --since 1`"]);
}
