//! The ways in which people and tools lay out a Python action.

use serde_json::json;

use super::{Action, Runtime};

checks! {
    |_| "python:3.11";
    sources_may_come_from_windows,
    a_single_top_directory_is_entered,
    precompiled_archives_run_their_source,
    data_does_not_unload_a_module,
    own_modules_take_precedence,
    virtualenvs_of_other_systems_are_found,
}

const FINE: &str = "def main(args): return {'fine': 1}";

async fn sources_may_come_from_windows(runtime: &Runtime<'_>) {
    let source = "\u{feff}#!/usr/bin/env python3\r\ndef main(args):\r\n    return {'text': '''é\r\n'''}\r\n";
    let imported = [("__main__.py", "\u{feff}from helper import main\r\n"), ("helper.py", source)];
    let mut wrapped = Action::zipped(&imported);
    wrapped.code.0.insert_str(76, "\r\n");
    for action in [Action::source(source), Action::zipped(&[("exec", source)]), Action::zipped(&imported), wrapped] {
        runtime.expect(action, json!({"text": "é\n"})).await;
    }
}

async fn a_single_top_directory_is_entered(runtime: &Runtime<'_>) {
    let source = "import os, helper\n\
        def main(args): return {'data': open('data').read(), 'pwd': os.environ['PWD'] == os.getcwd()}";
    let mut files = vec![
        ("my app/__main__.py", source),
        ("my app/helper.py", ""),
        ("my app/data", "inner"),
        ("__MACOSX/my app/._data", ""),
        (".git/HEAD", ""),
        ("README", ""),
    ];
    runtime.expect(Action::zipped(&files), json!({"data": "inner", "pwd": true})).await;

    let at_the_root = [files.as_slice(), &[("__main__.py", FINE)]].concat();
    runtime.expect(Action::zipped(&at_the_root), json!({"fine": 1})).await;

    files.push(("second/__main__.py", FINE));
    let outcome = runtime.invoke(&Action::zipped(&files)).await;
    assert!(outcome.has_logged("Zip file does not include main__"), "{outcome:?}");
}

async fn precompiled_archives_run_their_source(runtime: &Runtime<'_>) {
    let files = [
        ("exec", "#!/bin/bash\ncd \"$(dirname $0)\" && exec /usr/local/bin/python exec__.py\n"),
        ("exec.env", "openwhisk/action-python-v3.11"),
        ("main__.py", "def main(args): return {'entry': 'main'}\ndef niam(args): return {'entry': 'niam'}"),
        ("exec__.py", "import sys\nfrom main__ import niam as main\nsys.exit('not to be run')"),
    ];
    // The entry function was chosen at compile time.
    runtime.expect(Action::zipped(&files), json!({"entry": "niam"})).await;
    runtime.expect(Action::zipped(&files[..3]), json!({"entry": "main"})).await;
}

async fn data_does_not_unload_a_module(runtime: &Runtime<'_>) {
    let source = "import asyncio.sslproto, http.client, logging, ssl, time\n\
        def main(args):\n    \
            return {'same': [asyncio.sslproto.ssl is ssl, http.client.ssl is ssl, asyncio.log.logging is logging, logging.time is time]}";
    // A built-in module such as `time` takes precedence over any file.
    let files = [("__main__.py", source), ("ssl/authority.pem", ""), ("logging.conf", ""), ("time.py", "1 / 0")];
    runtime.expect(Action::zipped(&files), json!({"same": [true, true, true, true]})).await;
}

async fn own_modules_take_precedence(runtime: &Runtime<'_>) {
    let source = "import base64, calendar, csv, uuid, whisp_layout\n\
        def main(args): return {'from': [module.origin for module in (base64, whisp_layout, calendar, csv, uuid)]}";
    let files = [
        ("__main__.py", source),
        ("base64.py", "origin = 'action'"),
        ("whisp_layout.py", "origin = 'action'"),
        ("calendar.py", "origin = 'action'"),
        ("virtualenv/lib/python3.11/site-packages/calendar.py", "origin = 'virtualenv'"),
        ("virtualenv/lib/python3.11/site-packages/csv/__init__.py", "origin = 'virtualenv'"),
        (".whisp-packages/csv.py", "origin = 'requirements'"),
        (".whisp-packages/uuid.py", "origin = 'requirements'"),
    ];
    let expected = json!({"from": ["action", "action", "action", "virtualenv", "requirements"]});
    runtime.expect(Action::zipped(&files), expected).await;
}

async fn virtualenvs_of_other_systems_are_found(runtime: &Runtime<'_>) {
    let source = "import subprocess, sys, linked, packaged\n\
        def main(args): return {'child': subprocess.call([sys.executable, '-c', 'import linked, packaged'], cwd='/')}";
    for packages in ["lib/python3.7", "lib64/python3.7", "Lib"] {
        let names = ["packaged.py", "paths.pth", "more/linked.py"];
        let [module, paths, linked] = names.map(|name| format!("virtualenv/{packages}/site-packages/{name}"));
        let files = [("__main__.py", source), (&module, ""), (&paths, "more\r\n"), (&linked, "")];
        runtime.expect(Action::zipped(&files), json!({"child": 0})).await;
    }
}
