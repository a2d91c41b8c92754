//! Functions as people write and package them, on one real node with the process back end.
//!
//! Each test runs its cases on one node and reports all that fail.

use std::{
    io::{Cursor, Write},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    client::{Api, logs},
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};
use zip::{System, ZipWriter, write::SimpleFileOptions};

const NODEJS: &str = "nodejs:default";
const PYTHON: &str = "python:default";
const GO: &str = "go:default";
const SKELETON: &str = "blackbox";

/// An action and what its activations must yield.
struct Case {
    name: &'static str,
    action: Value,
    /// The result of each activation. Activation `n` gets the arguments `{"n": n}`.
    results: Vec<Value>,
    /// What the first activation's stdout messages must be when joined.
    stdout: Option<String>,
}

impl Case {
    fn new(name: &'static str, kind: &str, code: &str, result: Value) -> Self {
        let mut action = json!({"exec": {"kind": kind, "code": code}, "limits": {"timeout": 40_000}});
        if kind == SKELETON {
            action["exec"]["image"] = json!("openwhisk/dockerskeleton");
        }
        Self { name, action, results: vec![result], stdout: None }
    }

    /// A Python function that runs `setup` on import and returns the list `[expression]`.
    fn python(name: &'static str, setup: &str, expression: &str, value: Value) -> Self {
        Self::new(name, PYTHON, &format!("{setup}\ndef main(args):\n    return [{expression}]\n"), json!([value]))
    }

    /// An action that must exceed its time limit.
    fn timing_out(name: &'static str, kind: &str, code: &str) -> Self {
        let error = json!({"error": "The action exceeded its time limits of 2000 milliseconds."});
        let mut case = Self::new(name, kind, code, error);
        case.action["limits"]["timeout"] = json!(2000);
        case
    }

    fn with_variable(mut self, key: &str, value: &str) -> Self {
        self.action["parameters"] = json!([{"key": key, "value": value, "init": true}]);
        self
    }

    fn with_stdout(self, stdout: &str) -> Self {
        Self { stdout: Some(stdout.to_owned()), ..self }
    }

    fn check(&self, api: &Api) -> Result<(), String> {
        let stored = api.put(&format!("/actions/{}", self.name), &self.action);
        if stored.status != 200 {
            return Err(format!("not stored: {} {}", stored.status, stored.text));
        }
        for (n, expected) in self.results.iter().enumerate() {
            // The body of the response is the bare result if that is an array.
            let reply = api.invoke(self.name, &json!({ "n": n }));
            let id =
                reply.headers.get("x-openwhisk-activation-id").ok_or_else(|| format!("not run: {}", reply.text))?;
            let record = api.record(id, Duration::from_secs(30));
            let (result, logs) = (&record["response"]["result"], logs(&record));
            if result != expected {
                return Err(format!("activation {n} returned {result} instead of {expected}; logs: {logs:?}"));
            }
            let stdout: String = logs.iter().filter_map(|line| Some(line.split_once(" stdout: ")?.1)).collect();
            if n == 0 && self.stdout.as_ref().is_some_and(|expected| *expected != stdout) {
                return Err(format!("unexpected stdout; logs: {logs:?}"));
            }
        }
        Ok(())
    }
}

fn check_all(cases: &[Case]) {
    let node = TestNode::start(program(), Options::default());
    let api = node.api();
    let failure = |case: &Case| case.check(&api).err().map(|reason| format!("{}: {reason:.2000}", case.name));
    let failures: Vec<_> = cases.iter().filter_map(failure).collect();
    assert!(failures.is_empty(), "{} of {} cases failed:\n{}", failures.len(), cases.len(), failures.join("\n"));
}

/// A base64 zip as a tool on `system` writes it. A name that ends in `/` is a directory, and content that starts with
/// `-> ` makes a symbolic link. No file is executable.
fn zip_from(system: System, entries: &[(&str, &str)]) -> String {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().system(system);
    for (name, content) in entries {
        if name.ends_with('/') {
            writer.add_directory(*name, options).expect("a directory");
        } else if let Some(target) = content.strip_prefix("-> ") {
            writer.add_symlink(*name, target, options).expect("a link");
        } else {
            writer.start_file(*name, options).expect("a file");
            writer.write_all(content.as_bytes()).expect("its content");
        }
    }
    STANDARD.encode(writer.finish().expect("a zip").into_inner())
}

fn zip(entries: &[(&str, &str)]) -> String {
    zip_from(System::Unix, entries)
}

/// `code` as `base64` prints it.
fn wrapped(code: &str) -> String {
    code.as_bytes().chunks(76).map(|line| String::from_utf8_lossy(line) + "\n").collect()
}

#[test]
fn archives_from_real_tools_run() {
    let (js, py) = ("exports.main = () => [42]\n", "def main(args):\n    return [42]\n");
    let script = "#!/bin/sh\necho '[42]'\n";
    let activate = "import pathlib, sys\nsys.path.append(str(pathlib.Path(__file__).parents[1] / 'packages'))\n";
    let virtualenv = [
        ("virtualenv/bin/activate_this.py", activate),
        ("virtualenv/bin/python", "-> /opt/python/bin/python3"),
        ("virtualenv/packages/answer.py", py),
    ];
    let imports_answer = "from answer import main\n";
    // The `-compile` option of OpenWhisk's Python images renames the source and adds a start script and an ActionLoop.
    let start = "#!/bin/bash\ncd \"$(dirname \"$0\")\"\nexec /usr/local/bin/python exec__.py\n";
    let compiled = [
        ("exec", start),
        ("exec.env", "openwhisk/action-python-v3.11"),
        ("exec__.py", "from main__ import main as main\n"),
    ];
    let reads_file = "exports.main = () => [Number(require('fs').readFileSync('data/caf\u{e9}'))]";
    let archives = [
        ("virtualenv", PYTHON, zip(&[&virtualenv[..], &[("__main__.py", imports_answer)]].concat())),
        ("linked-package", NODEJS, zip(&[("index.js", js), ("node_modules/shared", "-> ../../shared")])),
        ("precompiled", PYTHON, zip(&[&compiled[..], &[("main__.py", py)]].concat())),
        (
            "precompiled-virtualenv",
            PYTHON,
            zip(&[&compiled[..], &virtualenv, &[("main__.py", imports_answer)]].concat()),
        ),
        ("leading-slash", PYTHON, zip(&[("/", ""), ("/__main__.py", py)])),
        (
            "finder-nodejs",
            NODEJS,
            zip(&[("app/index.js", reads_file), ("app/data/cafe\u{301}", "42"), ("__MACOSX/app/._index.js", "")]),
        ),
        (
            "finder-python",
            PYTHON,
            zip(&[("app/__main__.py", py), (".DS_Store", ""), ("__MACOSX/app/.___main__.py", "")]),
        ),
        ("finder-script", SKELETON, zip(&[("app/exec", script), ("__MACOSX/app/._exec", "")])),
        (
            "windows-nodejs",
            NODEJS,
            zip_from(System::Dos, &[("index.js", "module.exports = require('./lib/a')\r\n"), ("lib\\a.js", js)]),
        ),
        (
            "windows-python",
            PYTHON,
            zip_from(System::Dos, &[("__main__.py", "\u{feff}from lib.a import main\r\n"), ("lib\\a.py", py)]),
        ),
        (
            "windows-script",
            SKELETON,
            zip_from(System::Dos, &[("exec", "#!/bin/sh\r\n/action/bin/tool\r\n"), ("bin\\tool", script)]),
        ),
        ("wrapped-nodejs", NODEJS, wrapped(&zip(&[("index.js", js)]))),
        ("wrapped-python", PYTHON, wrapped(&zip(&[("__main__.py", py)]))),
        ("wrapped-script", SKELETON, wrapped(&zip(&[("exec", script)]))),
    ];
    check_all(&archives.map(|(name, kind, code)| Case::new(name, kind, &code, json!([42]))));
}

#[test]
fn programs_and_scripts_run() {
    // Without care, the late acknowledgement would be taken for the first result and shift all others.
    let acknowledging = r#"#!/bin/sh
        sleep 0.2; echo '{"ok": true}' >&3
        while read -r request; do sleep 0.05; echo "$request" | sed 's/.*"n":\([0-9]\).*/[\1]/' >&3; done"#;
    let saved_on_windows = |source: &str| format!("\u{feff}{}", source.replace('\n', "\r\n"));
    let looping = "#!/bin/sh\nwhile read -r request; do\n  echo '[42]' >&3\ndone\n";
    check_all(&[
        Case {
            results: (0..4).map(|n| json!([n])).collect(),
            ..Case::new("late-acknowledgement", GO, &zip(&[("exec", acknowledging)]), Value::Null)
        },
        Case::new("crlf-loop", GO, &saved_on_windows(looping), json!([42])),
        Case::new("crlf-script", SKELETON, &saved_on_windows("#!/bin/sh\necho '[42]'\n"), json!([42])),
        Case::new("crlf-nodejs", NODEJS, &saved_on_windows("function main() {\n  return [42]\n}\n"), json!([42])),
        Case::new("crlf-python", PYTHON, &saved_on_windows("def main(args):\n    return [42]\n"), json!([42])),
    ]);
}

#[test]
fn nodejs_has_its_usual_environment() {
    // Allocates several times the memory limit, but keeps little of it alive.
    let garbage = "function main() {
        const window = []
        for (let round = 0; round < 80; round++) {
            window.push(Array.from({ length: 100000 }, (_, index) => ({ index, label: `item ${index}` })))
            if (window.length > 6) window.shift()
        }
        return [window.length]
    }";
    let module =
        [("package.json", r#"{"type": "module"}"#), ("index.js", "const n = await 42\nexport const main = () => [n]")];
    check_all(&[
        Case::new("garbage", NODEJS, garbage, json!([6])),
        Case::new("gc", NODEJS, "const main = () => [typeof global.gc()]", json!(["undefined"])),
        Case::new("own-dirname", NODEJS, "const __dirname = 'mine'\nconst main = () => [__dirname]", json!(["mine"])),
        Case::new("argv", NODEJS, "const main = () => [require('path').isAbsolute(process.argv[1])]", json!([true])),
        Case::new("es-module", NODEJS, &zip(&module), json!([42])),
    ]);
}

#[test]
fn python_has_its_usual_environment() {
    // `asyncio` keeps the `ssl` module that it was imported with, and rejects contexts from a second copy. A data
    // directory of the same name must not cause one to be loaded.
    let tls = "import asyncio, socket, ssl
async def upgrade():
    loop = asyncio.get_running_loop()
    near, far = socket.socketpair()
    far.setblocking(False)
    transport, protocol = await loop.create_connection(asyncio.Protocol, sock=near)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    handshake = loop.create_task(loop.start_tls(transport, protocol, context, server_hostname='peer'))
    hello = loop.create_task(loop.sock_recv(far, 1))
    done, _ = await asyncio.wait([handshake, hello], return_when=asyncio.FIRST_COMPLETED)
    return list(done.pop().result())
def main(args):
    return asyncio.run(upgrade())
";
    let tls_handshake_record = json!([22]);
    let hosts = "open('/etc/hosts').read().split()";
    let pool = "multiprocessing.get_context('spawn').Pool(1).map(len, ['a', 'bc'])";
    check_all(&[
        Case::python("dev-stdout", "import os", "os.system('echo by name > /dev/stdout && : > /dev/stderr')", json!(0))
            .with_stdout("by name"),
        Case::python("reconfigure", "import sys\nsys.stdout.reconfigure(encoding='utf-8')", "print('é')", Value::Null)
            .with_stdout("é"),
        Case::python("host-name", "import socket", &format!("socket.gethostname() in {hosts}"), json!(true)),
        Case::python("pty", "import os", "os.isatty(os.openpty()[1])", json!(true)),
        Case::python("time-zone", "import time", "time.strftime('%H:%M', time.localtime(0))", json!("05:30"))
            .with_variable("TZ", "Asia/Kolkata"),
        Case::python("spawn", "import multiprocessing", pool, json!([1, 2])),
        Case::new("ssl-directory", PYTHON, &zip(&[("__main__.py", tls), ("ssl/ca.pem", "")]), tls_handshake_record),
    ]);
}

#[test]
fn no_output_is_lost() {
    let unfinished = "function main() { process.stdout.write('50%') }";
    let sleeping = "import time\ndef main(args):\n    print('50%')\n    time.sleep(60)\n";
    check_all(&[
        Case::new("unfinished-nodejs", NODEJS, unfinished, json!({})).with_stdout("50%"),
        Case::python("unfinished-python", "", "print('50%', end='')", Value::Null).with_stdout("50%"),
        Case::python("long-line", "", "print('€' * 20000)", Value::Null).with_stdout(&"€".repeat(20_000)),
        Case::timing_out("timeout-python", PYTHON, sleeping).with_stdout("50%"),
        Case::timing_out("timeout-script", SKELETON, "#!/bin/sh\necho 50%\nsleep 60").with_stdout("50%"),
    ]);
}
