use std::time::Duration;

use proptest::prelude::*;
use protocol::ByteSize;
use serde_json::{Value, json};

use super::*;
use crate::logs::SecretPatterns;

const MARKING: &str = r#"{"ok":true,"marksExceptions":true}"#;
const PLAIN: &str = r#"{"ok":true}"#;

fn answer(status: u16, body: AnswerBody) -> CallOutcome {
    CallOutcome { observed: Observed::Answer(Answer { status, body }), elapsed: Duration::ZERO }
}

/// For a container that has answered `/init` with `init`.
fn errors(init: &str, secrets: &[&str]) -> ErrorMask {
    let secrets = SecretPatterns::new(secrets.iter().map(|&value| value.to_owned()).collect());
    let mask = LogMask::new(Some(Arc::new(secrets)), &["0123.4567"]);
    ErrorMask::new(Arc::new(mask), &answer(200, AnswerBody::Whole(init.into())))
}

fn shown(errors: &ErrorMask, mut outcome: CallOutcome) -> String {
    errors.apply(&mut outcome);
    let Observed::Answer(Answer { body, .. }) = outcome.observed else { panic!("the answer is gone") };
    let (AnswerBody::Whole(bytes) | AnswerBody::TooLong { prefix: bytes, .. }) = body;
    String::from_utf8(bytes).unwrap()
}

fn whole(status: u16, body: &str) -> CallOutcome {
    answer(status, AnswerBody::Whole(body.into()))
}

#[test]
fn a_cause_leaves_the_answer_and_shows_no_secret() {
    let errors = errors(MARKING, &["hunter22"]);
    let marked = |cause: &str| whole(200, &format!(r#"{{"__whisp_exception": "{cause}", "error": "x"}}"#));
    assert_eq!(errors.apply(&mut marked("OSError: hunter22")).unwrap(), "OSError: ***");
    assert_eq!(errors.apply(&mut marked("A: hunte… (a.js); B: 0123.4…, h…")).unwrap(), "A: ***… (a.js); B: ***…, h…");
    let padding = "x".repeat(error_cause::MAX_BYTES - 6);
    assert_eq!(errors.apply(&mut marked(&format!("{padding}hunter22"))).unwrap(), format!("{padding}***…"));
    for cause in ["a \\\" }", "\\ud800"] {
        assert_eq!(shown(&errors, marked(cause)), r#"{"error": "x"}"#);
    }
}

#[test]
fn a_returned_error_is_masked_only_if_its_runtime_does_not_mark_exceptions() {
    let (error, masked) = (r#"{"error": "hunter22 0123.4567"}"#, r#"{"error": "*** ***"}"#);
    let success = r#"{"token": "hunter22", "cause": {"error": "hunter22"}}"#;
    for (init, status, body, expected) in [
        (MARKING, 200, r#"{"__whisp_exception": true, "error": "hunter22 0123.4567"}"#, masked),
        (MARKING, 200, r#"{"__whisp_exception":true}"#, "{}"),
        (MARKING, 200, error, error),
        (MARKING, 502, error, masked),
        (MARKING, 200, success, success),
        (PLAIN, 200, error, masked),
        ("", 200, "\n{ \"error\": \"hunter22\"}", "\n{ \"error\": \"***\"}"),
        (PLAIN, 200, success, success),
        (PLAIN, 500, "Traceback: \"hunter22", "Traceback: \"***"),
    ] {
        assert_eq!(shown(&errors(init, &["hunter22"]), whole(status, body)), expected, "{init} {status} {body}");
    }
}

#[test]
fn every_part_of_an_error_is_masked_and_stays_json() {
    let errors = errors(PLAIN, &["hunter22", "nice", "4711", "error", "a/é\"b", r#"{"user":"ada","pin":12}"#]);
    for (error, expected) in [
        (r#"{"headers":{"hunter22":["Bearer hunter22"]}}"#, r#"{"headers":{"***":["Bearer ***"]}}"#),
        (r#""\u0061\/\u00E9\u0022b, a%2F%C3%A9%22b""#, r#""***, ***""#),
        (r#""cold\nice \u4711""#, r#""cold\nice \u4711""#),
        (r#"[4711, -1.5e3, true, null]"#, r#"["***", -1.5e3, true, null]"#),
        (r#"{"login":{"user":"ada","pin":12},"try":1}"#, r#"{"login":{"user":"***","pin":"***"},"try":1}"#),
        (r#"["\ud83d", "hunter22 \ud83d"]"#, "[\"\\ud83d\", \"*** \u{fffd}\u{fffd}\u{fffd}\"]"),
    ] {
        let body = format!("{{\"error\":{error}}}");
        assert_eq!(shown(&errors, whole(200, &body)), format!("{{\"error\":{expected}}}"));
    }
}

#[test]
fn a_truncated_error_does_not_end_in_the_start_of_a_secret() {
    let truncated = |start: &str| {
        let prefix = format!("{start}\"error\":\"hunter22 {} hunter2", "x".repeat(100)).into_bytes();
        let body = AnswerBody::TooLong { length: 1000, limit: ByteSize(500), prefix };
        shown(&errors(MARKING, &["hunter22"]), answer(200, body))
    };
    assert_eq!(truncated("{\"__whisp_exception\":true,").trim_end_matches('x'), "{\"error\":\"*** ");
    assert!(truncated("{").ends_with("x hunter2"));
}

proptest! {
    #[test]
    fn a_message_is_masked_as_in_a_log(secret in r#"[an"\\é:, ]{4,6}"#, around in r#"[an"\\é:,\n ]{0,6}"#) {
        let errors = errors(PLAIN, &[&secret]);
        let message = format!("<{around}{secret}{around}>");
        let body = shown(&errors, whole(502, &json!({ "error": message }).to_string()));
        prop_assert_eq!(serde_json::from_str::<Value>(&body).unwrap(), json!({ "error": errors.mask.apply(&message) }));
    }
}
