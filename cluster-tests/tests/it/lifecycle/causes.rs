//! Every failure names its cause, while its result keeps OpenWhisk's text.

use cluster_tests::maps;

use super::*;

const NODEJS: &str = "function main({ how }) { if (how === 'throw') null.total;
  if (how === 'exit') process.exit(37);
  if (how === 'signal') process.kill(process.pid, 'SIGABRT');
  if (how === 'late') return new Promise(() => setTimeout(() => { throw new RangeError('too late'); }));
  if (how === 'circle') { const a = { rows: [] }; a.rows.push(a); return a; }
  if (how === 'bigint') return { id: 1n };
  if (how === 'value' || how === 'object') return Promise.reject({ code: 7, ...(how === 'object' && { message: 'declined' }) });
  return Promise.reject(new TypeError('fetch failed', { cause: new AggregateError([new Error('refused')], 'all') }));
}";

const PYTHON: &str = "import ctypes, datetime, os, sys
def main(args):
    how = args.get('how')
    if how == 'exit': os._exit(3)
    if how == 'signal': ctypes.string_at(0)
    if how == 'message': sys.exit('the queue name is missing')
    if how == 'date': return {'rows': [{'at': datetime.date(2027, 1, 1)}]}
    if how == 'nan': return {'mean': float('nan')}
    try:
        args['card']
    except KeyError as error:
        raise ValueError('no payment') from error
";

const ODD_PYTHON: &str = "class Odd(Exception):
    def __getattr__(self, name):
        raise (AttributeError if name.startswith('_') else KeyError)(name)
def main(args):
    raise Odd('declined')
";

const PYTHON_CAUSE: &str = "ValueError: no payment (a.py, line 12); caused by KeyError: 'card' (a.py, line 10)";
const EXITED: &str = "The action did not produce a valid response and exited unexpectedly.";

#[test]
fn a_record_has_the_cause_in_its_log_and_beside_its_result() {
    let site = Site::start("");
    site.deploy("a.js", NODEJS, &[]);
    site.deploy("a.py", PYTHON, &[]);
    site.deploy("odd.py", ODD_PYTHON, &[]);
    site.deploy("a.sh", "#!/bin/sh\nread -r request; kill -SEGV $$", &["--kind", "go:default"]);
    site.deploy("native.sh", "#!/bin/sh\nexit 4", &["--native"]);
    let null = "TypeError: Cannot read properties of null (reading 'total')";
    let (thrown, thrown_cause) = (format!("An error has occurred: {null}"), format!("{null} (a.js:1:52)"));
    let nested =
        "TypeError: fetch failed (a.js:8:25); caused by AggregateError: all (a.js:8:64); caused by Error: refused";
    let segv = "The process was killed by SIGSEGV (exit code 139)";
    let not_json = |what: &str| format!("The result cannot be sent as JSON: {what}.");
    let (circle, bigint) = (not_json("result.rows[0] is a circular reference"), not_json("result.id is a BigInt"));
    let date = not_json("result['rows'][0]['at'] has the type datetime.date");
    let nan = not_json("result['mean'] is the float nan; return None in its place");
    for (name, how, error, cause, logged) in [
        ("a.js", "throw", json!(thrown), thrown_cause.as_str(), "a.js:1:52"),
        ("a.js", "exit", json!(EXITED), "The process exited with code 37", "code 37"),
        ("a.js", "signal", json!(EXITED), "The process was killed by SIGABRT", "SIGABRT"),
        ("a.js", "late", json!(EXITED), "The process exited with code 1: RangeError: too late", "too late"),
        ("a.js", "reject", Value::Null, nested, "Caused by: Error: refused"),
        ("a.js", "value", json!({ "code": 7 }), "Rejected with: { code: 7 }", "code: 7"),
        ("a.js", "object", Value::Null, "Rejected with: declined", "declined"),
        ("a.js", "circle", json!(circle), "", "circular"),
        ("a.js", "bigint", json!(bigint), "", "BigInt"),
        ("a.py", "raise", json!("no payment"), PYTHON_CAUSE, "KeyError"),
        ("a.py", "exit", json!("command exited"), "The process exited with code 3", "code 3"),
        ("a.py", "signal", json!("command exited"), segv, "line 5 in main"),
        ("a.py", "message", json!("command exited"), "SystemExit: the queue name is missing (a.py, line 6)", "queue"),
        ("a.py", "date", json!(date), "", "datetime.date"),
        ("a.py", "nan", json!(nan), "", "nan"),
        ("odd.py", "", json!("declined"), "main__.Odd: declined (odd.py, line 5)", "declined"),
        ("a.sh", "", json!("command exited"), segv, "SIGSEGV"),
        ("native.sh", "", Value::Null, "The process exited with code 4", "code 4"),
    ] {
        let record = site.api.invoke_to_record(name, &json!({ "how": how }));
        let found = annotation(&record, "errorCause").map_or("", |cause| cause.as_str().unwrap());
        assert!(found.starts_with(cause) && found.is_empty() == cause.is_empty(), "{record:#}");
        assert!(error.is_null() || record["response"]["result"] == json!({ "error": error }), "{record:#}");
        let log = logs(&record).join("\n");
        assert!(log.contains(logged) && (how == "circle" || how == "bigint" || !log.contains("launcher.js")), "{log}");
        assert_eq!(annotation(&record, "node"), Some(&json!("node-under-test")));
    }
    assert_eq!(site.api.get("/livelogs?process=idle").expect(200)["lines"], json!([]), "a call's crash is told once");

    site.deploy("large.py", "def main(args):\n    return {'bytes': len(b'x' * (100 << 20))}", &[]);
    let record = site.api.invoke_to_record("large.py", &json!({}));
    assert!((100..150).contains(&annotation(&record, "peakMemory").unwrap().as_u64().unwrap()), "{record:#}");
}

#[test]
fn incidents_dead_letters_maps_and_the_client_name_the_cause() {
    let site = Site::start("");
    site.deploy("a.py", PYTHON, &["-a", "retry", r#"{"max": 0}"#]);
    site.api.put_sequence("flow", &["a.py"]);
    let id = site.api.fire("a.py", &json!({}));
    site.api.fire("flow", &json!({}));
    let is_named = |text: String| if text.matches(PYTHON_CAUSE).count() == 2 { Ok(()) } else { Err(text) };
    wait::eventually(TIMEOUT, "both incidents", || is_named(site.api.get("/incidents").expect(200).to_string()));
    assert_eq!(
        site.api.get(&format!("/dead-letters/{id}")).expect(200)["error"],
        format!("no payment\n{PYTHON_CAUSE}")
    );

    // Only the first 100 failures of a map have a record.
    let map = maps::start(&site.api, &json!({ "action": "a.py", "inputs": vec![json!({}); 110], "retries": 0 }));
    maps::wait_for_end(&site.api, &map);
    let unrecorded = maps::results(&site.api, &map).into_iter().find(|entry| entry["activationId"].is_null()).unwrap();
    assert_eq!(
        (&unrecorded["errorCause"], &unrecorded["result"]),
        (&json!(PYTHON_CAUSE), &json!({ "error": "no payment" }))
    );

    site.user.write("inputs.jsonl", "{}");
    for command in [&["action", "map", "a.py", "inputs.jsonl"][..], &["action", "invoke", "a.py", "--result"]] {
        let finished = site.user.run(command);
        assert!(finished.stderr.contains(PYTHON_CAUSE), "{finished:#?}");
    }
}

#[test]
fn a_long_message_hides_no_nested_cause_and_shows_no_part_of_an_argument() {
    let site = Site::start("");
    let nodejs =
        "const main = async ({ token }) => { throw new Error(`bad ${token}`, { cause: new Error('expired') }); }";
    let python = "def main(args):\n    raise ValueError('bad ' + args['token']) from OSError('expired')";
    for (name, source, message) in [
        ("a.js", nodejs, "Error: bad ***… (a.js:1:43); caused by Error: expired"),
        ("a.py", python, "ValueError: bad ***… (a.py, line 2); caused by OSError: expired"),
    ] {
        site.deploy(name, source, &[]);
        site.api.fire(name, &json!({ "token": "0123456789".repeat(20_000) }));
        let is_named = |text: String| if text.contains(message) { Ok(()) } else { Err(text) };
        wait::eventually(TIMEOUT, "the incident", || is_named(site.api.get("/incidents").expect(200).to_string()));
    }
}
