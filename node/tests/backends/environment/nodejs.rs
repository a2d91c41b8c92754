//! A Node.js action has what OpenWhisk's runtime gives it, and may be an ES module.

use std::time::Duration;

use protocol::ByteSize;
use serde_json::json;

use super::{Action, Runtime};

checks! {
    crate::support::Fixture::nodejs;
    scripts_have_openwhisks_globals,
    a_script_has_a_real_module,
    single_files_may_be_modules,
    archives_may_be_modules,
    errors_of_modules_are_reported,
    a_single_top_directory_is_entered,
    the_heap_follows_the_memory_limit,
    heap_options_leave_the_code_cache_usable,
    output_survives_a_timeout_and_an_exit,
    the_system_is_complete,
}

async fn scripts_have_openwhisks_globals(runtime: &Runtime<'_>) {
    for source in [
        "function main() { const unused = new WeakRef({}); return new Promise((done) => setImmediate(() => { \
         global.gc(); done({ fine: unused.deref() === undefined }) })) }",
        "const main = () => ({ fine: process.argv.length === 2 && path.isAbsolute(process.argv[1]) })",
        "const main = () => ({ fine: fs.statSync(__dirname).isDirectory() })",
        "const __dirname = 1, __filename = 2, fs = 3, path = 4, module = 5, exports = 6, require = 7;
         function main() { return { fine: __dirname + require === 8 } }",
        "\u{feff}#!/usr/bin/env node\r\n'use strict';\r\nfunction main() {\r\n return { fine: this === undefined } }\r\n",
        "function main() { const { Worker } = require('worker_threads'); return new Promise((done) => \
         new Worker('0', { eval: true }).on('exit', (code) => done({ fine: code === 0 }))) }",
    ] {
        runtime.expect(Action::source(source), json!({"fine": true})).await;
    }
}

async fn a_script_has_a_real_module(runtime: &Runtime<'_>) {
    for source in [
        "const main = () => ({ fine: module instanceof require('module') && module.require('path') === path })",
        "const early = module.loaded; module.exports = { main: () => ({ fine: !early && module.loaded }) }",
        "const main = () => ({ fine: module.path === __dirname && module.filename === __filename })",
        "if (require.main === module) throw 'run as a program'; const main = () => ({ fine: !module.parent })",
        "fs.mkdirSync('lib'); fs.writeFileSync('lib/own.js', 'exports.fine = module.parent.id === `.`');
         module.paths.push(path.resolve('lib')); const main = () => require('own')",
    ] {
        runtime.expect(Action::source(source), json!({"fine": true})).await;
    }
}

async fn single_files_may_be_modules(runtime: &Runtime<'_>) {
    for (main, source) in [
        ("main", "import { sep } from 'node:path'; export const main = () => ({ fine: sep === '/' })"),
        ("niam", "import os from 'os'; function niam() { return { fine: !!os.EOL } } // not exported"),
        ("main", "\u{feff}const fine = await true;\r\nconst own = () => ({ fine });\r\nexport { own as main }"),
        ("main", "export default { main: () => ({ fine: import.meta.url.startsWith('file:') }) }"),
        ("main", "const { sep } = await import('path'); exports.main = () => ({ fine: sep === require('path').sep })"),
        ("main", "import { env } from 'process'; export const main = () => ({ fine: env.__OW_NAMESPACE === 'guest' })"),
    ] {
        runtime.expect(Action::source(source).main(main), json!({"fine": true})).await;
    }
}

async fn archives_may_be_modules(runtime: &Runtime<'_>) {
    const MODULE: &str = "const fine = await true; export const main = () => ({ fine })";
    const SCRIPT: &str = "module.exports = Object.freeze({ main: () => ({ fine: true }) })";
    const TYPED: &str = r#"{"type": "module"}"#;
    let importing = "export { main } from 'dependency'";
    let cases: [(&str, &[(&str, &str)]); 9] = [
        ("main", &[("package.json", TYPED), ("index.js", MODULE)]),
        ("main", &[("index.mjs", MODULE)]),
        ("main", &[("package.json", "\u{feff}{\"main\": \"a #1.mjs\"}"), ("a #1.mjs", MODULE)]),
        (
            "main",
            &[
                ("package.json", r#"{"exports": {".": {"types": "./t", "import": "./a.mjs"}}}"#),
                ("t", ""),
                ("a.mjs", MODULE),
            ],
        ),
        ("main", &[("package.json", r#"{"main": "dist/a.js"}"#), ("dist/package.json", TYPED), ("dist/a.js", MODULE)]),
        ("main", &[("package.json", TYPED), ("index.cjs", SCRIPT)]),
        (
            "main",
            &[
                ("index.mjs", importing),
                ("node_modules/dependency/package.json", r#"{"main": "a.mjs"}"#),
                ("node_modules/dependency/a.mjs", MODULE),
            ],
        ),
        ("lib/a.main", &[("lib/a.mjs", MODULE)]),
        ("a.default", &[("a.mjs", "export default () => ({ fine: true })")]),
    ];
    for (main, files) in cases {
        println!("{files:?}");
        runtime.expect(Action::zipped(files).main(main), json!({"fine": true})).await;
    }
}

async fn errors_of_modules_are_reported(runtime: &Runtime<'_>) {
    for (action, reason) in [
        (Action::source("import os from 'os'; x y"), "SyntaxError: Unexpected identifier"),
        (Action::source("await Promise.reject(new Error('planned'))"), "Error: planned"),
        (Action::source("export const other = 1"), "Action entrypoint 'main' is not a function."),
        (Action::zipped(&[("index.mjs", "import 'absent'")]), "Cannot find package 'absent'"),
        (Action::zipped(&[("package.json", "{"), ("index.js", "")]), "package.json"),
    ] {
        let error = runtime.invoke(&action).await.error();
        assert!(error.contains("Initialization has failed") && error.contains(reason), "{}: {error}", runtime.kind);
    }
}

async fn a_single_top_directory_is_entered(runtime: &Runtime<'_>) {
    let source = "exports.main = () => ({ data: require('fs').readFileSync('data', 'utf8'), \
        pwd: process.env.PWD === process.cwd() })";
    let mut files = vec![
        ("app/index.js", source),
        ("app/app.js", source),
        ("app/data", "inner"),
        ("__MACOSX/app/._data", ""),
        (".git/HEAD", ""),
        ("data", "outer"),
    ];
    for (main, data) in [("main", "inner"), ("index.main", "inner"), ("app/app.main", "outer")] {
        runtime.expect(Action::zipped(&files).main(main), json!({"data": data, "pwd": true})).await;
    }
    files.push(("second/index.js", source));
    let error = runtime.invoke(&Action::zipped(&files)).await.error();
    assert!(error.contains("must contain either package.json or index.js at the root"), "{error}");
}

async fn the_heap_follows_the_memory_limit(runtime: &Runtime<'_>) {
    let limit = "const main = () => ({ mib: require('v8').getHeapStatistics().heap_size_limit / 2 ** 20 })";
    for mib in [128, 512] {
        runtime.expect(Action { memory: ByteSize::mib(mib), ..Action::source(limit) }, json!({ "mib": mib })).await;
    }
    // About 25 MB stay reachable, and ten times as much becomes garbage after it was promoted.
    let garbage = "function main() { const kept = []; for (let n = 0; n < 50; n++) \
        kept[n % 5] = Array.from({ length: 70000 }, (_, i) => ({ i, name: `item ${i}` })); return { kept: kept.length } }";
    runtime.expect(Action { memory: ByteSize::mib(128), ..Action::source(garbage) }, json!({"kept": 5})).await;

    // The kernel ends the small container. In the large one, V8's unused semi-spaces let it reach its own limit first.
    let leak = "function main() { const kept = []; for (;;) kept.push(new Array(200000)) }";
    for mib in [128, 512] {
        let exhausted = json!({"error": "The action exhausted its memory and was aborted."});
        runtime.expect(Action { memory: ByteSize::mib(mib), ..Action::source(leak) }, exhausted).await;
    }
}

async fn heap_options_leave_the_code_cache_usable(runtime: &Runtime<'_>) {
    // The tag is derived from V8's version and flags. Only a cache with an equal tag is accepted.
    let source = "function main() {
        const plain = require('child_process').execFileSync(process.execPath, ['-p', 'v8.cachedDataVersionTag()']);
        return { usable: parseInt(plain) === require('v8').cachedDataVersionTag() } }";
    runtime.expect(Action::source(source), json!({"usable": true})).await;
}

async fn output_survives_a_timeout_and_an_exit(runtime: &Runtime<'_>) {
    // Several times what a pipe holds. It is written during `/init`, so that it precedes the timeout on any machine.
    let output = "for (let n = 0; n < 300; n++) console.log('x'.repeat(1000)); process.stdout.write('unfinished');";
    for ending in ["function main() { for (;;); }", "process.exit(1)"] {
        let action = Action::source(&format!("{output} {ending}"));
        let outcome = runtime.invoke_within(&action, Duration::from_millis(100)).await;
        let stdout: Vec<_> = outcome.logs.iter().filter(|line| line.starts_with("stdout")).collect();
        assert_eq!(stdout.len(), 301, "{}: {ending}", runtime.kind);
        assert_eq!(stdout[300], "stdout: unfinished");
    }
}

async fn the_system_is_complete(runtime: &Runtime<'_>) {
    let source = "async function main() {
        fs.writeFileSync('/dev/stderr', 'named\\n');
        const { address } = await require('dns').promises.lookup(require('os').hostname(), 4);
        return { address: address.startsWith('127.'), hour: new Date(0).getHours(),
                 authorities: require('tls').rootCertificates.length > 0 } }";
    let action = Action::source(source).env(json!({"TZ": "Asia/Tokyo"}));
    let outcome = runtime.expect(action, json!({"address": true, "hour": 9, "authorities": true})).await;
    assert_eq!(outcome.logs, ["stderr: named"]);
}
