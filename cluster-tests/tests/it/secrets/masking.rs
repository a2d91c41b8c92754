//! What real interpreters print of a secret is masked.

use cluster_tests::{apps::TIMEOUT, background::Background, client::logs, client_command::ClientCommand};

use super::*;

const NODEJS: &str = "function main() {
    const { A, B, ACCOUNT, __OW_STATE_TOKEN: token, __OW_API_KEY: key } = process.env;
    for (const value of [A, B, ACCOUNT, JSON.parse(ACCOUNT).key]) {
        const body = JSON.stringify({ value });
        console.log({ value, body }, body, JSON.stringify({ body }));
        console.error(encodeURIComponent(value), String(new URLSearchParams({ value })));
    }
    console.log('x'.repeat(16380) + A);
    console.log(`token=${token} key=${key.split(':')[1]}.`);
    return {};
}";

const PYTHON: &str = "import json, os, urllib.parse as url
def main(args):
    for value in [os.environ[name] for name in ('A', 'B', 'ACCOUNT')]:
        body = json.dumps(value)
        print([value, value.encode(), body], body, json.dumps(body), json.dumps(value, ensure_ascii=False))
        print(url.quote(value), url.quote(value, safe=''), url.urlencode({'value': value}))
    print('x' * 16380 + os.environ['A'])
    print('token=%s key=%s.' % (os.environ['__OW_STATE_TOKEN'], os.environ['__OW_API_KEY'].split(':')[1]), end='')
    return {}";

#[track_caller]
fn assert_masked(log: &str) {
    let log = log.replace("xx", "");
    assert!(!log.contains("QQ") && log.contains("token=*** key=***."), "{log}");
}

#[test]
fn a_container_is_replaced_when_its_mask_has_too_many_keys() {
    const MAX_KEYS: usize = 128;
    let node = TestNode::start(program(), Options::default());
    let api = node.api();
    let code = "const keys = [];
        function main({ inputs }) {
            keys.push(...inputs.map((input) => input.authKey));
            console.log(keys.join(' '));
            return { count: keys.length };
        }";
    api.put_action("collect", "nodejs:20", code, Default::default());
    // A namespace has at most 100 keys.
    let neighbour = cluster_tests::client::Api::new(node.address(), &node.create_user("neighbour"));
    let create = |index: usize| [&api, &neighbour][index % 2].create_key(&format!("key-{index}"), "invoker");
    let keys: Vec<String> = (0..MAX_KEYS).map(create).collect();
    let call = |keys: &[String]| {
        let inputs = Vec::from_iter(keys.iter().map(|key| json!({ "authKey": key })));
        let record = api.invoke_to_record("collect", &json!({ "inputs": inputs }));
        (record["response"]["result"]["count"].as_u64().unwrap() as usize, logs(&record).join("\n"))
    };

    // Texts that are no keys do not count.
    let invented = Vec::from_iter((0..MAX_KEYS).map(|index| format!("{index}:{index:064}")));
    assert_eq!(call(&invented).0, MAX_KEYS);
    assert_eq!(call(&keys[..100]).0, MAX_KEYS + 100);
    let (count, log) = call(&keys[100..]);
    assert_eq!((count, log.matches(":***").count()), (2 * MAX_KEYS, MAX_KEYS));
    assert!(log.contains("The container is replaced, because it has had 128 different keys."), "{log}");
    assert_eq!(call(&keys[..1]).0, 1);
}

#[test]
fn escaped_and_split_secrets_and_tokens_reach_no_log() {
    let config = "containers.prewarm = []\n".to_owned();
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let account = format!("{:#}", json!({ "key": "BEGIN\nQQQQ+QQQQ/QQ==\nEND\n" }));
    for (name, value) in [("A", "QQ\\ \"'`/é😀\t\x08\x1b\x7f~*!QQ"), ("B", "QQ'\\äQQ"), ("ACCOUNT", &account)] {
        api.put(&format!("/secrets/{name}"), &json!({ "value": value })).expect(200);
    }
    let secrets = ["--secret", "A", "--secret", "B", "--secret", "ACCOUNT"];
    user.write("log.js", NODEJS);
    user.write("log.py", PYTHON);
    for (name, file, concurrency) in [("nodejs", "log.js", "1"), ("shared", "log.js", "4"), ("python", "log.py", "1")] {
        let create = ["action", "create", name, file, "--concurrency", concurrency, "-a", "provide-api-key", "true"];
        user.ok(&[&create[..], &secrets].concat());
        for _start in ["cold", "warm"] {
            assert_masked(&logs(&api.invoke_to_record(name, &json!({}))).join("\n"));
        }
    }

    let listen = "require('http').createServer((_, response) => response.end()).listen(process.env.PORT);";
    user.write("api/server.js", format!("{NODEJS} main(); {listen}"));
    let app = "{source: api, secrets: [A, B, ACCOUNT], annotations: {provide-api-key: true}}";
    user.write("manifest.yaml", format!("packages: {{p: {{apps: {{api: {app}}}}}}}"));
    user.ok(&["deploy"]);
    assert_masked(&wait::eventually(TIMEOUT, "the app's output", || {
        let log = user.ok(&["app", "logs", "p/api", "-n", "100"]);
        if log.contains("token=") { Ok(log) } else { Err(log) }
    }));

    user.write("held.js", format!("{NODEJS} function held() {{ main(); return new Promise(() => {{}}); }}"));
    let create = ["action", "create", "held", "held.js", "--main", "held", "-a", "provide-api-key", "true"];
    user.ok(&[&create[..], &secrets].concat());
    let id = api.fire("held", &json!({}));
    let mut follower = Background::start(&mut user.command(&["logs", "held", "-f", "-n", "100"]));
    follower.wait_for("token=");
    assert_masked(&follower.output());
    user.ok(&["activation", "cancel", &id]);
}

#[test]
fn a_callers_bearer_token_reaches_the_code_but_no_log_or_error() {
    const TOKEN: &str = "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhZGEiLCJleHAiOjF9.c2lnbmF0dXJlLW9mLXRoZS10b2tlbg";
    const LOG: &str =
        "function main({ token }) { console.log('got', token); throw new Error(`${token.length} ${token}`); }";
    let node = TestNode::start(program(), Options::default());
    node.api().put_action("log", "nodejs:default", LOG, ActionOptions::default());
    let record = node.api().invoke_to_record("log", &json!({ "token": TOKEN })).to_string();
    assert!(record.contains("got ***") && record.contains(&format!("{} ***", TOKEN.len())), "{record}");
    assert!(!record.contains("c2lnbmF0"), "{record}");
}
