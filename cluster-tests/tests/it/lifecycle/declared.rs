//! What a developer declares takes effect, or is reported.

use super::*;

const INDEX: &str = "process.on('SIGTERM', () => { console.log('pool closed'); process.exit(); });
exports.main = ({ crash }) => {
  if (crash) process.kill(process.pid, 'SIGSEGV');
  return { traced: globalThis.traced, heap: Math.round(require('v8').getHeapStatistics().heap_size_limit / 2 ** 20) };
};";

#[test]
fn the_startup_variables_of_nodejs_take_effect() {
    let site = Site::start("");
    site.user.write("traced/tracing.js", "globalThis.traced = true;");
    site.user.write("traced/index.js", INDEX);
    let deploy = |options: &str, concurrency: &str| {
        let variable = format!("NODE_OPTIONS={options}");
        site.user.ok(&[
            "action",
            "update",
            "a",
            "traced",
            "--env",
            &variable,
            "--concurrency",
            concurrency,
            "--no-check",
        ]);
    };
    for concurrency in ["1", "4"] {
        deploy("--require ./tracing.js", concurrency);
        for _ in 0..2 {
            assert_eq!(site.call("a", &json!({})), json!({ "traced": true, "heap": 256 }));
        }
        let crash = site.api.invoke("a", &json!({ "crash": true })).expect(502);
        assert_eq!(annotation(&crash, "errorCause").unwrap(), "The process was killed by SIGSEGV (exit code 139)");
    }
    deploy("--max-old-space-size=100", "1");
    assert_eq!(site.call("a", &json!({})), json!({ "heap": 124 }));
    site.user.ok(&["action", "restart", "a"]);
    site.idle_log("a", "pool closed");

    let large = json!([{ "key": "LANG", "value": "C", "init": true }, { "key": "KEY", "value": "k".repeat(140_000), "init": true }]);
    let exec = json!({ "kind": "nodejs:default", "code": "const main = () => ({ length: process.env.KEY.length })" });
    site.api.put("/actions/large", &json!({ "exec": exec, "parameters": large })).expect(200);
    assert_eq!(site.call("large", &json!({})), json!({ "length": 140_000 }));

    deploy("--no-such-option", "1");
    let record = site.api.invoke_to_record("a", &json!({}));
    assert!(logs(&record).join("\n").contains("--no-such-option is not allowed in NODE_OPTIONS"), "{record:#}");
}

#[test]
fn a_module_for_another_python_is_named() {
    let site = Site::start("");
    site.user.write("wheel/__main__.py", "import fast\ndef main(args):\n    return {}\n");
    site.user.write("wheel/fast.cpython-37m-x86_64-linux-gnu.so", "\x7fELF");
    site.user.ok(&["action", "create", "a", "wheel", "--no-check"]);
    let error = site.api.invoke("a", &json!({})).expect(502)["response"]["result"]["error"].to_string();
    assert!(error.contains("was compiled for Python 3.7") && error.contains("--kind python:3.7"), "{error}");
}

#[test]
fn a_web_actions_response_is_compressed_for_a_client_that_accepts_it() {
    let site = Site::start("");
    let source = "function main({ size, stream }) {
  const text = 'x'.repeat(size);
  return { headers: { 'Content-Type': 'text/plain' }, body: stream ? (function* () { yield text; })() : text };
}";
    site.deploy("a.js", source, &["--web", "true"]);
    for (size, stream, is_compressed) in [(100, "", false), (1000, "", true), (200_000, "", true), (1000, "1", true)] {
        let url =
            format!("http://{}/api/v1/web/tester/default/a.js.http?size={size}&stream={stream}", site.node.address());
        let mut curl = std::process::Command::new("curl");
        let output = curl.args(["--noproxy", "*", "--silent", "--include", "--compressed", &url]).output().unwrap();
        let response = String::from_utf8(output.stdout).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(body == "x".repeat(size) && head.contains("content-encoding: gzip") == is_compressed, "{size}: {head}");
    }
}
