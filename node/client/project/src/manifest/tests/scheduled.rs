//! A function's `schedule`, `env` and `retries`.

use super::*;

fn manifest(keys: &str) -> String {
    format!("packages: {{p: {{actions: {{a: {{code: x, runtime: 'nodejs:default', {keys}}}}}}}}}")
}

#[test]
fn a_schedule_is_a_trigger_and_a_rule() {
    let names = |keys: &str| -> Vec<String> {
        Case::default().project(&manifest(keys)).entities.into_iter().skip(2).map(|entity| entity.name).collect()
    };
    for keys in ["schedule: 0 0 1 12 7", "schedule: {cron: '@daily', timezone: Asia/Tokyo}"] {
        assert_eq!(names(keys), ["p.a.schedule", "p.a.schedule-rule"]);
    }
    assert_eq!(names("schedule: false"), [""; 0]);
}

#[test]
fn variables_are_text_that_overrides_replace() {
    let deployment = Some("project: {packages: {p: {actions: {a: {inputs: {B: 2}}}}}}");
    let case = Case { deployment, params: &[("C", "3")], ..Case::default() };
    let project = case.project(&manifest("env: {A: 1.10, B: $UNSET, C: $UNSET, PORT: $PORT}"));
    assert_eq!(inputs(&project, "p/a"), json!({ "A": "1.10", "B": "2", "C": "3", "PORT": "8080" }));
    assert!(project.entities[1].parameters.values().all(|input| input.init));
}

#[test]
fn retries_keep_the_backoff_of_the_annotation() {
    let project = Case::default().project(&manifest("retries: 2, annotations: {retry: {backoff: 1m}}"));
    assert_eq!(project.entities[1].annotations["retry"], json!({ "max": 2, "backoff": "1m" }));
}

#[test]
fn mistakes_are_reported() {
    for (keys, cause) in [
        ("schedule: daily", "cron pattern 'daily'"),
        ("schedule: null", "expected one cron pattern"),
        ("schedule: ['@daily']", "expected one cron pattern"),
        ("schedule: {timezone: UTC}", "`cron`"),
        ("schedule: {cron: '@daily', timeZone: UTC}", "did you mean `timezone`"),
        ("schedule: {cron: '@daily', timezone: Berlin}", "IANA name"),
        ("schedule: {cron: '@daily', skip-if-running: often}", "`true` or `false`"),
        ("retries: 101", "from 0 to 100"),
        ("retries: 1, annotations: {retry: {max: 2}}", "remove one"),
        ("env: {A-B: 1}", "a variable's name"),
        ("env: {A: 1}, inputs: {A: 2}", "`inputs`; remove one"),
        ("env: {A: 1}, secrets: [A]", "`secrets`; remove one"),
    ] {
        let problems = lines(&Case::default().read(&manifest(keys)).problems);
        assert!(matches!(&problems[..], [only] if only.contains(cause)), "{keys}: {problems:?}");
    }
}
