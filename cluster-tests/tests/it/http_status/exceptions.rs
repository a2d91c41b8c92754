//! An uncaught exception gets no 2xx and shows nothing, even under OpenWhisk's rules.

use super::*;

const NODEJS: &str = "async function main({ how }) {
    const error = Object.assign(new Error('hunter2'), { statusCode: 404, body: 'hunter2' });
    if (how === 'error') throw error;
    if (how === 'serialized') throw Object.assign(error, { toJSON: () => ({ statusCode: 404, body: 'hunter2' }) });
    if (how === 'object') throw { body: 'hunter2' };
    if (how === 'success') throw { statusCode: 200, body: 'hunter2' };
    if (how === 'client') throw { statusCode: 403, request: { token: 'hunter2' } };
    if (how === 'nothing') throw undefined;
    if (how === 'text') throw 'hunter2';
    if (how === 'stream') return { body: (function* () { throw error; })() };
    if (how === 'large') return { body: 'hunter2'.repeat(200000) };
    if (how === 'rejects') throw { statusCode: 404, body: 'no tea' };
    return { error: { body: 'no tea' } };
}";

const PYTHON: &str = "def fail():
    raise OSError('hunter2')
def main(args):
    if args['how'] == 'stream':
        return {'body': (fail() for _ in 'a')}
    return {'error': 'no tea'} if args['how'] == 'returns' else fail()";

const CONDUCTOR: &str = "function main({ step, how, ending, error }) {
    if (!error) return { action: step, params: { how }, state: { ending } };
    if (ending === 'handled') return { error: { statusCode: 409, body: 'no tea' } };
    return ending === 'params' ? { params: { error } } : { error };
}";

#[test]
fn an_exception_is_a_failure_that_shows_nothing_and_a_returned_error_keeps_its_answer() {
    let node = TestNode::start(program(), Options::default());
    let api = node.api();
    let (web, conductor) =
        (json!({ "key": "web-export", "value": true }), json!({ "key": "conductor", "value": true }));
    for (name, exec, annotations) in [
        ("js", json!({ "kind": "nodejs:default", "code": NODEJS }), json!([web])),
        ("py", json!({ "kind": "python:default", "code": PYTHON }), json!([web])),
        ("steps", json!({ "kind": "sequence", "components": ["/_/py"] }), json!([web])),
        ("conduct", json!({ "kind": "nodejs:default", "code": CONDUCTOR }), json!([web, conductor])),
    ] {
        api.put(&format!("/actions/{name}"), &json!({ "exec": exec, "annotations": annotations })).expect(200);
    }
    let visit = |target: &str, status: u16| {
        let reply = api.get(&format!("//api/v1/web/tester/default/{target}"));
        assert_eq!(reply.status, status, "{target}: {}", reply.text);
        let record = api.record(&reply.headers["x-openwhisk-activation-id"], TIMEOUT);
        assert_eq!(annotation(&record, "httpStatus"), Some(&json!(status)), "{target}");
        (reply.text, record)
    };
    let assert_hidden = |target: &str, status: u16| {
        let (text, record) = visit(target, status);
        assert!(!text.contains("hunter2"), "{target}: {text}");
        assert_eq!(record["response"]["status"], "application error", "{target}");
        assert_eq!(annotation(&record, "deliberateStatus"), None, "{target}");
    };

    for extension in ["", ".json", ".html", ".svg", ".text"] {
        for how in ["error", "serialized", "object", "success", "client", "nothing", "stream"] {
            assert_hidden(&format!("js{extension}?how={how}"), 500);
        }
        // OpenWhisk itself withholds a text from these two.
        let status = if ["", ".json"].contains(&extension) { 400 } else { 500 };
        for (name, how) in [("js", "text"), ("js", "large"), ("py", "raise"), ("py", "stream"), ("steps", "raise")] {
            assert_hidden(&format!("{name}{extension}?how={how}"), status);
        }
    }
    for ending in ["error", "params"] {
        assert_hidden(&format!("conduct.json?step=js&how=object&ending={ending}"), 500);
        assert_hidden(&format!("conduct.text?step=py&how=raise&ending={ending}"), 500);
    }
    let failures = api.get("/activationsearch?errors=false&name=js").expect(200);
    assert_eq!(failures["activations"], json!([]), "every call so far counts as an error");

    for (target, status) in [
        ("js?how=rejects", 404),
        ("js.json?how=rejects", 200),
        ("js?how=returns", 200),
        ("py.text?how=returns", 200),
        ("steps.text?how=returns", 200),
        ("conduct?step=js&how=error&ending=handled", 409),
    ] {
        assert!(visit(target, status).0.contains("no tea"), "{target}");
    }
}
