//! What `./dev test` installs, and when.

use std::{fs, process::Stdio, time::Duration};

use cluster_tests::{proc::Process, wait};
use rustix::process::{Pid, Signal, kill_process};

use super::fake_host::{FakeHost, Outcome};

const FRESH: &str = "MISSING='chromium docker.io golang-go haproxy kcat maven mosquitto fish wine'";

fn run_filtered(tests: &str, arguments: &str) -> Outcome {
    FakeHost::new().run(&format!("{FRESH} TESTS='{tests}'"), &format!("test {arguments}")).exits_with(0)
}

#[test]
fn a_unit_test_installs_and_starts_nothing_whatever_its_name() {
    let outcome = run_filtered("whisp-containers docker::slow::upgrade", "docker::slow");
    assert_eq!(outcome.calls_of("cargo"), outcome.calls_of(""));
}

#[test]
fn a_filter_installs_what_its_tests_need() {
    let outcome = run_filtered("cluster-tests::it feeds::kafka::slow::one", "slow::one");
    assert_eq!(outcome.calls_of("apt install"), ["apt install -y --no-install-recommends kcat maven"]);
    assert_eq!(outcome.calls_of("install"), ["install server kafka"]);
    assert_eq!(outcome.calls_of("start"), [""; 0]);

    let outcome = run_filtered("cluster-tests::it upgrade::maps::slow::one", "one");
    assert!(matches!(outcome.calls_of("install")[..], [call] if call.contains("previous-release")), "{outcome:#?}");
}

#[test]
fn only_the_run_gets_the_options_that_the_listing_lacks() {
    let outcome = run_filtered("protocol a", "-j 2 a --no-capture -p protocol --stress-count=3");
    let [list, run] = outcome.calls_of("cargo nextest")[..] else { panic!("{outcome:#?}") };
    assert!(list.ends_with("oneline a -p protocol"), "{list}");
    assert!(run.ends_with("full -j 2 --no-capture --stress-count=3 --fail-fast a -p protocol"), "{run}");
}

#[test]
fn a_whole_run_installs_in_one_transaction_while_it_compiles() {
    let setup = format!(
        r#"{FRESH} UNAVAILABLE=chromium
        during_cargo() {{ [[ $1 != test ]] || await_call 'install server kafka'; }}
        install_couchdb() {{ await_call 'cargo test'; sleep 0.2; record install couchdb; }}"#
    );
    let outcome = FakeHost::new().run(&setup, "test").exits_with(0).says("these Debian packages: chromium\n");
    let [transaction] = outcome.calls_of("apt install")[..] else { panic!("{outcome:#?}") };
    assert!(transaction.ends_with("golang-go haproxy kcat maven mosquitto"), "{transaction}");
    assert_eq!(outcome.calls_of("install previous-release"), [""; 0]);
    assert!(outcome.calls.last().unwrap().starts_with("cargo nextest run"), "{outcome:#?}");
}

#[test]
fn an_ordinary_user_needs_only_the_required_packages() {
    let host = FakeHost::new();
    let refused = host.run(&format!("{FRESH} ORDINARY_USER=1"), "test").exits_with(1).says("install -y golang-go\n");
    assert_eq!(refused.calls, [""; 0]);

    let outcome = host.run("MISSING=maven ORDINARY_USER=1", "test").exits_with(0).says("install -y maven\n");
    assert_eq!(outcome.calls_of("install server kafka"), [""; 0]);
}

#[test]
fn a_failed_installation_is_reported_and_fails_the_run() {
    let host = FakeHost::new();
    host.run("install_kafka() { false; true; }", "test").exits_with(1).says("errors above: install_kafka");
    host.run("MISSING=maven; run_apt() { fail no mirror; }", "test").exits_with(1).says("no mirror");
}

#[test]
fn a_signal_stops_the_installers() {
    let setup = r#"install_kafka() { sh -c 'echo $$ >"$WHISP_CACHE/pid"; exec sleep 600'; }"#;
    for signal in [Signal::INT, Signal::TERM] {
        let host = FakeHost::new();
        let mut dev = host.command(setup, "test").stderr(Stdio::null()).spawn().unwrap();
        let installer = wait::eventually(Duration::from_secs(30), "the installer to start", || {
            fs::read_to_string(host.path().join("pid")).unwrap_or_default().trim().parse::<i32>()
        });
        let installer = Process::read(installer).unwrap();
        kill_process(Pid::from_child(&dev), signal).unwrap();
        assert!(!dev.wait().unwrap().success());
        wait::until(Duration::from_secs(30), "the installer to stop", || !installer.is_alive());
    }
}

#[test]
fn every_row_names_a_run_a_need_a_function_and_valid_patterns() {
    let check = r#"check_row() {
            [[ $1 =~ ^(gate|full)$ && $2 =~ ^(required|optional|root)$ && $# -ge 5 ]] || fail "columns: $*"
            [[ $4 == - ]] || declare -F "${4#cargo:}" || fail "installer: $*"
            for pattern in "${@:5}"; do grep -E "$pattern" /dev/null || (($? == 1)) || fail "pattern: $*"; done
        }
        main() { while read -ra row; do check_row "${row[@]}"; done < <(prerequisite_rows); }"#;
    FakeHost::new().run(check, "test").exits_with(0);
}
