//! The state clients for Node.js and Python, as actions and apps import them.

use cluster_tests::{
    apps::{Visitor, definition, deploy},
    archive::{Zip, input_text},
    client::{ActionOptions, Api},
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

const NODEJS: &str = "nodejs:default";
const PYTHON: &str = "python:default";

// Each of these programs answers with `{"count": N}`, where N is the sum of its increment.
const ES_MODULE: &str = "import { state } from '@whisp/state';
    export const main = async () => ({ count: await state.increment('count') });
    export const handler = main;
    export default { fetch: async () => Response.json(await main()) };";
const COMMON_JS: &str = "const { state } = require('@whisp/state');
    exports.main = async () => ({ count: await state.increment('count') });
    if (require.main === module) require('http').createServer(async (_, response) => {
        response.end(JSON.stringify(await exports.main()));
    }).listen(process.env.PORT, '127.0.0.1');";
const PYTHON_MODULE: &str = "
import http.server, json, os
from whisp_state import state

def main(*_):
    return {'count': state.increment('count')}

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b'HTTP/1.0 200 OK\\r\\n\\r\\n' + json.dumps(main()).encode())

if __name__ == '__main__':
    http.server.HTTPServer(('127.0.0.1', int(os.environ['PORT'])), Handler).serve_forever()
";

fn start(unsafe_no_sandbox: bool) -> TestNode {
    let config = "containers.prewarm = []\n".to_owned();
    TestNode::start(program(), Options { config, unsafe_no_sandbox, ..Options::default() })
}

fn zip(files: &[(&str, &str)]) -> Zip {
    files.iter().fold(Zip::default(), |zip, (name, text)| zip.file(name, 0o644, text))
}

/// The record of one activation of `code`.
fn run(api: &Api, kind: &str, code: &str, options: ActionOptions) -> Value {
    api.put_action("probe", kind, code, options);
    api.invoke_to_record("probe", &json!({}))
}

#[track_caller]
fn assert_returns(api: &Api, kind: &str, code: &str, expected: Value) {
    let record = run(api, kind, code, ActionOptions::default());
    assert_eq!(record["response"]["result"], expected, "{record:#}");
}

fn stored_count(api: &Api) -> Value {
    api.get(&crate::state::at("count")).expect(200)
}

#[test]
fn each_method_works_and_a_retried_write_is_applied_once() {
    let node = start(false);
    let api = node.api();
    for (kind, file) in [(NODEJS, "state-clients/checks.js"), (PYTHON, "state-clients/checks.py")] {
        // Nothing listens there.
        let proxy = json!([{ "key": "HTTP_PROXY", "value": "http://127.0.0.1:1", "init": true }]);
        let options = ActionOptions { parameters: Some(proxy), ..ActionOptions::default() };
        let record = run(&api, kind, &input_text(file), options);
        assert_eq!(record["response"]["result"], json!({ "passed": true }), "{record:#}");
    }
    for (kind, code) in [(NODEJS, COMMON_JS), (PYTHON, PYTHON_MODULE)] {
        let annotations = Some(json!([{ "key": "provide-state", "value": false }]));
        let record = run(&api, kind, code, ActionOptions { annotations, ..ActionOptions::default() });
        assert!(record["response"]["result"]["error"].to_string().contains("-a provide-state false"), "{record:#}");
    }
}

#[test]
fn actions_and_apps_import_it_unless_they_have_a_module_of_that_name() {
    let node = start(false);
    let api = node.api();
    let other_package = ("node_modules/other/index.js", "");
    let virtualenv = ("virtualenv/lib/python3/site-packages/other.py", "");
    let actions = [
        (NODEJS, COMMON_JS.to_owned()),
        (NODEJS, ES_MODULE.to_owned()),
        (NODEJS, zip(&[("index.js", COMMON_JS), other_package]).code()),
        (NODEJS, zip(&[("index.mjs", ES_MODULE), other_package]).code()),
        (PYTHON, zip(&[("__main__.py", PYTHON_MODULE), virtualenv]).code()),
    ];
    for (count, (kind, code)) in (1..).zip(&actions) {
        assert_returns(&api, kind, code, json!({ "count": count }));
    }
    let files = [("module.mjs", ES_MODULE), ("server.js", COMMON_JS), ("server.py", PYTHON_MODULE), other_package];
    let serve = |name: &str, definition: Value| {
        deploy(&api, name, &definition);
        Visitor::new(node.address(), name).json("/")["count"].take()
    };
    for (name, kind, app) in [
        ("fetch", NODEJS, json!({ "form": "fetch", "entry": "module.mjs" })),
        ("node-server", NODEJS, json!({ "form": "server", "command": "node server.js" })),
        ("lambda", PYTHON, json!({ "form": "lambda", "entry": "server.main" })),
        ("python-server", PYTHON, json!({ "form": "server", "command": "python server.py" })),
    ] {
        assert_eq!(serve(name, definition(kind, zip(&files), app)), stored_count(&api), "{name}");
    }

    let own_js = ("node_modules/@whisp/state/index.js", "exports.state = { increment: () => 'own' };");
    let own_py = "class state:\n    increment = lambda key: 'own'\n";
    assert_returns(&api, NODEJS, &zip(&[("index.mjs", ES_MODULE), own_js]).code(), json!({ "count": "own" }));
    let beside = zip(&[("__main__.py", PYTHON_MODULE), ("whisp_state.py", own_py)]);
    assert_returns(&api, PYTHON, &beside.code(), json!({ "count": "own" }));
    // Like those of a virtual environment, a user's site packages come after PYTHONPATH.
    let command = r#"export PYTHONUSERBASE="$TMPDIR" && site=$(python -m site --user-site) && mkdir -p "$site" &&
        cp own.py "$site/whisp_state.py" && python server.py"#;
    let files = zip(&[("server.py", PYTHON_MODULE), ("own.py", own_py)]);
    assert_eq!(serve("own", definition(PYTHON, files, json!({ "form": "server", "command": command }))), "own");
}

#[test]
fn actions_import_it_without_a_sandbox() {
    let node = start(true);
    for (count, (kind, code)) in (1..).zip([(NODEJS, ES_MODULE), (PYTHON, PYTHON_MODULE)]) {
        assert_returns(&node.api(), kind, code, json!({ "count": count }));
    }
}
