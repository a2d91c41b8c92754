//! conda-forge's real packages work in a sandbox, at the path for which the node installed them.

use cluster_tests::{client::ActionOptions, node::TestNode};
use serde_json::{Value, json};

use super::start;

const SHELL: &str = "
import subprocess
def main(args):
    done = subprocess.run(['sh', '-ec', args['script']], cwd='/tmp', capture_output=True, text=True)
    return {'code': done.returncode, 'stdout': done.stdout.strip(), 'stderr': done.stderr}
";

/// Installs `toolchains`, and returns what `script` prints with them first on its `PATH`.
fn output_with(toolchains: &[&str], script: &str) -> String {
    let node = start("[toolchains]\ndownload = true".to_owned());
    let path: String = toolchains.iter().map(|toolchain| format!("{}/bin:", install(&node, toolchain))).collect();
    let options = ActionOptions { memory_mb: Some(512), ..ActionOptions::default() };
    node.api().put_action("shell", "python:default", SHELL, options);
    let script = json!({ "script": format!("PATH={path}$PATH\n{script}") });
    let result = node.api().invoke("shell", &script).expect(200)["response"]["result"].take();
    assert_eq!(result["code"], 0, "{result:#}");
    result["stdout"].as_str().unwrap().to_owned()
}

/// Returns its prefix.
fn install(node: &TestNode, toolchain: &str) -> String {
    let entry: Value = serde_json::from_str(&node.command(&["toolchain", "install", toolchain, "--json"])).unwrap();
    format!("/whisp/toolchains/{}", entry["id"].as_str().unwrap())
}

#[test]
fn python_has_pip_time_zones_headers_and_the_systems_cas() {
    let script = r#"pip --version | grep -q /whisp/toolchains/python-3.13
        uv venv --quiet --offline env
        env/bin/python - <<'END'
import os, sqlite3, ssl, sys, sysconfig, zoneinfo
print(sys.version_info[:2], os.path.exists(sysconfig.get_config_var('INCLUDEPY') + '/Python.h'))
print(os.path.realpath(ssl.get_default_verify_paths().cafile).startswith('/etc/'))
print(zoneinfo.TZPATH[0].startswith(sys.base_prefix), zoneinfo.ZoneInfo('Europe/Paris'))
END"#;
    assert_eq!(output_with(&["python", "uv"], script), "(3, 13) True\nTrue\nTrue Europe/Paris");
}

#[test]
fn nodejs_and_bun_run_scripts() {
    let script = r#"echo '{"scripts": {"major": "node -p \"parseInt(process.versions.node)\""}}' >package.json
        npm run --silent --no-update-notifier major
        bun --print '6 * 7'"#;
    assert_eq!(output_with(&["nodejs", "bun"], script), "24\n42");
}

#[test]
fn maven_runs_on_the_chosen_jdk_which_trusts_the_systems_cas() {
    let script = r#"mvn --version | grep -o 'Java version: [0-9]*'
        trusted=$(keytool -list -cacerts -storepass changeit | grep -c trustedCertEntry)
        test "$trusted" = "$(grep -c 'BEGIN CERTIFICATE' /etc/ssl/certs/ca-certificates.crt)""#;
    assert_eq!(output_with(&["maven", "java"], script), "Java version: 21");
}

#[test]
fn go_compiles() {
    let script = "echo 'package main; func main() { print(6 * 7) }' >a.go; go run a.go 2>&1; go env GOVERSION";
    let output = output_with(&["go:1.24"], script);
    assert!(output.starts_with("42go1.24"), "{output}");
}

#[test]
fn rust_compiles_with_its_own_linker_and_with_the_hosts() {
    let script = r#"echo 'fn main() { println!("{}", 6 * 7) }' >a.rs
        for linker in cc "$(uname -m)-conda-linux-gnu-gcc"; do rustc -C linker="$linker" a.rs; ./a; done"#;
    assert_eq!(output_with(&["rust"], script), "42\n42");
}
