//! Who may call what: every operation of `node/openapi.json` and every admin route, over HTTPS, as four callers
//! and with every role.

mod growth;

use std::{collections::BTreeSet, fs, path::Path};

use cluster_tests::{
    client::Api,
    feeds::{TestFeed, dev_options},
    https,
    node::{Options, TestNode, program},
};
use reqwest::{Method, blocking::Client};
use serde_json::{Value, json};

/// The statuses for an anonymous caller, the owner, another namespace's user and the holder of an admin token.
type Statuses = [u16; 4];

const PUBLIC: Statuses = [200; 4];
const ANY_USER: Statuses = [401, 200, 200, 401];
const OWNER: Statuses = owner(200);
const ADMIN: Statuses = admin(200);

const fn owner(status: u16) -> Statuses {
    [401, status, 403, 401]
}

const fn admin(status: u16) -> Statuses {
    [401, 401, 401, status]
}

const NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node");
const HOOK_TOKEN: &str = "0123456789abcdef0123456789abcdef";
const ANY_METHOD: &str = "GET PUT POST DELETE PATCH HEAD";

/// Methods, a path with an optional query, a body and the statuses. `~` is the owner's namespace.
type Row = (&'static str, &'static str, Value, Statuses);

/// Rows run in order, and later ones use and delete what earlier ones created.
#[rustfmt::skip]
fn api_table() -> Vec<Row> {
    let none = || Value::Null;
    let action = || json!({
        "exec": { "kind": "nodejs:20", "code": "echo" },
        "annotations": [{ "key": "keep-versions", "value": 5 }],
    });
    vec![
        ("GET", "/", none(), PUBLIC),
        ("GET HEAD OPTIONS", "/ping", none(), PUBLIC),
        ("GET HEAD OPTIONS", "/ready", none(), PUBLIC),
        ("GET", "/metrics", none(), PUBLIC),
        ("GET HEAD OPTIONS", "/invokers", none(), PUBLIC),
        ("GET HEAD OPTIONS", "/invokers/healthy/count", none(), PUBLIC),
        ("GET HEAD OPTIONS", "/invokers/ready", none(), PUBLIC),
        ("GET", "/api-docs", none(), PUBLIC),
        ("GET", "/api/v1", none(), PUBLIC),
        ("GET", "/api/v1/api-docs", none(), PUBLIC),
        ("GET", "/api/v1/namespaces", none(), ANY_USER),
        ("GET", "/api/v1/sso/providers", none(), PUBLIC),
        // No key stands in for a provider's word.
        ("POST", "/api/v1/sso/authorize", json!({ "provider": "none", "redirectUri": "" }), [400; 4]),
        ("POST", "/api/v1/sso/device", json!({ "provider": "none" }), [400; 4]),
        ("POST", "/api/v1/sso/login", json!({ "provider": "none", "token": "" }), [400; 4]),
        ("POST", "/api/v1/sso/logout", json!({}), [401, 400, 400, 401]),
        // As at Adobe, another namespace's key gets 401.
        ("PUT GET", "/api/v1/state/containers/{namespace}/data/{keyName}", json!(1), [401, 200, 401, 401]),
        ("POST", "/api/v1/state/containers/{namespace}/data/{keyName}?increment=1", json!({}), [401, 200, 401, 401]),
        ("POST", "/api/v1/state/containers/{namespace}/batch", json!({ "operations": [{ "op": "check", "key": "k" }] }), [401, 200, 401, 401]),
        ("GET", "/api/v1/state/containers/{namespace}/data", none(), [401, 200, 401, 401]),
        ("GET HEAD", "/api/v1/state/containers/{namespace}", none(), [401, 200, 401, 401]),
        ("DELETE", "/api/v1/state/containers/{namespace}/data/{keyName}", none(), [401, 204, 401, 401]),
        ("DELETE", "/api/v1/state/containers/{namespace}?matchData=*", none(), [401, 200, 401, 401]),
        // This web action has `require-whisk-auth`, which admits any user, as in OpenWhisk.
        (ANY_METHOD, "/api/v1/web/{webNamespace}/{webPackage}/{webAction}", none(), ANY_USER),
        (ANY_METHOD, "/api/v1/web/{webNamespace}/{webPackage}/{webAction}/{webPath}", none(), ANY_USER),
        ("OPTIONS", "/api/v1/web/{webNamespace}/{webPackage}/{webAction}", none(), PUBLIC),
        ("OPTIONS", "/api/v1/web/{webNamespace}/{webPackage}/{webAction}/{webPath}", none(), PUBLIC),
        // The token in the URL is the credential.
        ("POST", "/api/v1/hooks/{hookNamespace}/{triggerName}/{hookToken}", json!({}), [202; 4]),

        ("PUT GET", "~/packages/{packageName}", json!({}), OWNER),
        // Other users see only published packages.
        ("GET", "~/packages", none(), ANY_USER),
        ("PUT GET", "~/actions/{actionName}", action(), OWNER),
        ("PUT GET", "~/actions/{packageName}/{actionName}", action(), OWNER),
        ("POST", "~/actions/{actionName}", json!({}), owner(202)),
        ("POST", "~/actions/{packageName}/{actionName}", json!({}), owner(202)),
        ("PUT", "~/actions/{actionName}?overwrite=true&canary=10", action(), OWNER),
        ("PUT GET", "~/canaries/{actionName}", json!({ "weight": 50 }), OWNER),
        ("POST", "~/canaries/{actionName}", json!({ "decision": "promote" }), OWNER),
        ("POST", "~/restarts/{actionName}", json!({}), OWNER),
        ("PUT", "~/checks/{actionName}", action(), OWNER),
        ("GET", "~/rollbacks/{actionName}", none(), OWNER),
        ("PUT", "~/last-deployments/{projectKey}", json!({}), owner(204)),
        ("GET", "~/last-deployments/{projectKey}", none(), OWNER),
        ("DELETE", "~/last-deployments/{projectKey}", none(), owner(204)),
        ("GET POST DELETE", "~/versions/{actionName}", json!({}), OWNER),
        ("PUT", "~/actions/{packageName}/{actionName}?overwrite=true&canary=10", action(), OWNER),
        ("PUT GET", "~/canaries/{packageName}/{actionName}", json!({ "weight": 50 }), OWNER),
        ("POST", "~/canaries/{packageName}/{actionName}", json!({ "decision": "abort" }), OWNER),
        ("POST", "~/restarts/{packageName}/{actionName}", json!({}), OWNER),
        ("PUT", "~/checks/{packageName}/{actionName}", action(), OWNER),
        ("GET", "~/rollbacks/{packageName}/{actionName}", none(), OWNER),
        ("GET POST DELETE", "~/versions/{packageName}/{actionName}", json!({}), OWNER),
        ("GET", "~/actions", none(), OWNER),
        ("GET", "~/actions/{packageName}/", none(), OWNER),
        ("PUT GET", "~/triggers/{triggerName}", json!({}), OWNER),
        ("PUT GET", "~/rules/{ruleName}", json!({ "trigger": "/tester/t", "action": "/tester/a" }), OWNER),
        ("POST", "~/triggers/{triggerName}", json!({}), owner(202)),
        ("POST", "~/rules/{ruleName}", json!({ "status": "inactive" }), OWNER),
        ("GET", "~/triggers", none(), OWNER),
        ("GET", "~/rules", none(), OWNER),
        ("GET", "~/feeds", none(), OWNER),
        ("GET", "~/schedules", none(), OWNER),
        ("POST", "~/schedules?name=n&operation=run", none(), owner(404)),
        ("GET", "~/activations", none(), OWNER),
        ("GET", "~/activations/{activationId}", none(), OWNER),
        ("GET", "~/activations/{activationId}/logs", none(), OWNER),
        ("GET", "~/activations/{activationId}/result", none(), OWNER),
        // The activation has ended.
        ("POST", "~/activations/{activationId}/cancel", none(), owner(409)),
        ("POST", "~/activations/{activationId}/retry", none(), owner(409)),
        ("GET", "~/active-activations", none(), OWNER),
        ("GET", "~/lookup?id={activationId}", none(), OWNER),
        ("POST", "~/delayed-calls/{actionName}?delay=1h", json!({}), owner(202)),
        ("POST", "~/delayed-calls/{packageName}/{actionName}?delay=1h", json!({}), owner(202)),
        ("DELETE", "~/delayed-calls/{actionName}?key=k", none(), OWNER),
        ("DELETE", "~/delayed-calls/{packageName}/{actionName}?key=k", none(), OWNER),
        ("GET DELETE", "~/delayed-calls?name=absent", none(), OWNER),
        ("GET", "~/ordering-keys", none(), OWNER),
        ("GET", "~/activationsearch", none(), OWNER),
        ("GET", "~/livelogs", none(), OWNER),
        ("GET", "~/logsearch", none(), OWNER),
        ("GET", "~/buildlogs", none(), OWNER),
        ("DELETE", "~/records?upto=1", none(), OWNER),
        ("GET", "~/activationstats", none(), OWNER),
        ("GET", "~/metrics", none(), OWNER),
        ("GET", "~/maps", none(), OWNER),
        ("POST", "~/maps", json!({ "action": "absent" }), owner(404)),
        ("GET", "~/maps/limits", none(), OWNER),
        ("GET DELETE", "~/maps/{mapId}", none(), owner(404)),
        ("GET", "~/maps/{mapId}/results", none(), owner(404)),
        ("POST", "~/maps/{mapId}/inputs", json!({ "from": 0, "inputs": [] }), owner(404)),
        ("POST", "~/maps/{mapId}/start", json!({ "total": 0 }), owner(404)),
        ("POST", "~/maps/{mapId}/cancel", json!({}), owner(404)),
        ("POST", "~/maps/{mapId}/rerun", json!({}), owner(404)),
        ("GET", "/api/v1/state/containers/{namespace}/maps/{mapId}/results", none(), [401, 404, 401, 401]),
        ("GET DELETE", "~/dead-letters", none(), OWNER),
        ("GET DELETE", "~/dead-letters/{activationId}", none(), owner(404)),
        ("POST", "~/dead-letters/{activationId}/redrive", none(), owner(404)),
        ("GET", "~/limits", none(), OWNER),
        // Entities have no limits of their own, whoever asks.
        ("GET", "~/limits/{entityName}", none(), [401, 400, 400, 401]),
        ("GET", "~/usage", none(), OWNER),
        ("DELETE", "~/rules/{ruleName}", none(), OWNER),
        ("DELETE", "~/triggers/{triggerName}", none(), OWNER),
        ("DELETE", "~/actions/{actionName}", none(), OWNER),
        ("DELETE", "~/actions/{packageName}/{actionName}", none(), OWNER),
        ("DELETE", "~/packages/{packageName}", none(), OWNER),

        ("GET", "~/apps", none(), OWNER),
        ("GET", "~/apps/{actionName}", none(), owner(404)),
        ("GET", "~/apps/{packageName}/{actionName}", none(), owner(404)),
        ("GET PUT POST DELETE", "~/rollouts/{actionName}", json!({ "operation": "restart" }), owner(404)),
        ("GET PUT POST DELETE", "~/rollouts/{packageName}/{actionName}", json!({ "operation": "restart" }), owner(404)),
        ("GET PUT", "~/scales/{actionName}", json!({ "workers": {} }), owner(404)),
        ("GET PUT", "~/scales/{packageName}/{actionName}", json!({ "workers": {} }), owner(404)),
        ("GET PUT", "~/ingress/{actionName}", json!({ "access": "team" }), owner(404)),
        ("GET PUT", "~/ingress/{packageName}/{actionName}", json!({ "access": "team" }), owner(404)),
        ("GET", "~/appstats/{actionName}", none(), owner(404)),
        ("GET", "~/appstats/{packageName}/{actionName}", none(), owner(404)),
        ("GET PUT DELETE", "~/schedules/{actionName}?name=n", json!({ "command": "true", "cron": "@daily" }), owner(404)),
        ("GET PUT DELETE", "~/schedules/{packageName}/{actionName}?name=n", json!({ "command": "true", "cron": "@daily" }), owner(404)),
        ("GET", "~/tasks", none(), OWNER),
        ("POST", "~/tasks", json!({ "app": "a", "command": "true" }), owner(404)),
        // The activation is not a task.
        ("GET", "~/tasks/{activationId}", none(), owner(404)),
        ("GET", "~/tasks/{activationId}/output", none(), owner(404)),
        ("GET", "~/hosts", none(), OWNER),
        ("GET", "~/hosts/{host}", none(), OWNER),
        ("PUT DELETE", "~/hosts/{host}", json!({ "action": "a" }), OWNER),

        ("POST", "~/app-trials", json!({ "secrets": { "A": "a" } }), OWNER),
        ("PUT DELETE", "~/deployment-locks?name=p&holder=h", json!({}), OWNER),
        ("POST", "~/dependents", json!({ "changes": [] }), OWNER),
        ("GET", "~/incidents", none(), OWNER),
        ("DELETE", "~/incidents?name=absent", none(), owner(404)),
        ("GET", "~/notifications", none(), OWNER),
        ("PUT", "~/notifications", json!({ "url": "none" }), owner(400)),
        ("POST DELETE", "~/notifications?name=absent", json!({}), owner(404)),
        ("PUT", "~/uploads/{sha256}", json!(1), owner(204)),
        ("GET", "~/uploads/{sha256}", none(), OWNER),
        ("GET POST", "~/uploads", json!({ "chunks": [] }), OWNER),
        ("DELETE", "~/uploads", none(), owner(204)),
        ("GET", "~/secrets", none(), OWNER),
        ("PUT DELETE", "~/secrets/{secretName}", json!({ "value": "a" }), OWNER),
        ("POST GET", "~/keys", json!({ "name": "k", "role": "viewer" }), OWNER),
        ("DELETE", "~/keys/{keyName}", none(), OWNER),

        ("GET", "~/audit", none(), OWNER),
        ("GET", "~/builds", none(), OWNER),
        ("GET", "~/apis", none(), OWNER),
        ("GET", "~/apiusage", none(), OWNER),
        ("GET", "~/apilogs", none(), OWNER),
        ("GET POST", "~/apikeys?api=/shop", json!({}), OWNER),
        ("DELETE", "~/apikeys/{keyId}?api=/shop", none(), OWNER),
        ("PUT GET", "~/apisharing?api=/shop", json!({ "sharing": "private" }), OWNER),
        ("GET", "~/sharedapis", none(), OWNER),
        // These act on the caller's own namespace, and report every refusal as 502, as in OpenWhisk.
        ("POST", "/api/v1/web/whisk.system/apimgmt/createApi", api("/own"), [502, 200, 200, 502]),
        ("GET", "/api/v1/web/whisk.system/apimgmt/getApi", none(), [502, 200, 200, 502]),
        ("DELETE", "/api/v1/web/whisk.system/apimgmt/deleteApi?basepath=/shop", none(), [502, 200, 502, 502]),
    ]
}

/// Paths are below `/_admin/v1`. A 400 for the admin comes from the handler, after authorization.
#[rustfmt::skip]
fn admin_table(key: &str) -> Vec<Row> {
    let (none, subject, namespace) = (|| Value::Null, || json!({ "subject": "third" }), || json!({ "namespace": "third" }));
    vec![
        ("GET", "/status", none(), ADMIN),
        ("GET", "/metrics", none(), ADMIN),
        ("GET", "/overview", none(), ADMIN),
        ("GET", "/token", none(), ADMIN),
        ("POST", "/token/rotate", json!({}), ADMIN),
        ("GET", "/audit", none(), ADMIN),
        ("GET", "/usage", none(), ADMIN),
        ("POST", "/users/create", subject(), ADMIN),
        ("POST", "/users/get", subject(), ADMIN),
        ("POST", "/users/rotate", subject(), ADMIN),
        ("POST", "/users/whois", json!({ "credentials": key }), ADMIN),
        ("POST", "/users/list", namespace(), ADMIN),
        ("POST", "/limits/set", json!({ "namespace": "third", "limits": { "firesPerMinute": 1 } }), ADMIN),
        ("POST", "/quotas/set", json!({ "namespace": "third", "entities": 1 }), ADMIN),
        ("GET", "/quotas?namespace=third", none(), ADMIN),
        ("POST", "/quotas/delete", namespace(), ADMIN),
        ("POST", "/records/delete", json!({ "namespace": "tester", "upto": 1 }), ADMIN),
        ("GET", "/records/count?namespace=tester&upto=1", none(), ADMIN),
        ("GET", "/users/dependents?subject=tester", none(), ADMIN),
        ("POST", "/limits/get", namespace(), ADMIN),
        ("POST", "/limits/delete", namespace(), ADMIN),
        ("GET POST", "/throttling", json!({ "on": false }), ADMIN),
        ("POST", "/domains/grant", json!({ "domain": "third.test", "namespace": "third" }), ADMIN),
        ("GET", "/notifications", none(), ADMIN),
        ("POST", "/notifications/add", json!({ "url": "none" }), admin(400)),
        ("POST", "/notifications/test", json!({ "name": "absent" }), admin(400)),
        ("POST", "/notifications/remove", json!({ "name": "absent" }), admin(400)),
        ("GET", "/domains", none(), ADMIN),
        ("GET", "/domains/hosts", none(), ADMIN),
        ("POST", "/domains/release", json!({ "host": "absent" }), admin(400)),
        ("GET", "/images", none(), ADMIN),
        ("POST", "/images/pull", json!({ "kind": "java:8" }), admin(400)),
        ("POST", "/images/remove", json!({ "kind": "java:8" }), admin(400)),
        ("GET", "/toolchains", none(), admin(400)),
        ("POST", "/toolchains/install", json!({ "tool": "swift" }), admin(400)),
        ("POST", "/toolchains/remove", json!({ "id": "absent" }), admin(400)),
        ("POST", "/domains/revoke", json!({ "domain": "third.test" }), ADMIN),
        ("POST", "/users/block", json!({ "subject": "third", "blocked": true }), ADMIN),
        ("POST", "/users/delete", subject(), ADMIN),
        ("GET", "/users/leftovers?namespace=third", none(), ADMIN),
        ("POST", "/users/purge", namespace(), ADMIN),
        ("GET", "/nodes", none(), ADMIN),
        ("GET", "/nodes/tasks?node=absent", none(), admin(400)),
        ("GET", "/nodes/can-stop?node=absent", none(), admin(400)),
        ("POST", "/nodes/drain", json!({ "on": false }), ADMIN),
        ("POST", "/nodes/remove", json!({ "node": "absent" }), admin(400)),
        ("POST", "/cluster/verify", json!({ "timeout_ms": 60_000 }), ADMIN),
        ("GET POST", "/cluster/finalize", json!({}), ADMIN),
        ("POST", "/backup", json!({ "without_shards": [] }), ADMIN),
        ("POST", "/admin-tokens/create", json!({ "name": "second" }), ADMIN),
        ("GET", "/admin-tokens", none(), ADMIN),
        ("POST", "/admin-tokens/revoke", json!({ "name": "second" }), ADMIN),
        ("GET", "/tls/ca", none(), ADMIN),
        ("POST", "/tls/renew", json!({ "domain": "third.test" }), admin(400)),
    ]
}

/// The request for an API at `base_path` whose one operation calls the caller's action `web`.
fn api(base_path: &str) -> Value {
    let action = json!({
        "name": "web", "namespace": "_", "backendMethod": "GET", "authkey": "unused",
        "backendUrl": "https://localhost/api/v1/web/_/default/web.http",
    });
    json!({ "apidoc": {
        "namespace": "_", "gatewayBasePath": base_path, "gatewayPath": "/items", "gatewayMethod": "GET", "action": action,
    }})
}

fn full_path(path: &str) -> String {
    path.replace('~', "/api/v1/namespaces/{namespace}")
}

fn operations(table: &[Row]) -> BTreeSet<(String, String)> {
    let of_row = |&(methods, path, ..): &Row| {
        let path = full_path(path.split('?').next().unwrap_or(path));
        methods.split(' ').map(move |method| (method.to_lowercase(), path.clone()))
    };
    table.iter().flat_map(of_row).collect()
}

fn count_in_sources(directory: &Path, text: &str) -> usize {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let count = |path: &Path| fs::read_to_string(path).unwrap().matches(text).count();
    paths.map(|path| if path.is_dir() { count_in_sources(&path, text) } else { count(&path) }).sum()
}

#[test]
fn the_tables_have_every_route() {
    let document: Value = serde_json::from_slice(&fs::read(format!("{NODE}/openapi.json")).unwrap()).unwrap();
    let documented = document["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
        let methods = item.as_object().unwrap().iter().filter(|(_, member)| member["operationId"].is_string());
        methods.map(|(method, _)| (method.clone(), path.clone()))
    });
    let (documented, tested) = (documented.collect::<BTreeSet<_>>(), operations(&api_table()));
    let difference: Vec<_> = documented.symmetric_difference(&tested).collect();
    assert!(difference.is_empty(), "only in one of openapi.json and the table: {difference:?}");
    // Each row of the admin table reaches a handler, so equal counts mean equal sets.
    assert_eq!(operations(&admin_table("")).len(), count_in_sources(&Path::new(NODE).join("src/admin"), ".route("));
}

struct Callers {
    client: Client,
    origin: String,
    owner: String,
    other: String,
    admin: String,
}

impl Callers {
    fn start() -> (TestNode, Self) {
        Self::start_with(dev_options())
    }

    fn start_with(mut options: Options) -> (TestNode, Self) {
        options.config.push_str(https::LISTENER);
        let node = TestNode::start(program(), options);
        let callers = Self {
            client: https::client(&https::cluster_ca(&node)),
            origin: format!("https://{}", https::address(&node)),
            owner: node.key().to_owned(),
            other: node.create_user("other"),
            admin: node.command(&["admin-token", "create", "ops"]),
        };
        (node, callers)
    }

    /// The owner calls last, so that its success shows that the others changed nothing.
    fn statuses(&self, method: &str, path: &str, body: &Value) -> Statuses {
        let [anonymous, other, admin, owner] = [None, Some(&self.other), Some(&self.admin), Some(&self.owner)]
            .map(|credentials| self.status(credentials.map(String::as_str), method, path, body));
        [anonymous, owner, other, admin]
    }

    /// `credentials` are a key or an admin token.
    fn status(&self, credentials: Option<&str>, method: &str, path: &str, body: &Value) -> u16 {
        let mut request = self.client.request(method.parse::<Method>().unwrap(), format!("{}{path}", self.origin));
        if ["PUT", "POST"].contains(&method) && !body.is_null() {
            request = request.json(body);
        }
        if let Some(credentials) = credentials {
            request = match credentials.split_once(':') {
                Some((uuid, secret)) => request.basic_auth(uuid, Some(secret)),
                None => request.bearer_auth(credentials),
            };
        }
        let response = request.send().unwrap();
        let status = response.status().as_u16();
        response.bytes().expect("a complete response");
        status
    }
}

/// The lowest role for a row's `path`, and the status that lower roles get.
fn lowest_role(method: &str, path: &str) -> (&'static str, u16) {
    let under = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
    match method {
        _ if under(&["~/audit", "~/keys", "~/records"]) => ("owner", 403),
        _ if under(&["/api/v1/state/"]) && !path.ends_with("{namespace}") => ("deployer", 403),
        _ if under(&["~/dead-letters", "~/buildlogs", "/api/v1/web/whisk.system/apimgmt/"]) => ("deployer", 403),
        _ if under(&["/api/v1/web/"]) && method != "OPTIONS" => ("invoker", 401),
        "POST" if under(&["~/actions/", "~/delayed-calls/", "~/triggers/"]) => ("invoker", 403),
        "DELETE" if under(&["~/delayed-calls/"]) => ("invoker", 403),
        "POST" if under(&["~/maps"]) && !path.ends_with("/cancel") => ("invoker", 403),
        "GET" if path.ends_with("/result") || path.ends_with("/results") => ("invoker", 403),
        _ if method == "GET" || !under(&["~"]) || under(&["~/dependents"]) => ("viewer", 403),
        _ => ("deployer", 403),
    }
}

/// Creates what the table's routes refer to, and returns the values of their path parameters.
fn prepare(node: &TestNode, other: &str) -> Vec<(&'static str, String)> {
    let owner = node.api();
    let annotations = json!([{ "key": "web-export", "value": true }, { "key": "require-whisk-auth", "value": true }]);
    for user in [&owner, &Api::new(node.address(), other)] {
        user.put(
            "/actions/web",
            &json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": annotations }),
        )
        .expect(200);
    }
    let activation = owner.invoke_to_record("web", &json!({}))["activationId"].as_str().unwrap().to_owned();
    TestFeed::create(node, "hook", "webhook/receive", &json!({ "token": HOOK_TOKEN }));
    let create = "//api/v1/web/whisk.system/apimgmt/createApi";
    let mut swagger = owner.post(create, &api("/shop")).expect(200)["apidoc"].take();
    swagger["securityDefinitions"] = json!({ "key": { "type": "apiKey" } });
    // The table also calls the action at its own URL.
    swagger["x-whisp-own-url"] = json!("open");
    owner.post(create, &json!({ "apidoc": { "namespace": "_", "swagger": swagger } })).expect(200);
    let key = owner.post("/apikeys?api=/shop", &json!({})).expect(200)["id"].as_str().unwrap().to_owned();
    let fixed = [
        ("{hookNamespace}/{triggerName}", "tester/hook"),
        ("{hookToken}", HOOK_TOKEN),
        ("{webNamespace}/{webPackage}/{webAction}", "tester/default/web.json"),
        ("{webPath}", "response"),
        ("{namespace}", "tester"),
        ("{packageName}", "p"),
        ("{actionName}", "a"),
        ("{triggerName}", "t"),
        ("{ruleName}", "r"),
        ("{host}", "h"),
        ("{keyName}", "k"),
        // Of the text `1`.
        ("{sha256}", "6b86b273ff34fce19d6b804eff5a3f5747ada4eaa22f1d49c01e52ddb7875b4b"),
        ("{secretName}", "S"),
        ("{projectKey}", "p"),
        ("{entityName}", "a"),
    ];
    let fixed = fixed.into_iter().map(|(name, value)| (name, value.to_owned()));
    fixed.chain([("{mapId}", "0".repeat(32)), ("{activationId}", activation), ("{keyId}", key)]).collect()
}

#[test]
fn every_route_admits_only_its_callers() {
    let (node, callers) = Callers::start();
    let parameters = prepare(&node, &callers.other);
    let mut mismatches = Vec::new();
    // Gateway URLs depend on users' documents, so they are not in the OpenAPI document. This API needs an API key.
    let gateway = vec![("GET", "/api/tester/shop/items", Value::Null, [401; 4])];
    for (prefix, table) in [("", gateway), ("", api_table()), ("/_admin/v1", admin_table(node.key()))] {
        for (methods, path, body, expected) in table {
            let path = parameters.iter().fold(full_path(path), |path, (name, value)| path.replace(name, value));
            for method in methods.split(' ') {
                let found = callers.statuses(method, &format!("{prefix}{path}"), &body);
                if found != expected {
                    mismatches.push(format!("{method} {prefix}{path}: {found:?} instead of {expected:?}"));
                }
            }
        }
    }
    assert!(mismatches.is_empty(), "[anonymous, owner, other, admin]\n{}", mismatches.join("\n"));
}

/// A role gets the owner's status or is refused. The owner repeats a refused call, so that later rows find its effect.
#[test]
fn every_route_admits_only_its_roles() {
    const ROLES: [&str; 4] = ["viewer", "invoker", "deployer", "owner"];
    let mut mismatches = Vec::new();
    for (rank, role) in ROLES.into_iter().enumerate() {
        let (node, callers) = Callers::start();
        let parameters = prepare(&node, &callers.other);
        let created = node.api().post("/keys", &json!({ "name": role, "role": role })).expect(200);
        for (prefix, table) in [("", api_table()), ("/_admin/v1", admin_table(node.key()))] {
            for (methods, template, body, [_, of_owner, ..]) in table {
                let path = parameters.iter().fold(full_path(template), |path, (name, value)| path.replace(name, value));
                let path = format!("{prefix}{path}");
                for method in methods.split(' ') {
                    let (lowest, refusal) = lowest_role(method, template);
                    let is_admitted = ROLES[..=rank].contains(&lowest);
                    let mut calls = vec![(role, created["key"].as_str(), if is_admitted { of_owner } else { refusal })];
                    calls.extend((!is_admitted).then_some(("the user", Some(node.key()), of_owner)));
                    for (who, key, expected) in calls {
                        let found = callers.status(key, method, &path, &body);
                        if found != expected {
                            mismatches.push(format!("{method} {path} as {who}: {found} instead of {expected}"));
                        }
                    }
                }
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
