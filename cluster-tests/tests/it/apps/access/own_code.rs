//! Containers call the apps of their namespace at `__OW_APPS_URL`.

use cluster_tests::{apps::TIMEOUT, client::ActionOptions, rollouts, wait};

use super::*;

/// Reports its token, and the response for `path`.
const CALLER: &str = "async function main({ path, variable = '__OW_APPS_TOKEN', exit }) {
    if (exit) process.exit(1);
    const { __OW_APPS_URL: url, [variable]: token } = process.env;
    if (!token) return { status: null };
    const response = await fetch(url + path, { headers: { authorization: `Bearer ${token}` } });
    return { url, token, status: response.status, seen: await response.json() };
}";

/// A server, or with the argument `call` a worker or task.
const APP: &str = "if (process.argv[2] === 'call') main({ path: '/billing' }).then(({ seen, token }) => {
    console.log(`called as ${seen.headers['x-whisp-user']} with ${token}`);
});
else require('http').createServer(async ({ url, headers }, response) => {
    if (url === '/old') return response.writeHead(302, { location: `http://${headers.host}/new` }).end();
    response.end(JSON.stringify(url === '/relay' ? await main({ path: '/billing' }) : { url, headers }));
}).listen(process.env.PORT);";

/// The file `app.js` for [`check_every_process`].
pub fn source() -> String {
    [CALLER, APP].concat()
}

#[track_caller]
fn call(api: &Api, action: &str, arguments: &Value) -> Value {
    api.post(&format!("/actions/{action}?blocking=true&result=true"), arguments).expect(200)
}

/// Deploys the private apps `billing` and `tools/front`, and has every kind of process call the first.
pub fn check_every_process(node: &TestNode, exec: &Value) {
    let (api, user) = (node.api(), ClientCommand::new(node));
    let app = json!({ "exec": exec, "annotations": [
        { "key": "whisp-app", "value": { "form": "server", "command": "node app.js", "probe": "/" } },
        { "key": "whisp-processes", "value": { "workers": { "worker": "node app.js call" } } },
    ] });
    api.put("/packages/tools", &json!({ "publish": true })).expect(200);
    for name in ["billing", "tools/front"] {
        api.put(&format!("/actions/{name}?rollout=true&restrict=private"), &app).expect(200);
        assert_eq!(api.get(&format!("/apps/{name}")).expect(200)["access"], "private");
        rollouts::wait_for_state(&api, name, "succeeded");
    }
    api.put("/hosts/billing", &json!({ "action": "billing" })).expect(200);
    api.put_action("tools/caller", "nodejs:default", CALLER, ActionOptions::default());

    for (path, url) in [("/billing?a=%20", "/?a=%20"), ("/billing/a//b", "/a//b"), ("/billing/old", "/new")] {
        let result = call(&api, "tools/caller", &json!({ "path": path }));
        let seen = &result["seen"];
        assert_eq!(seen["url"], url, "{result}");
        assert_eq!(identity(seen), ["tester/tools/caller", "code:tester/tools/caller", "invoker"]);
        assert_eq!(seen["headers"]["host"], format!("billing.localhost:{}", node.address().port()));
        assert!(!seen.to_string().contains(result["token"].as_str().unwrap()), "{result}");
    }
    let relayed = call(&api, "tools/caller", &json!({ "path": "/tools/front/relay" }));
    assert_eq!(identity(&relayed["seen"]["seen"])[0], "tester/tools/front", "{relayed}");
    let line = "called as tester/tools/front with ***";
    let exact = user.ok(&["app", "run", "tools/front", "--", "node app.js call"]);
    assert!(exact.starts_with(line.trim_end_matches('*')), "{exact}");
    user.ok(&["app", "scale", "tools/front", "worker=1"]);
    let logs = "/livelogs?source=apps&name=tools/front&process=worker&tail=10";
    wait::until(TIMEOUT, "the worker's call", || api.get(logs).text.contains(line));
    user.ok(&["app", "scale", "tools/front", "worker=0"]);
}

#[test]
fn only_the_namespaces_own_code_calls_its_private_apps() {
    let node = start("");
    let code = Zip::default().file("app.js", 0o644, source()).code();
    check_every_process(&node, &json!({ "kind": "nodejs:default", "code": code }));
    let (api, billing) = (node.api(), json!({ "path": "/billing" }));
    for path in ["/", "/none/a", "/tools", "/tools/caller", "/%2F"] {
        assert_eq!(call(&api, "tools/caller", &json!({ "path": path }))["status"], 404, "{path}");
    }
    assert_eq!(
        call(&api, "tools/caller", &json!({ "path": "/billing", "variable": "__OW_STATE_TOKEN" }))["status"],
        401
    );

    println!("a shared package reaches the apps of neither namespace");
    let other = Api::new(node.address(), &node.create_user("customer"));
    let consent = json!([{ "key": "provide-state", "value": true }]);
    let binding = json!({ "binding": { "namespace": "tester", "name": "tools" }, "annotations": consent });
    other.put("/packages/bound", &binding).expect(200);
    assert_eq!(call(&other, "bound/caller", &billing), json!({ "status": null }));
    other.put_action("own", "nodejs:default", CALLER, ActionOptions::default());
    for path in ["/billing", "/bound/front"] {
        assert_eq!(call(&other, "own", &json!({ "path": path }))["status"], 404, "{path}");
    }

    println!("a token works only at its address, while its container exists");
    let result = call(&api, "tools/caller", &billing);
    let (url, token) = (result["url"].as_str().unwrap(), result["token"].as_str().unwrap());
    let anonymous = Api::new(url.split('/').nth(2).unwrap().parse().unwrap(), "");
    let (holder, path) = (anonymous.with_header("x-whisp-key", token), "//.whisp/apps/billing");
    let seen = holder.with_header("authorization", "Bearer own").get(path).expect(200);
    assert_eq!(seen["headers"]["authorization"], "Bearer own");
    holder.with_header("x-forwarded-for", "192.0.2.1").get(path).expect(401);
    client(&node, "billing", "").with_header("x-whisp-key", token).get("//").expect(401);
    anonymous.with_header("authorization", &format!("Bearer {token}")).get("//api/v1/state/containers/_").expect(401);
    set_access(&api, "billing", "public");
    anonymous.get(path).expect(401);
    api.invoke("tools/caller", &json!({ "exit": true })).expect(502);
    wait::until(TIMEOUT, "the token to end", || holder.get(path).status == 401);
}
