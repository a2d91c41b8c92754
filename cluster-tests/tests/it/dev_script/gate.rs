//! `.ci/run`, `./dev lint`, and the result of `./dev test`.

use std::{fs, process::Command};

use super::fake_host::{FakeHost, write_script};
use crate::packages::repository;

/// Every small linter records its name.
const LINTERS: &str = r#"run_linter() { record linter "$1"; [[ $1 != "${FAILING:-}" ]]; }"#;

#[test]
fn the_gate_lints_and_tests_and_fails_if_either_does() {
    for (failing, code) in [("none", 0), ("lint", 1), ("test", 1)] {
        let clone = tempfile::tempdir().unwrap();
        write_script(&clone.path().join("dev"), &format!(r#"echo "$* $WHISP_TEST_SKIPS"; [ "$1" != {failing} ]"#));
        fs::create_dir(clone.path().join(".ci")).unwrap();
        fs::copy(repository(".ci/run"), clone.path().join(".ci/run")).unwrap();
        let output = Command::new("sh").arg(clone.path().join(".ci/run")).env_remove("WHISP_TEST_SKIPS").output();
        let output = output.unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "lint fail\ntest fail\n");
        assert_eq!(output.status.code(), Some(code), "{failing}");
    }
}

#[test]
fn small_linters_run_beside_clippy_and_each_can_fail_the_run() {
    let host = FakeHost::new();
    let beside = format!("{LINTERS}; during_cargo() {{ await_call 'linter cargo-deny'; }}");
    let outcome = host.run(&beside, "lint").exits_with(0);
    assert_eq!(outcome.calls_of("cargo nextest"), [""; 0]);

    let failed = host.run(&format!("{LINTERS}; FAILING=ruff"), "lint").exits_with(1);
    assert!(failed.stderr.lines().any(|line| line.contains("ruff") && line.ends_with("FAILED")), "{failed:#?}");
    assert_eq!(failed.calls_of("linter"), outcome.calls_of("linter"));
    host.run(&format!("{LINTERS}; during_cargo() {{ false; }}"), "lint").exits_with(1);
}

#[test]
fn tests_neither_lint_nor_download_a_part_of_rust() {
    let host = FakeHost::new();
    host.install_program("rustup", r#"echo "rustup $*" >>"$WHISP_CACHE/calls""#);
    let outcome = host.run("build_vm_image() { :; }; fuzz_phases() { :; }", "test --full").exits_with(0);
    for unwanted in ["rustup", "cargo clippy", "cargo fmt"] {
        assert_eq!(outcome.calls_of(unwanted), [""; 0]);
    }
    outcome.says("rustup target add x86_64-pc-windows-gnu");
}

#[test]
fn a_skip_is_reported_and_fails_the_run_only_on_request() {
    let skipping = r#"during_cargo() { [[ $1 != nextest ]] || echo 'a::b: no loop device' >>"$WHISP_SKIP_LOG"; }"#;
    let host = FakeHost::new();
    host.run(skipping, "test").exits_with(0).says("skipped: a::b: no loop device");
    host.run(&format!("{skipping}; WHISP_TEST_SKIPS=fail"), "test").exits_with(1).says("skipped: a::b");
    host.run("WHISP_TEST_SKIPS=fail", "test").exits_with(0);
}

#[test]
fn a_machine_whose_sandbox_is_incomplete_runs_the_other_tests_and_reports_a_skip() {
    let host = FakeHost::new();
    for (setup, reason, remedy) in [
        ("can_create_namespaces() { false; }", "functions lack namespaces", "Functions run in"),
        ("ORDINARY_USER=1 MISSING=passt", "functions lack a network", "install -y passt"),
        ("can_open_tun() { false; }", "functions lack a network", "chmod 666 /dev/net/tun"),
    ] {
        let outcome = host.run(setup, "test").exits_with(0).says("skipped: package(cluster-tests)").says(remedy);
        assert!(outcome.calls_of("cargo nextest run")[0].contains("--filterset not (package(cluster-tests)"));
        assert_eq!(outcome.calls_of("install"), [""; 0]);
        host.run(&format!("{setup}; WHISP_TEST_SKIPS=fail"), "test").exits_with(1).says(reason);
    }
}

#[test]
fn the_number_of_concurrent_tests_follows_the_cores() {
    let report = r#"during_cargo() { [[ $1 != nextest ]] || record shares "$NEXTEST_TEST_THREADS"; }"#;
    for (cores, shares) in [(2, "shares 24"), (6, "shares 72"), (64, "shares 96")] {
        let outcome = FakeHost::new().run(&format!("{report}; nproc() {{ echo {cores}; }}"), "test").exits_with(0);
        assert_eq!(outcome.calls_of("shares"), [shares]);
    }
}

#[test]
fn tests_reach_loopback_without_the_proxy() {
    let setup = r#"export https_proxy=http://127.0.0.1:1 NO_PROXY=own.test
        during_cargo() { [[ $1 != nextest ]] || record proxy "$https_proxy $no_proxy"; }"#;
    let outcome = FakeHost::new().run(setup, "test").exits_with(0);
    let expected = "proxy http://127.0.0.1:1 own.test,localhost,.localhost,127.0.0.1,127.0.0.0/8,::1";
    assert_eq!(outcome.calls_of("proxy"), [expected]);
}
