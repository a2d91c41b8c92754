//! A container runs its next activation while the previous one's logs are still arriving.

use super::*;

/// With `delay`, the sentinel of stderr is withheld until the next activation has written to stdout. The log would time
/// out if the container waited for it. Meanwhile dots keep the stream from counting as silent.
const CODE: &str = "
const error = console.error
let release, calls = 0
async function main({ name, delay, then }) {
    console.log('out', name)
    await new Promise((done) => setTimeout(done, release ? 100 : 0))
    release?.()
    release = undefined
    error('err', name)
    if (delay) console.error = (sentinel) => {
        console.error = error
        const dots = setInterval(() => error('.'), 50)
        release = () => { clearInterval(dots); error(sentinel) }
    }
    if (then === 'flood') for (let n = 0; n < 200; n++) console.log('x'.repeat(10000))
    if (then === 'fail') return 'not a dictionary'
    if (then === 'exit') process.exit(3)
    return { call: ++calls }
}";

/// The lines of the record of `id`, sorted, because the engine does not order the two streams.
fn sorted_lines(api: &Api, id: &str) -> Vec<String> {
    let record = api.record(id, SOON);
    let mut lines: Vec<String> = lines(&record).into_iter().map(str::to_owned).collect();
    lines.retain(|line| line != "stderr: .");
    lines.sort_unstable();
    lines
}

fn own_lines(name: &str) -> Vec<String> {
    vec![format!("stderr: err {name}"), format!("stdout: out {name}")]
}

#[test]
fn a_secret_is_masked_where_the_engine_splits_its_line() {
    let Some(engine) = Engine::find() else { return };
    let image = Image::nodejs(engine);
    let (node, _folder) = node(&image, "docker", "");
    let api = node.api();
    api.put("/secrets/TOKEN", &json!({"value": "hunter22"})).expect(200);
    let code = "function main() { console.log('x'.repeat(16380) + 'hunter22'); return {} }";
    let annotations = json!([{"key": "whisp-secrets", "value": ["TOKEN"]}]);
    api.put("/actions/log", &json!({"exec": {"kind": "nodejs:20", "code": code}, "annotations": annotations}))
        .expect(200);
    let id = api.invoke("log", &json!({})).activation_id();
    assert_eq!(sorted_lines(&api, &id).concat().replace('x', ""), "stdout: ***");
}

#[test]
fn logs_reach_their_own_record_while_the_container_runs_the_next_activation() {
    let Some(engine) = Engine::find() else { return };
    let image = Image::nodejs(engine);
    let manifest = json!({"runtimes": {"nodejs": [{"kind": "nodejs:20", "image": manifest_image(&image)}]}});
    let (config, _folder) = config_of(&manifest, "prewarm = []");
    // There is memory for one container, so every activation needs the previous one's.
    let options = Options { backend: "docker", memory: "256MB", config, ..Options::default() };
    let node = TestNode::start(program(), options);
    let api = node.api();
    api.put("/actions/log", &json!({"exec": {"kind": "nodejs:20", "code": CODE}, "limits": {"logs": 1}})).expect(200);
    let invoke = |arguments: Value| api.invoke("log", &arguments).activation_id();

    let burst: Vec<String> = (0..50).map(|n| invoke(json!({"name": n.to_string()}))).collect();
    for (n, id) in burst.iter().enumerate() {
        assert_eq!(sorted_lines(&api, id), own_lines(&n.to_string()));
    }
    assert_eq!(api.record(&burst[49], SOON)["response"]["result"], json!({"call": 50}), "one container ran all");

    for then in ["succeed", "fail", "exit", "flood"] {
        // A new container first has to show that it writes sentinels.
        let first = invoke(json!({"name": "first"}));
        let delayed = invoke(json!({"name": "delayed", "delay": true}));
        let next = invoke(json!({"name": "next", "then": then}));
        assert_eq!(sorted_lines(&api, &first), own_lines("first"), "{then}");
        assert_eq!(sorted_lines(&api, &delayed), own_lines("delayed"), "{then}");
        let mut lines = sorted_lines(&api, &next);
        match then {
            "succeed" => {}
            "flood" => {
                assert!(lines.remove(0).starts_with("stderr: Logs were truncated"), "{lines:?}");
                // The limit may cut off the line on stderr.
                lines.retain(|line| !line.starts_with("stdout: xxx") && line != "stderr: err next");
                assert_eq!(lines, ["stdout: out next"]);
                continue;
            }
            _ => assert_eq!(lines.remove(0), WARNING, "{then}"),
        }
        if then == "exit" {
            assert_eq!(lines.remove(0), "stderr: The process exited with code 3.");
        }
        assert_eq!(lines, own_lines("next"), "{then}");
    }
    assert_eq!(sorted_lines(&api, &invoke(json!({"name": "last"}))), own_lines("last"));
}
