//! What `./dev run` and `./dev cluster` find out before they build.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
};

use whisp_testkit::free_address;

use super::fake_host::{FakeHost, write_script};

/// Ends the command where it would have compiled.
const STOP_AT_BUILD: &str = "during_cargo() { exit 42; }";
const UBUNTU: &str = "can_create_namespaces() { false; }
    kernel_setting() { if [[ $1 == *apparmor* ]]; then echo 1; fi; }";

fn run_on_free_ports() -> String {
    format!("run --api-addr {} --dashboard-addr {}", free_address(), free_address())
}

#[test]
fn one_message_names_everything_that_is_missing_before_any_download() {
    let host = FakeHost::new();
    host.install_rust("1.63.0");
    host.install_program("node", "echo v12.22.9");
    // It never answers a request.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = listener.local_addr().unwrap();
    let setup = format!("{UBUNTU}; ORDINARY_USER=1 MISSING='g++ libsnappy-dev passt'");
    let addresses = format!(
        "api_address() {{ echo {busy}; }}; dashboard_address() {{ echo {0}; }}; cluster_address() {{ echo {0}; }}",
        free_address()
    );
    for command in [format!("run --api-addr {busy}"), "cluster 1".to_owned()] {
        let outcome = host.run(&format!("{setup}; {addresses}"), &command).exits_with(1);
        assert_eq!(outcome.calls, [""; 0]);
        assert_eq!(outcome.stderr.matches("dev: ").count(), 1, "{}", outcome.stderr);
        outcome
            .says(&format!("{busy} is already in use"))
            .says("\n    sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0\n")
            .says("Rust 1.63.0 is older than")
            .says("Node.js v12.22.9 is too old")
            .says("sudo apt-get install -y g++ libsnappy-dev\n")
            .says("sudo apt-get install -y passt\n");
    }
}

#[test]
fn the_build_starts_without_passt() {
    let setup = format!("{STOP_AT_BUILD}; ORDINARY_USER=1 MISSING=passt UNAVAILABLE=passt");
    let outcome = FakeHost::new().run(&setup, &run_on_free_ports()).exits_with(42).says("functions have no network");
    assert!(!outcome.stderr.contains("apt-get"), "{}", outcome.stderr);
}

#[test]
fn only_a_node_with_sandboxes_needs_namespaces() {
    let (host, setup) = (FakeHost::new(), format!("{STOP_AT_BUILD}; {UBUNTU}"));
    host.run(&setup, &run_on_free_ports()).exits_with(1).says("user namespaces");
    for flags in ["--backend docker", "--unsafe-no-sandbox", "--config whisp.toml", "--help"] {
        host.run(&setup, &format!("{} {flags}", run_on_free_ports())).exits_with(42);
    }
}

#[test]
fn crates_packages_and_rocksdb_download_side_by_side() {
    let setup = format!(
        r#"{STOP_AT_BUILD}; MISSING='libclang-dev rsync'
        meet() {{ record "$1"; for other in ^crates ^packages ^rocksdb; do await_call "$other"; done; }}
        cargo() {{ meet crates; }}; run_apt() {{ meet packages; }}; use_rocksdb() {{ meet rocksdb; }}"#
    );
    FakeHost::new().run(&setup, &run_on_free_ports()).exits_with(42);
}

#[test]
fn a_failed_download_stops_the_build() {
    let host = FakeHost::new();
    host.run("cargo() { false; }", &run_on_free_ports()).exits_with(1).says("cannot download the crates");
    let outcome = host.run("MISSING=rsync; run_apt() { fail no mirror; }", &run_on_free_ports());
    assert_eq!(outcome.exits_with(1).says("no mirror").calls_of("cargo build"), [""; 0]);
}

#[test]
fn sudo_finds_the_invoking_users_rust() {
    let host = FakeHost::new();
    host.install_rust("1.63.0");
    let toolchain = host.path().join("alice/.rustup/stable");
    write_script(&toolchain.join("bin/rustc"), "echo rustc 1.999.0");
    write_script(&host.path().join("alice/.cargo/bin/rustc"), r#"echo "$RUSTUP_HOME/stable""#);
    let setup = r#"SUDO_USER=alice
        getent() { echo "$2:x:1000:1000::$HOME/$2:/bin/sh"; }
        during_cargo() { record found "$(command -v rustc)"; exit 42; }"#;
    let outcome = host.run(setup, &run_on_free_ports()).exits_with(42);
    assert_eq!(outcome.calls_of("found"), [format!("found {}/bin/rustc", toolchain.display())]);

    let without_rust = format!("{setup}; SUDO_USER=bob");
    host.run(&without_rust, &run_on_free_ports()).exits_with(1).says("Install it as bob").says("sudo env");
}

#[test]
fn calls_to_the_node_bypass_a_proxy() {
    let node = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = node.local_addr().unwrap();
    thread::spawn(move || {
        for mut connection in node.incoming().map(Result::unwrap) {
            let mut reader = BufReader::new(connection.try_clone().unwrap());
            reader.fill_buf().unwrap();
            connection.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}").unwrap();
            let _ = std::io::copy(&mut reader, &mut std::io::sink());
        }
    });
    let setup = format!(
        "export http_proxy=http://{}
        main() {{
            await_ready $$ {address}
            invoke_sample_action {address} you
            print_examples {address} link 2>&1 | grep -A 2 curl | bash -e
        }}",
        free_address()
    );
    FakeHost::new().run(&setup, "run").exits_with(0).says("answers {}");
}
