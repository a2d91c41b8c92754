//! The function `work`, which tells everything that it is given.

use serde_json::{Value, json};

pub const WORK: &str = "work";
pub const PEER_TAG: &str = "peer";

/// Only code that holds it may read this.
pub const SECRET: &str = "canary-of-a-secret";
pub const PARAMETER: &str = "canary-of-a-parameter";
pub const VARIABLE: &str = "canary-of-a-variable";
pub const INPUT: &str = "canary-of-an-input";

/// Each call logs this, and then its [`Received`] with a dot between all characters, which no mask recognizes.
pub const RECEIVED: &str = "received: ";
/// Each call logs this, and then its secret and all keys that its container has had.
pub const DURING_CALL: &str = "during a call: ";
/// The same follows this when the container stops.
pub const AFTER_CALLS: &str = "after the calls: ";

/// Where the function runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    Plain,
    Forks,
    SharedContainers,
    Docker,
    OnPeer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behavior {
    /// It throws its canaries and keys, unless its input has `succeeds`.
    Throws,
    /// Its top level throws its variable and its secret.
    FailsToStart,
    NeverReturns,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Received {
    pub api_key: String,
    pub auth_key: String,
    pub authorization: Option<String>,
    pub variable: String,
    pub is_fork: bool,
    pub is_shared: bool,
}

const NODEJS: &str = r#"
if ('BEHAVIOR' === 'FailsToStart') throw new Error(`bad settings ${process.env.VARIABLE} ${process.env.SECRET}`);
const held = new Set([process.env.SECRET]);
process.prependListener('SIGTERM', () => {
  console.log('AFTER_CALLS' + [...held].join(' '));
  setImmediate(() => process.exit());
});
async function main({ parameter, input, authKey, succeeds, __ow_headers: headers }) {
  const { __OW_API_KEY: apiKey, __OW_ALLOW_CONCURRENT: allowsConcurrent, VARIABLE, SECRET } = process.env;
  held.add(apiKey).add(authKey);
  const received = { apiKey, authKey, authorization: headers?.authorization, variable: VARIABLE, isFork: false, isShared: allowsConcurrent === 'true' };
  console.log('RECEIVED' + [...JSON.stringify(received)].join('.'));
  console.log('DURING_CALL' + [...held].join(' '));
  if ('BEHAVIOR' === 'NeverReturns') await new Promise((resolve) => setTimeout(resolve, 600000));
  if (succeeds) return {};
  throw new Error(`refused ${parameter} ${VARIABLE} ${input} ${SECRET} ${apiKey.split(':')[1]} ${authKey.split(':')[1]}`);
}
"#;

const PYTHON: &str = r#"
import json, os, signal, time
if 'BEHAVIOR' == 'FailsToStart':
    raise ValueError(f"bad settings {os.environ['VARIABLE']} {os.environ['SECRET']}")
held, top_level = {os.environ['SECRET']}, os.getpid()
def stop(*_):
    print('AFTER_CALLS' + ' '.join(held), flush=True)
    os._exit(0)
def main(args):
    signal.signal(signal.SIGTERM, stop)
    api_key, auth_key, env = os.environ['__OW_API_KEY'], args['authKey'], os.environ
    held.update([api_key, auth_key])
    authorization = args.get('__ow_headers', {}).get('authorization')
    received = dict(apiKey=api_key, authKey=auth_key, authorization=authorization, variable=env['VARIABLE'], isFork=os.getpid() != top_level, isShared=False)
    print('RECEIVED' + '.'.join(json.dumps(received)))
    print('DURING_CALL' + ' '.join(held), flush=True)
    if 'BEHAVIOR' == 'NeverReturns':
        time.sleep(600)
    if args.get('succeeds'):
        return {}
    secrets = ' '.join([env['SECRET'], api_key.split(':')[1], auth_key.split(':')[1]])
    raise ValueError(f"refused {args['parameter']} {env['VARIABLE']} {args['input']} {secrets}")
"#;

/// The body of the `PUT` of [`WORK`]. The function has the `annotations` beside its usual ones.
pub fn definition(setup: Setup, behavior: Behavior, annotations: Value) -> Value {
    let (kind, template) = if setup == Setup::Forks { ("python:3.11", PYTHON) } else { ("nodejs:20", NODEJS) };
    let behavior = format!("{behavior:?}");
    let texts =
        [("BEHAVIOR", &*behavior), ("RECEIVED", RECEIVED), ("DURING_CALL", DURING_CALL), ("AFTER_CALLS", AFTER_CALLS)];
    let code = texts.into_iter().fold(template.to_owned(), |code, (name, text)| code.replace(name, text));
    let of_setup = match setup {
        Setup::Forks => json!({ "fork": true }),
        Setup::OnPeer => json!({ "invoker-resources": [PEER_TAG], "invoker-resources-strict-policy": true }),
        Setup::Plain | Setup::SharedContainers | Setup::Docker => json!({}),
    };
    let usual = json!({ "provide-api-key": true, "whisp-secrets": ["SECRET"], "final": true });
    let concurrency = if setup == Setup::SharedContainers { 4 } else { 1 };
    json!({
        "exec": { "kind": kind, "code": code },
        "limits": { "memory": 128, "timeout": 300_000, "concurrency": concurrency },
        "parameters": [{ "key": "parameter", "value": PARAMETER }, { "key": "VARIABLE", "value": VARIABLE, "init": true }],
        "annotations": annotation_list([usual, of_setup, annotations]),
    })
}

/// Takes from a [`definition`] what keeps any caller from setting its variable and its parameter: `final` and the secret.
pub fn remove_protection(definition: &mut Value) {
    let annotations = definition["annotations"].as_array_mut().unwrap();
    annotations.iter_mut().filter(|it| it["key"] == "final").for_each(|it| it["value"] = false.into());
    annotations.iter_mut().filter(|it| it["key"] == "whisp-secrets").for_each(|it| it["value"] = json!([]));
    definition["parameters"].as_array_mut().unwrap().push(json!({ "key": "SECRET", "value": "none", "init": true }));
}

/// The members of `objects` as a list of annotations, after one by which any failure of a direct call is an incident.
pub fn annotation_list<const N: usize>(objects: [Value; N]) -> Value {
    let alert = json!({ "key": "failure-alert", "value": { "failures": 1, "percent": 0 } });
    let members = objects.iter().flat_map(|object| object.as_object().unwrap());
    [alert].into_iter().chain(members.map(|(key, value)| json!({ "key": key, "value": value }))).collect()
}

impl Received {
    pub fn in_line(line: &str) -> Option<Self> {
        let (_, dotted) = line.split_once(RECEIVED)?;
        Some(serde_json::from_str(&String::from_iter(dotted.chars().step_by(2))).unwrap())
    }
}
