//! The launchers' side of stock libraries and of code that the node has unpacked.

use std::{fs, path::Path};

use protocol::ByteSize;
use serde_json::json;
use whisp_containers::{
    backend::process::ProcessOptions,
    runtime::{AnswerLimits, Endpoint, Observed},
};

use super::{Action, Runtime, TIMEOUT, run};
use crate::support::Fixture;

const REMEDY: &str = "run `whisp runtimes install` on the node";

/// A back end whose stock library directory is empty, and that directory.
async fn without_libraries() -> (Fixture, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut options = ProcessOptions::default();
    options.runtimes.dir = Some(directory.path().join("runtimes"));
    (Fixture::with_options(options, |_| {}).await, directory)
}

fn write(root: &Path, files: &[(&str, &str)]) {
    for (name, content) in files {
        let path = root.join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, content).expect("a file");
    }
}

async fn expect_remedy(runtime: &Runtime<'_>, source: &str, expected: bool) {
    let outcome = runtime.invoke(&Action::source(source)).await;
    assert!(outcome.result.get("error").is_some(), "{source}: {outcome:?}");
    let found = (outcome.error().contains(REMEDY), outcome.has_logged(REMEDY));
    assert_eq!(found, (expected, expected), "{source}: {outcome:?}");
}

#[tokio::test]
async fn a_missing_nodejs_library_names_the_remedy_until_it_is_installed() {
    let (fixture, directory) = without_libraries().await;
    let runtime = Runtime::new(&fixture, fixture.nodejs());
    let lazy = "const main = async () => require('openwhisk')";
    for source in [
        "require('openwhisk')",
        "import 'openwhisk'",
        "const main = () => require('openwhisk/lib/client')",
        "const main = () => import('openwhisk')",
        lazy,
    ] {
        expect_remedy(&runtime, source, true).await;
    }
    expect_remedy(&runtime, "require('not-in-stock')", false).await;

    let mut warm = runtime.start(&Action::source(lazy)).await.expect("an action");
    assert!(run(&mut warm, TIMEOUT).await.error().contains(REMEDY));
    write(directory.path(), &[("runtimes/nodejs/node_modules/openwhisk/index.js", "exports.origin = 'stock'")]);
    assert_eq!(run(&mut warm, TIMEOUT).await.result, json!({"origin": "stock"}));
    warm.destroy().await;

    let imported = "import library from 'openwhisk'; export const main = () => library";
    runtime.expect(Action::source(imported), json!({"origin": "stock"})).await;
    let own = [("index.mjs", imported), ("node_modules/openwhisk/index.js", "exports.origin = 'own'")];
    runtime.expect(Action::zipped(&own), json!({"origin": "own"})).await;
    expect_remedy(&runtime, "require('openwhisk/no-such-file')", false).await;
    fixture.stop().await;
}

#[tokio::test]
async fn a_missing_python_library_names_the_remedy_until_it_is_installed() {
    let (fixture, directory) = without_libraries().await;
    let runtime = Runtime::new(&fixture, "python:3.11");
    let lazy = "def main(args):\n    import kafka\n    return {'origin': kafka.origin}";
    let wrapped = "try:\n    import kafka.errors\nexcept ImportError as error:\n    raise RuntimeError() from error";
    for source in ["import kafka", wrapped, lazy] {
        expect_remedy(&runtime, source, true).await;
    }
    expect_remedy(&runtime, "import not_in_stock", false).await;

    let mut warm = runtime.start(&Action::source(lazy)).await.expect("an action");
    assert!(run(&mut warm, TIMEOUT).await.error().contains(REMEDY));
    let set = directory.path().join("runtimes/python3.11/site-packages");
    write(&set, &[("kafka/__init__.py", "origin = 'stock'"), ("colorsys.py", "1 / 0")]);
    assert_eq!(run(&mut warm, TIMEOUT).await.result, json!({"origin": "stock"}));
    warm.destroy().await;

    let order = "import colorsys, os, subprocess, sys\n\
        def main(args):\n    \
            later = sys.path[sys.path.index(os.environ['__WHISP_LIBRARIES']):]\n    \
            return {'before_host': all(path in later for path in sys.path if path.endswith('-packages')),\n        \
                'child': subprocess.call([sys.executable, '-c', 'import kafka'])}";
    runtime.expect(Action::source(order), json!({"before_host": true, "child": 0})).await;
    let own = [("__main__.py", lazy), (".whisp-packages/kafka.py", "origin = 'own'")];
    runtime.expect(Action::zipped(&own), json!({"origin": "own"})).await;
    expect_remedy(&runtime, "import kafka.no_such_module", false).await;
    fixture.stop().await;
}

#[tokio::test]
async fn prepared_code_is_run_where_it_lies() {
    // Without a sandbox, the launcher sees a directory that this test fills.
    let fixture = Fixture::with_sandbox(false).await;
    let python = "import os, required\ndef main(args): return {'directory': [os.getcwd(), os.environ['PWD']]}";
    let nodejs = "exports.main = () => ({ directory: [process.cwd(), process.env.PWD] })";
    for (kind, env) in
        [(fixture.nodejs(), json!({})), ("python:3.11", json!({})), ("python:3.11", json!({"LANG": "C"}))]
    {
        for top in ["", "app"] {
            let temporary = tempfile::tempdir().expect("a directory");
            let root = temporary.path().canonicalize().expect("its path");
            write(&root, &[(".whisp-packages/required.py", "")]);
            write(&root.join(top), &[("__main__.py", python), ("index.js", nodejs)]);

            let mut running = Runtime::new(&fixture, kind).container(ByteSize::mib(256)).await;
            let value = json!({"main": "main", "code": "", "binary": true, "env": env});
            let body = json!({"value": value, "prepared": {"directory": root}}).to_string();
            let called = running.call(Endpoint::Init, body.as_bytes(), TIMEOUT, AnswerLimits::default()).await;
            assert!(matches!(&called.observed, Observed::Answer(answer) if answer.status == 200), "{kind}: {called:?}");
            let directory = root.join(top).canonicalize().expect("its path");
            assert_eq!(run(&mut running, TIMEOUT).await.result, json!({"directory": [directory, directory]}), "{kind}");
            running.destroy().await;
        }
    }
    fixture.stop().await;
}
