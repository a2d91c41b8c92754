//! The commands of docs/start/install.md, run as a user with sudo would.

mod system_upgrade;

use std::process::Command;

use cluster_tests::servers;
use serde_json::{Value, json};

use super::{assert_builds_apps, debian::Debian, debian_root, dist, documented, output};

const GUEST_KEY: &str =
    "23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP";
const MAIN_PID: &str = "systemctl show --property=MainPID --value whisp";
const REINSTALL: &str = "sudo apt-get install --reinstall ./whisp_*.deb";

#[test]
fn the_package_runs_an_example_and_keeps_its_data() {
    let Some(root) = debian_root() else { return };
    let packages = dist();
    let Some(debian) = Debian::boot(&root, packages.path()) else { return };
    debian.run_as_user("sha256sum --check SHA256SUMS");

    let commands = documented("start/install.md", "Debian package");
    assert_eq!(commands.lines().count(), 3);
    let printed = debian.run_as_user(&commands);
    assert!(printed.contains("run:  sudo whisp setup --example") && printed.contains("Hello, world!"), "{printed}");
    assert_is_private_and_sandboxed(&debian);
    assert_has_its_files(&debian, "/usr");
    assert_commands_default_to_the_service(&debian);
    let printed = debian.run_as_user(&documented("start/install.md", "Next steps"));
    assert!(printed.contains("Hello, you!"), "{printed}");
    deploy_app(&debian);
    assert_app_counts(&debian, 1);
    assert_builds_apps(&debian.run("whisp user create builder"), |command| debian.run_as_user(command));

    // Reinstalling runs the same maintainer scripts as an upgrade.
    let pid = debian.run(&format!("sed -i '1i node_name = \"edited\"' /etc/whisp.toml; {MAIN_PID}"));
    debian.run_as_user(REINSTALL);
    assert_ne!(debian.run(MAIN_PID), pid);
    assert_example_answers(&debian);
    assert!(debian.run("whisp node list").contains("edited"));
    assert_app_counts(&debian, 2);

    debian.run_as_user("sudo apt-get remove whisp");
    assert_eq!(debian.run(MAIN_PID), "0");
    debian.run_as_user(REINSTALL);
    assert_example_answers(&debian);

    debian.run("systemctl disable --now whisp");
    debian.run_as_user(REINSTALL);
    assert_eq!(debian.run(&format!("{MAIN_PID}; systemctl is-enabled whisp || true")), "0\ndisabled");
    let error = debian.fail_as_user("sudo whisp status");
    assert!(error.contains("systemctl start whisp"), "{error}");

    assert!(debian.run_as_user("sudo apt-get purge whisp").contains("Whisp's data was kept"));
    assert_eq!(debian.run("find /etc /usr /var/lib/systemd -name '*whisp*'"), "");
    debian.run("grep edited /var/lib/whisp/whisp.toml.saved");
    debian.run_as_user(REINSTALL);
    assert_example_answers(&debian);

    joins_another_cluster(&debian);
}

#[test]
fn the_tarball_runs_an_example() {
    let Some(root) = debian_root() else { return };
    let packages = dist();
    let Some(debian) = Debian::boot(&root, packages.path()) else { return };
    let printed = debian.run_as_user(&documented("start/install.md", "Tarball"));
    assert!(printed.contains("Hello, world!"), "{printed}");
    assert_is_private_and_sandboxed(&debian);
    assert_has_its_files(&debian, "/usr/local");
    deploy_app(&debian);
    assert_app_counts(&debian, 1);
}

#[test]
fn lintian_finds_no_error() {
    let Some(lintian) = servers::program("lintian") else { return };
    let packages = dist();
    let script = r#""$0" --no-cfg --fail-on error whisp_*.deb"#;
    println!("{}", output(Command::new("sh").args(["-c", script]).arg(lintian).current_dir(&packages)));
}

fn assert_commands_default_to_the_service(debian: &Debian) {
    let findings = debian.run_as_user("sudo whisp doctor");
    assert!(findings.contains("127.0.0.1:3233 (TCP) is held by the running node"), "{findings}");
    let unprivileged = debian.run_as_user("whisp doctor || true");
    assert!(unprivileged.contains("run `sudo whisp doctor` to check the service"), "{unprivileged}");
    let runtimes = debian.run_as_user("sudo whisp runtimes list --json");
    assert!(runtimes.contains("/var/lib/whisp/runtimes"), "{runtimes}");
    let local = debian.run_as_user("mkdir -p own/whisp-data; cd own; sudo whisp runtimes list --json");
    assert!(local.contains("whisp-data/runtimes"), "{local}");
}

fn assert_example_answers(debian: &Debian) {
    debian.wait_for("curl --fail --silent --show-error 127.0.0.1:3233/ready");
    let result: Value = serde_json::from_str(&debian.run_as_user("whisp action invoke greet --result")).unwrap();
    assert_eq!(result, json!({ "greeting": "Hello, world!" }));
}

/// An app that returns a secret, and counts its visits in the namespace's state.
fn deploy_app(debian: &Debian) {
    let printed = debian.run_as_user(
        r#"mkdir shop
        cat >shop/server.js <<'END'
const { state } = require('@whisp/state');
require('node:http').createServer(async (request, response) => {
  const visits = request.url === '/visit' ? await state.increment('visits') : 0;
  response.end(JSON.stringify({ password: process.env.PASSWORD, visits }));
}).listen(process.env.PORT);
END
        echo opensesame | whisp secret set PASSWORD
        whisp app deploy shop shop --secret PASSWORD"#,
    );
    assert!(printed.contains("http://shop.localhost:3233"), "{printed}");
}

fn assert_app_counts(debian: &Debian, visits: u32) {
    let body = debian.run_as_user("curl --fail --silent --show-error http://shop.localhost:3233/visit");
    assert_eq!(serde_json::from_str::<Value>(&body).unwrap(), json!({ "password": "opensesame", "visits": visits }));
    assert_eq!(debian.run_as_user("whisp state get visits"), visits.to_string());
}

fn assert_is_private_and_sandboxed(debian: &Debian) {
    let modes = debian.run("stat --format '%a %U' /etc/whisp.toml /var/lib/whisp /home/alice/.wskprops");
    assert_eq!(modes, "600 root\n700 root\n600 alice");
    let url = "127.0.0.1:3233/api/v1/namespaces";
    assert_eq!(debian.run(&format!("curl -s -o /dev/null -w '%{{http_code}}' --user {GUEST_KEY} {url}")), "401");
    let error = debian.fail_as_user("whisp token");
    assert!(error.contains("permission denied"), "{error}");

    let seen = debian.run_as_user(
        r#"echo 'import os
def main(_): return {"root": os.getuid() == 0, "data": os.path.exists("/var/lib/whisp")}' >inspect.py
        whisp action create inspect inspect.py >/dev/null
        whisp action invoke inspect --result"#,
    );
    assert_eq!(serde_json::from_str::<Value>(&seen).unwrap(), json!({ "root": false, "data": false }));
}

fn assert_has_its_files(debian: &Debian, prefix: &str) {
    debian.run(&format!(
        "cd {prefix}/share
        zgrep -q '^.TH' man/man1/whisp.1.gz
        zgrep -q data.-dir man/man1/whisp-start.1.gz
        bash -ec 'source bash-completion/completions/whisp; complete -p whisp'
        grep -q '#compdef whisp' zsh/*/_whisp
        grep -q 'complete -c whisp' fish/vendor_completions.d/whisp.fish
        zgrep -q '^==== librocksdb-sys' doc/whisp/third-party-licenses.txt.gz
        test -s whisp/examples/sequence/manifest.yaml -a -s whisp/whisp.example.toml
        test -s doc/whisp/docs/start/install.md
        grep -q rollback doc/whisp/html/searchindex*.js
        test -s whisp/schemas/manifest.json
        curl --fail --silent --show-error 127.0.0.1:3280/dashboard/ | grep -qi '<html'"
    ));
}

/// The installed node has a cluster of its own, which it must leave first.
fn joins_another_cluster(debian: &Debian) {
    let token = "the-token-of-another-cluster";
    debian.run(&format!(
        "systemd-run whisp start --data-dir /srv/other --node-name other --backend simulated --token {token} \
         --api-addr 127.0.0.1:4233 --cluster-addr 127.0.0.1:8233"
    ));
    let variables = documented("start/install.md", "Adding a machine to a cluster");
    debian.run_as_user(&variables.replace("10.0.0.1:7233", "127.0.0.1:8233").replace("=...", &format!("={token}")));
    debian.wait_for("whisp node list | grep other");
    let findings = debian.run_as_user("sudo whisp doctor || true");
    let is_seed_checked = findings.lines().any(|line| line.starts_with("ok") && line.contains("127.0.0.1:8233"));
    assert!(is_seed_checked, "{findings}");
    assert_eq!(debian.run("stat --format %a /etc/default/whisp; ls -d /var/lib/whisp.old/store | wc -l"), "600\n1");
}
