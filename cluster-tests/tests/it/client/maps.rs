//! `whisp action map` and `whisp map`.

use std::{fs::File, process::Stdio};

use cluster_tests::background::Background;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{other_hosts, start, words};

const ID: &str = "0123456789abcdef0123456789abcdef";

fn lines(output: &str) -> Vec<Value> {
    output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn a_file_is_checked_mapped_rerun_and_deleted() {
    let (mut node, user) = start();
    user.ok(&words("action create echo echo.js -p error broken"));
    user.write("rows.csv", "n,name\n1,Ada\n2\n");
    assert!(user.fails(2, &words("action map echo rows.csv")).contains("rows.csv, line 3: "));
    assert_eq!(user.json(&words("map list")), json!([]));

    user.write("rows.csv", "n,name\n1,Ada\n2,Bo\n");
    let failed = user.run(&words("action map echo rows.csv -p shared 7"));
    assert_eq!((failed.code, lines(&failed.stdout)), (246, vec![json!({"error": "broken"}); 2]), "{failed:?}");
    assert!(failed.stderr.contains("at index 0: broken"), "{failed:?}");
    assert!(failed.stderr.contains("`whisp activation logs ") && failed.stderr.contains(" --failed`"), "{failed:?}");
    let id = words(&failed.stderr)[2];
    assert!(failed.stderr.contains(r#"its input: {"n":"1","name":"Ada"}"#), "{failed:?}");
    assert_eq!(lines(&user.run(&["map", "results", id, "--failed"]).stdout)[1]["index"], 1);

    user.ok(&words("action update echo -p shared 0 --replace-params"));
    let results = [("1", "Ada"), ("2", "Bo")].map(|(n, name)| json!({"n": n, "name": name, "shared": 7, "added": 8}));
    assert_eq!(lines(&user.ok(&["map", "rerun", id, "-p", "added", "8"])), results);
    assert_eq!(lines(&user.ok(&["map", "results", id, "--from", "1"])), results[1..]);
    assert!(user.ok(&["map", "status", id]).contains("2 of 2 succeeded"));

    let (_, closed_pipe) = std::io::pipe().unwrap();
    for stdout in [Stdio::from(closed_pipe), File::create("/dev/full").unwrap().into()] {
        let output = user.command(&["map", "results", id]).stdout(stdout).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
    }

    user.ok(&["map", "delete", id]);
    user.fails(148, &["map", "status", id]);
    node.stop();
}

#[test]
fn the_last_attempt_of_the_reducer_decides_the_exit_code() {
    let (mut node, user) = start();
    user.write("inputs.json", "[1]");
    user.ok(&words("action create echo echo.js"));
    user.ok(&words(r#"action create sum echo.js -p error broken -a retry {"max":1,"backoff":"200ms"}"#));
    let failed = user.run(&words("action map echo inputs.json --then sum"));
    assert_eq!((failed.code, lines(&failed.stdout)), (246, vec![json!({"value": 1})]), "{failed:?}");
    assert!(user.ok(&["map", "status", words(&failed.stderr)[2]]).contains("application error"));
    assert!(user.ok(&words("map list")).contains("succeeded, reducer failed"));
    let later = user.run(&["map", "results", words(&failed.stderr)[2]]);
    assert!(later.code == 246 && later.stderr.contains("sum has failed"), "{later:?}");
    let letters = user.json(&words("dlq list"));
    assert!(failed.stderr.contains(letters[0]["lastAttempt"].as_str().unwrap()), "{failed:?}");

    user.ok(&words("action update sum -p shared 0 --replace-params"));
    let succeeded = user.run(&["map", "rerun", words(&failed.stderr)[2]]);
    assert!(succeeded.code == 0 && succeeded.stderr.contains("sum returned {"), "{succeeded:?}");
    assert!(!user.ok(&words("map list")).contains("reducer failed"));
    node.stop();
}

#[test]
fn results_and_failures_are_read_past_a_slow_input_and_a_rerun_changes_its_settings() {
    let (mut node, user) = start();
    user.ok(&words("action create echo echo.js --timeout 5m"));
    let slow = json!({ "simulate": { "after_ms": 300_000 } });
    user.write("inputs.json", json!([slow, {"n": 1}, {"n": 2, "error": null}, {"n": 3}]).to_string());
    let command = "action map echo inputs.json --batch 1 --unordered -p simulateBatch true -p token old";
    let mut first = Background::start(&mut user.command(&words(command)));
    for index in 1..4 {
        first.wait_for(&format!("\"index\":{index},"));
    }
    let output = first.output();
    let id = words(&output)[2];
    let failures = user.run(&["map", "results", id, "--failed"]);
    let [failure] = &lines(&failures.stdout)[..] else { panic!("{failures:?}") };
    assert_eq!((failures.code, &failure["input"]), (202, &json!({"n": 2, "error": null})));
    assert!(failure["errorCause"].as_str().unwrap().contains("Leave it out of a successful result"));

    let item = user.json(&["map", "status", id])["oldest"][0]["activationId"].take();
    assert!(user.ok(&["map", "status", id]).contains(item.as_str().unwrap()));
    assert!(user.fails(148, &["activation", "get", item.as_str().unwrap()]).contains(&format!("map status {id}")));
    user.ok(&words("activation cancel --all echo"));
    assert_eq!(first.wait().code(), Some(246));
    assert_eq!(first.output().lines().filter(|line| line.starts_with('{')).count(), 4, "{}", first.output());

    // Without `simulateBatch`, the echo is no batch, so the parameter's `results` answers for one input.
    let rerun = format!(r#"map rerun {id} --batch 2 -p simulateBatch null -p results ["new"]"#);
    let results = lines(&user.ok(&words(&rerun)));
    assert_eq!([&results[0], &results[1]["token"], &results[2]], ["new", "old", "new"]);
    node.stop();
}

#[test]
fn a_host_without_maps_is_named_as_the_cause() {
    for (line, status) in [("action map a -", "404 Not Found"), ("map list", "405 Method Not Allowed")] {
        let (finished, _) = other_hosts::run(line, &[(status, "{}"), (status, "{}")]);
        assert!(finished.code == 1 && finished.stderr.contains("needs a host with Whisp"), "{finished:?}");
    }
}

#[test]
fn an_outage_repeats_no_result_and_a_rerun_is_not_mixed_in() {
    let status = |run: u32| {
        json!({
            "id": ID, "state": "running", "run": run,
            "total": 3, "succeeded": 2, "failed": 0, "skipped": 0, "pending": 1,
        })
    };
    let ok = |body: Value| ("200 OK", &*body.to_string().leak());
    let page = |run: u32, index: u64| {
        let entry = json!({"index": index, "success": true, "status": "success", "result": {"n": index}});
        ok(json!({"map": status(run), "results": [entry], "next": index + 1}))
    };
    let responses = [ok(status(1)), page(1, 0), ("503 Service Unavailable", "{}"), page(1, 1), page(2, 2)];
    let (finished, requests) = other_hosts::run(&format!("map results {ID} --follow"), &responses);
    assert_eq!((finished.code, finished.stdout.as_str()), (1, "{\"n\":0}\n{\"n\":1}\n"), "{finished:?}");
    assert!(finished.stderr.contains("a rerun has outdated"), "{finished:?}");
    assert!(requests[2].contains("from=1&") && requests[2] == requests[3], "{requests:?}");
}

mod slow {
    use super::*;

    #[test]
    fn a_map_outlasts_ctrl_c_and_its_follower_outlasts_a_restart() {
        let (mut node, user) = start();
        user.ok(&words("action create echo echo.js --timeout 5m"));
        user.write("inputs.json", json!([{"n": 1}, {"simulate": {"after_ms": 300_000}}]).to_string());
        let mut first = Background::start(&mut user.command(&words("action map echo inputs.json --parallel 1")));
        let started = first.wait_for("{\"n\":1}");
        let id = words(&started)[2];
        assert_eq!(first.end_with(Signal::INT).code(), Some(130));
        assert!(first.output().contains(&format!("`whisp map results {id} --follow`")), "{}", first.output());
        let partial = user.run(&["map", "results", id]);
        assert_eq!((partial.code, partial.stdout.as_str()), (202, "{\"n\":1}\n"));

        let mut second = Background::start(&mut user.command(&["map", "results", id, "--follow"]));
        second.wait_for("{\"n\":1}");
        node.kill();
        second.wait_for("trying again");
        node.start_again();
        user.ok(&["map", "cancel", id]);
        assert_eq!(second.wait().code(), Some(246), "{}", second.output());
        assert_eq!(second.output().lines().filter(|line| line.starts_with('{')).count(), 2);
        node.stop();
    }
}
