//! The key-value state between runs of `whisp dev`.

use std::{fs, os::unix::fs::MetadataExt, path::PathBuf, time::Instant};

use cluster_tests::{background::TIMEOUT, client::Api, proc, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::developer::{Dev, Developer};
use crate::state::at;

const CONTAINER: &str = "//api/v1/state/containers/_";

/// Runs `whisp state ARGUMENTS` as the documentation says, and returns its output.
fn whisp_state(developer: &Developer, arguments: &str) -> Vec<u8> {
    let script = format!("eval \"$(\"$0\" dev --env)\" && exec \"$0\" state {arguments}");
    let output = developer.command(&["sh", "-c", &script], &[]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

fn count(api: &Api) -> Value {
    api.post(&at("runs?increment=1"), &json!({})).expect(200)["value"].take()
}

fn expiry_ms(api: &Api, key: &str) -> u64 {
    api.get(&at(key)).headers["x-key-expires-ms"].parse().unwrap()
}

fn stop(mut dev: Dev) -> String {
    assert!(dev.process.end_with(Signal::INT).success(), "{}", dev.process.output());
    dev.process.output()
}

#[test]
fn state_outlives_the_node_however_it_ends() {
    let developer = Developer::new("nodejs");
    let kept = developer.client.home().join(".local/state/whisp/dev");
    let saved = || -> Vec<PathBuf> { fs::read_dir(&kept).unwrap().map(|entry| entry.unwrap().path()).collect() };
    let binary: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
    developer.client.write("binary", &binary);

    let dev = developer.start(&[]);
    let api = dev.api();
    for key in ["large.1", "large.2"] {
        whisp_state(&developer, &format!("put {key} <../binary"));
    }
    // More than a page of a listing.
    for row in 0..32 {
        let operations: Vec<_> = (0..32).map(|n| json!({ "op": "increment", "key": format!("n.{row}.{n}") })).collect();
        api.post(&format!("{CONTAINER}/batch"), &json!({ "operations": operations })).expect(200);
    }
    api.put(&at("session?ttl=3600"), &json!(1)).expect(200);
    api.put("/secrets/TOKEN", &json!({ "value": "hunter2" })).expect(200);
    api.put("/packages/leftover", &json!({})).expect(200);
    api.put(&at("brief?ttl=3"), &json!(1)).expect(200);
    let (written, expires_ms) = (Instant::now(), expiry_ms(&api, "session"));
    assert_eq!(count(&api), 1);
    stop(dev);
    let [file] = &saved()[..] else { panic!("{:?}", saved()) };
    assert_eq!(fs::metadata(file).unwrap().mode() & 0o777, 0o600);
    assert_eq!(developer.temporary_files(), [""; 0]);
    wait::until(TIMEOUT, "the brief key's expiry", || written.elapsed().as_secs() >= 3);

    println!("after Ctrl-C, only the unexpired keys return");
    let mut dev = developer.start(&[]);
    let api = dev.api();
    assert!(dev.row("State").starts_with("1028 keys"), "{}", dev.banner);
    assert!(whisp_state(&developer, "get large.2") == binary);
    assert!((expires_ms..expires_ms + 3000).contains(&expiry_ms(&api, "session")));
    assert_eq!(expiry_ms(&api, "runs"), protocol::kv::NEVER_MS);
    api.get(&at("brief")).expect(404);
    api.get("/packages/leftover").expect(404);
    assert_eq!(api.get("/secrets").expect(200), json!([]));
    api.delete(&format!("{CONTAINER}?matchData=*.*")).expect(200);

    println!("a write directly before SIGKILL, of `whisp dev` and then of its node and supervisor too");
    assert_eq!(count(&api), 2);
    dev.process.end_with(Signal::KILL);
    let mut dev = developer.start(&[]);
    dev.deployed();
    let footprint = dev.footprint();
    assert_eq!(count(&dev.api()), 3);
    // Stopped first, so that it cannot react to the end of the others.
    kill_process(Pid::from_raw(dev.process.pid()).unwrap(), Signal::STOP).unwrap();
    kill_process(footprint.process(" --supervise "), Signal::KILL).unwrap();
    dev.process.end_with(Signal::KILL);
    wait::until(TIMEOUT, "the node's end", || {
        proc::reap_adopted();
        !footprint.processes.iter().any(|process| process.is_alive())
    });
    let dev = developer.start(&[]);
    assert_eq!(count(&dev.api()), 4);
    assert_eq!(whisp_state(&developer, "list"), b"runs\nsession\n");
    stop(dev);

    println!("another project of the same name has its own, and a failure to save is reported");
    developer.client.ok(&["init", "other/hello"]);
    let other = developer.start(&["-p", "../other/hello"]);
    assert_eq!(count(&other.api()), 1);
    let aside = kept.with_extension("aside");
    fs::rename(&kept, &aside).and_then(|()| fs::write(&kept, "")).unwrap();
    assert!(stop(other).contains("cannot save the state"));
    fs::remove_file(&kept).and_then(|()| fs::rename(&aside, &kept)).unwrap();

    println!("a damaged file stays until --reset-state");
    let damaged = fs::read_to_string(file).unwrap() + "{";
    fs::write(file, &damaged).unwrap();
    assert!(Developer::refusal(&mut developer.command(&[], &[])).contains("--reset-state"));
    assert_eq!(fs::read_to_string(file).unwrap(), damaged);
    let dev = developer.start(&["--reset-state"]);
    assert_eq!(dev.api().get(CONTAINER).expect(200)["keys"], 0);
    stop(dev);
    assert_eq!((saved(), developer.temporary_files()), (Vec::new(), Vec::new()));
}
