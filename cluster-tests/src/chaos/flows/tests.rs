//! Histories that break one rule each. Activation ids are the names of their actions in upper case.

use super::*;

struct Case {
    request: Request,
    records: Vec<Value>,
}

fn success(passed: &[&str]) -> Value {
    let mut result = json!({ "n": 1 });
    passed.iter().for_each(|action| result[action] = json!(true));
    json!({ "status": "success", "success": true, "result": result })
}

fn lost(node: usize) -> Value {
    json!({ "status": "whisk internal error", "success": false, "result": { "error": lost_with(node) } })
}

fn record(name: &str, cause: Option<&str>, logs: &[&str], response: Value) -> Value {
    json!({ "activationId": name.to_uppercase(), "name": name, "cause": cause, "logs": logs, "response": response })
}

fn rule(action: &str) -> String {
    json!({ "action": format!("tester/{action}"), "activationId": action.to_uppercase() }).to_string()
}

impl Case {
    /// A correct run of `outer`, answered with 202.
    fn sequence(kind: Kind) -> Self {
        let all = success(&["first", "second", "third"]);
        let records = vec![
            record("outer", None, &["FIRST", "INNER"], all.clone()),
            record("first", Some("OUTER"), &[], success(&["first"])),
            record("inner", Some("OUTER"), &["SECOND", "THIRD"], all.clone()),
            record("second", Some("INNER"), &[], success(&["first", "second"])),
            record("third", Some("INNER"), &[], all),
        ];
        let request = Request {
            kind,
            payload: json!({ "n": 1 }),
            answer: Some((202, "OUTER".to_owned())),
            starts: Vec::new(),
            disturbance: Disturbance::None,
        };
        Self { request, records }.started(&["FIRST", "SECOND", "THIRD"])
    }

    fn accepted() -> Self {
        Self::sequence(Kind::Accepted)
    }

    /// A correct run of `outer` whose second action was lost with `node`.
    fn interrupted(node: usize) -> Self {
        let case = Self::accepted().without("THIRD").set("INNER", "/logs", json!(["SECOND"]));
        let case = ["SECOND", "INNER", "OUTER"].iter().fold(case, |case, id| case.set(id, "/response", lost(node)));
        case.started(&["FIRST", "SECOND"])
    }

    /// A correct fire, whose rules overlap.
    fn fire() -> Self {
        let mut case = Self::sequence(Kind::Fire).started(&["FIRST", "LISTENER", "SECOND", "THIRD"]);
        case.request.answer = Some((202, "EVENT".to_owned()));
        let mut heard = success(&["listener"]);
        heard["result"]["__ow_headers"] = json!({ "host": "localhost" });
        let fire = record("event", None, &[&rule("listener"), &rule("outer")], success(&[]));
        case.with(fire).with(record("listener", None, &[], heard))
    }

    fn started(mut self, ids: &[&str]) -> Self {
        self.request.starts = ids.iter().map(|&id| id.to_owned()).collect();
        self
    }

    fn disturbed(mut self, disturbance: Disturbance) -> Self {
        self.request.disturbance = disturbance;
        self
    }

    fn with(mut self, record: Value) -> Self {
        self.records.push(record);
        self
    }

    fn without(mut self, id: &str) -> Self {
        self.records.retain(|record| record["activationId"] != id);
        self
    }

    fn get(&self, id: &str) -> Value {
        self.records.iter().find(|record| record["activationId"] == id).unwrap().clone()
    }

    fn set(self, id: &str, pointer: &str, value: Value) -> Self {
        let mut record = self.get(id);
        *record.pointer_mut(pointer).unwrap() = value;
        self.without(id).with(record)
    }

    fn doubled(self, id: &str) -> Self {
        let record = self.get(id);
        self.with(record)
    }

    /// Asserts one finding for each of `expected`, which it starts with. Only the first node was ever lost.
    #[track_caller]
    fn assert_finds(&self, expected: &[&str]) {
        let Findings { violations, misses, .. } = History::new(&self.records, &[lost_with(0)]).check(&self.request);
        let found = [violations, misses].concat();
        let matches = found.iter().zip(expected).all(|(found, expected)| found.starts_with(expected));
        assert!(matches && found.len() == expected.len(), "{found:#?}");
    }
}

#[test]
fn correct_histories_pass() {
    for case in [Case::accepted(), Case::sequence(Kind::TimesOut), Case::interrupted(0), Case::fire()] {
        case.assert_finds(&[]);
    }
}

#[test]
fn a_fire_needs_one_record_and_one_for_each_rule() {
    Case::fire().without("EVENT").assert_finds(&["EVENT was accepted and has no record"]);
    Case::fire().doubled("EVENT").assert_finds(&["EVENT has 2 records"]);
    Case::fire().without("LISTENER").assert_finds(&["LISTENER of listener has no record"]);
    Case::fire().without("OUTER").assert_finds(&["OUTER of outer has no record"]);
    Case::fire().doubled("LISTENER").assert_finds(&["LISTENER has 2 records"]);
    Case::fire().set("LISTENER", "/cause", json!("EVENT")).assert_finds(&["LISTENER has the cause"]);
}

#[test]
fn a_fire_keeps_its_payload() {
    Case::fire().set("EVENT", "/response/result", json!({})).assert_finds(&["EVENT does not hold the payload"]);
    Case::fire().set("LISTENER", "/response/result/n", json!(2)).assert_finds(&["LISTENER of listener did not get"]);
}

#[test]
fn a_rule_is_refused_only_during_a_fault_and_then_does_not_run() {
    let refused = || Case::fire().set("EVENT", "/logs/0", json!(r#"{"action":"tester/listener","success":false}"#));
    let not_run = || refused().started(&["FIRST", "SECOND", "THIRD"]);
    not_run().assert_finds(&["EVENT did not activate listener"]);
    not_run().disturbed(Disturbance::Fault).assert_finds(&[]);
    refused().disturbed(Disturbance::Fault).assert_finds(&["LISTENER started for EVENT"]);
    let omitted = not_run().set("EVENT", "/logs", json!([rule("outer")]));
    omitted.disturbed(Disturbance::Fault).assert_finds(&["EVENT logs 1 of 2 rules"]);
}

#[test]
fn a_sequence_needs_one_record_and_one_for_each_step() {
    Case::accepted().without("OUTER").assert_finds(&["OUTER was accepted and has no record"]);
    Case::accepted().doubled("OUTER").assert_finds(&["OUTER has 2 records"]);
    Case::accepted().without("SECOND").assert_finds(&["SECOND of second has no record"]);
    Case::accepted().doubled("THIRD").assert_finds(&["THIRD has 2 records"]);
    Case::accepted().set("FIRST", "/name", json!("other")).assert_finds(&["FIRST is a record of"]);
    Case::accepted().set("FIRST", "/cause", Value::Null).assert_finds(&["FIRST has the cause null, not OUTER"]);
    let misplaced = Case::accepted().set("SECOND", "/cause", json!("OUTER"));
    misplaced.assert_finds(&["SECOND has the cause", "SECOND is caused by OUTER"]);
}

#[test]
fn a_step_starts_exactly_once_and_in_order() {
    Case::accepted().started(&["FIRST", "SECOND", "SECOND", "THIRD"]).assert_finds(&["SECOND started twice"]);
    Case::accepted().started(&["FIRST", "THIRD"]).assert_finds(&["SECOND has a result and never started"]);
    Case::accepted().started(&["SECOND", "FIRST", "THIRD"]).assert_finds(&["the steps of OUTER started out of order"]);
    Case::accepted().started(&["FIRST", "AGAIN", "SECOND", "THIRD"]).assert_finds(&["AGAIN started for OUTER"]);
}

#[test]
fn a_repeated_step_is_found_even_if_the_client_got_no_answer() {
    let mut case = Case::accepted().started(&["FIRST", "AGAIN"]);
    case.request.answer = None;
    case.with(json!({ "activationId": "AGAIN", "name": "first" })).assert_finds(&["AGAIN repeats the step first"]);
}

#[test]
fn nothing_runs_after_a_failed_step() {
    let continued = Case::accepted().set("SECOND", "/response", lost(0));
    continued.assert_finds(&["THIRD of INNER follows a failed step", "THIRD of third did not get"]);
    Case::interrupted(0).started(&["FIRST", "SECOND", "THIRD"]).assert_finds(&["THIRD started for OUTER"]);
    Case::interrupted(0).with(Case::accepted().get("THIRD")).assert_finds(&["THIRD is caused by INNER"]);
}

#[test]
fn an_application_error_ends_its_sequence() {
    let error = json!({ "status": "application error", "success": false, "result": { "error": "planned" } });
    let failing = |starts: &[&str]| {
        let mut case = Case::sequence(Kind::Failing).started(starts);
        case.request.answer = Some((202, "FAILING".to_owned()));
        case.with(record("failing", None, &["FIRST", "FAILS"], error.clone()))
            .with(record(FAILS, Some("FAILING"), &[], error.clone()))
            .set("FIRST", "/cause", json!("FAILING"))
    };
    failing(&["FIRST", "FAILS"]).assert_finds(&[]);
    failing(&["FIRST", "FAILS", "THIRD"]).assert_finds(&["THIRD started for FAILING"]);
}

#[test]
fn a_successful_sequence_ran_every_step_on_the_result_of_the_one_before() {
    let ends_with = |case: Case, ids: &[&str], passed: &[&str]| {
        ids.iter().fold(case, |case, id| case.set(id, "/response", success(passed)))
    };
    let cut_short = ends_with(Case::interrupted(0), &["SECOND", "INNER", "OUTER"], &["first", "second"]);
    cut_short.assert_finds(&["INNER ran 1 of 2 steps"]);
    let skipped_data = ends_with(Case::accepted(), &["THIRD", "INNER", "OUTER"], &["first", "third"]);
    skipped_data.assert_finds(&["THIRD of third did not get its input"]);
    ends_with(Case::accepted(), &["OUTER"], &["first"]).assert_finds(&["OUTER does not end with the response"]);
    let too_long = Case::accepted().set("INNER", "/logs", json!(["SECOND", "THIRD", "FOURTH"]));
    too_long.assert_finds(&["INNER ran 3 of 2 steps"]);
}

#[test]
fn only_a_lost_node_fails_a_step() {
    Case::interrupted(1).assert_finds(&["SECOND of second ended with"]);
    let abandoned = Case::interrupted(0).set("SECOND", "/response", success(&["first", "second"]));
    abandoned.assert_finds(&["INNER does not end with the response of its last step"]);
}

#[test]
fn a_kill_excuses_only_the_records_of_blocking_steps() {
    let lost_step = |kind, disturbance| Case::sequence(kind).without("FIRST").disturbed(disturbance);
    lost_step(Kind::TimesOut, Disturbance::Kill).assert_finds(&[]);
    lost_step(Kind::TimesOut, Disturbance::Fault).assert_finds(&["FIRST of first has no record"]);
    lost_step(Kind::Accepted, Disturbance::Kill).assert_finds(&["FIRST of first has no record"]);
    let lost_sequence = lost_step(Kind::TimesOut, Disturbance::Kill).without("OUTER");
    lost_sequence.assert_finds(&["OUTER was accepted and has no record"]);
}

#[test]
fn a_sequence_cannot_be_lost_before_its_first_step() {
    let lost_early = |case: Case| {
        let case = ["FIRST", "INNER", "SECOND", "THIRD"].iter().fold(case, |case, id| case.without(id));
        case.set("OUTER", "/logs", json!([])).set("OUTER", "/response", lost(0))
    };
    lost_early(Case::fire()).started(&["LISTENER"]).assert_finds(&["OUTER does not end with the response"]);
    lost_early(Case::accepted()).started(&[]).assert_finds(&["OUTER does not end with the response"]);
}

#[test]
fn a_peer_may_continue_a_failed_sequence_only_if_the_caller_got_no_202() {
    let continued = |status| {
        let mut case = Case::sequence(Kind::TimesOut).disturbed(Disturbance::Fault);
        case.request.answer = Some((status, "OUTER".to_owned()));
        case.set("OUTER", "/logs", json!(["FIRST"])).set("OUTER", "/response", lost(1))
    };
    continued(500).assert_finds(&[]);
    continued(500).started(&["FIRST", "SECOND", "SECOND"]).assert_finds(&["SECOND started twice"]);
    continued(202).assert_finds(&["INNER is caused by OUTER", "SECOND started for OUTER", "THIRD started for OUTER"]);
}
