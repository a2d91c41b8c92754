//! What a node takes from and shows to public addresses.

use cluster_tests::{machine, node::Options};

use super::*;

/// Addresses for documentation, which the tests' own machine gets. The node allows the second to read metrics.
const PUBLIC: &str = "203.0.113.9";
const MONITOR: &str = "203.0.113.10";
const PRIVATE: &str = "100.64.0.9";
const PROXY: &str = "203.0.113.11";

/// Calls the API with its namespace's key, and the state with its token.
const CALLER: &str = "async function main() {
    const { __OW_API_HOST, __OW_API_KEY, __OW_STATE_URL, __OW_STATE_TOKEN } = process.env;
    const send = async (method, url, authorization) => (await fetch(url, { method, headers: { authorization } })).status;
    return {
        host: new URL(__OW_API_HOST).hostname,
        api: await send('GET', `${__OW_API_HOST}/api/v1/namespaces`, `Basic ${btoa(__OW_API_KEY)}`),
        state: await send('POST', `${__OW_STATE_URL}/data/calls?increment=1`, `Bearer ${__OW_STATE_TOKEN}`),
    };
}";

fn on_own_machine(test: impl FnOnce() + Send + 'static) {
    machine::own(|| {
        for address in [PUBLIC, MONITOR, PRIVATE, PROXY] {
            machine::run("ip", &["address", "add", address, "dev", "lo"]);
        }
        test();
    });
}

/// The status and the body of a request from the address `from`.
fn curl(from: &str, url: &str, options: &[&str]) -> (u16, String) {
    let fixed = ["--silent", "--insecure", "--noproxy", "*", "--write-out", "\n%{http_code}", "--interface", from, url];
    let output = machine::run("curl", &[&fixed, options].concat());
    let (body, status) = output.trim_end().rsplit_once('\n').unwrap_or(("", &output));
    (status.trim().parse().expect("a status"), body.to_owned())
}

/// Creates the API `/shop`, whose `/items` needs the key that is returned.
fn create_keyed_api(node: &TestNode) -> String {
    let invoke = json!({ "target-url": "https://localhost/api/v1/web/tester/default/keyed.json", "verb": "keep" });
    let swagger = json!({
        "swagger": "2.0", "basePath": "/shop", "info": {}, "paths": { "/items": { "get": {} } },
        "securityDefinitions": { "key": { "type": "apiKey" } },
        "x-ibm-configuration": { "assembly": { "execute": [{ "invoke": invoke }] } },
    });
    let (api, document) = (node.api(), json!({ "apidoc": { "namespace": "_", "swagger": swagger } }));
    api.post("//api/v1/web/whisk.system/apimgmt/createApi.http", &document).expect(200);
    let key = api.post("/apikeys?api=/shop", &json!({ "name": "test" })).expect(200);
    key["key"].as_str().expect("a key").to_owned()
}

#[test]
fn a_node_takes_no_credential_in_plain_http_from_a_public_address() {
    on_own_machine(|| {
        let config = format!("http.trusted_proxies = ['{PROXY}']\ndashboard.addr = '127.0.0.1:3280'\n");
        let mut node = start(&format!("{config}{LISTENER}"));
        for (name, secret) in [("open", None), ("keyed", None), ("secured", Some("s3cret"))] {
            let mut annotations = vec![json!({ "key": "web-export", "value": true })];
            annotations.extend(secret.map(|secret| json!({ "key": "require-whisk-auth", "value": secret })));
            let options = ActionOptions { annotations: Some(annotations.into()), ..ActionOptions::default() };
            node.api().put_action(name, "nodejs:20", "echo", options);
        }
        let (key, api_key) = (node.key().to_owned(), format!("x-api-key: {}", create_keyed_api(&node)));
        let (plain, secure) = (format!("http://{}", node.address()), format!("https://{}", https::address(&node)));
        let (app_key, web) = (format!("x-whisp-key: {key}"), "/api/v1/web/tester/default");

        // Each path with its credential, and its status where the node takes that.
        for (path, options, status) in [
            ("/api/v1/namespaces", &["-u", &key][..], 200),
            ("/api/v1/web/whisk.system/apimgmt/getApi.http", &["-u", &key], 200),
            (&format!("{web}/open.json"), &["-u", &key], 200),
            (&format!("{web}/secured.json"), &["-H", "x-require-whisk-auth: s3cret"], 200),
            ("/api/tester/shop/items", &["-H", &api_key], 200),
            ("/api/v1/sso/providers", &[], 200),
            ("/api/v1/hooks/tester/absent/token", &["-d", "{}"], 404),
            ("/", &["-H", &app_key], 200),
            ("/", &["-b", "__Host-whisp-session=a"], 200),
        ] {
            let (refused, reason) = curl(PUBLIC, &format!("{plain}{path}"), options);
            assert!(refused == 403 && reason.contains("Use its https:// address"), "{path}: {refused} {reason}");
            for (from, origin) in [(PUBLIC, &secure), (PRIVATE, &plain), ("127.0.0.2", &plain), (PROXY, &plain)] {
                assert_eq!(curl(from, &format!("{origin}{path}"), options).0, status, "{origin}{path} from {from}");
            }
        }
        for (path, options, status) in [
            ("/ready", &[][..], 200),
            (&format!("{web}/open.json"), &["-H", "authorization: Bearer the-functions-own"], 200),
            ("/api/tester/shop/items", &[], 401),
        ] {
            assert_eq!(curl(PUBLIC, &format!("{plain}{path}"), options).0, status, "{path}");
        }
        assert_eq!([PUBLIC, PRIVATE].map(|from| curl(from, "http://127.0.0.1:3280/dashboard/", &[]).0), [403, 200]);

        for (from, client, scheme, status) in [
            (PROXY, PUBLIC, "https", 200),
            (PROXY, PUBLIC, "http", 403),
            (PROXY, PRIVATE, "http", 200),
            (PUBLIC, PRIVATE, "https", 403),
        ] {
            let (client, scheme) = (format!("x-forwarded-for: {client}"), format!("x-forwarded-proto: {scheme}"));
            let reply = curl(from, &format!("{plain}/api/v1/namespaces"), &["-u", &key, "-H", &client, "-H", &scheme]);
            assert_eq!(reply.0, status, "from {from} with {client} and {scheme}");
        }

        // A node without TLS has the same rule, which only its operator lifts.
        for (setting, status) in [("", 403), ("http.unsafe_public_plain_http = true", 200)] {
            node.stop();
            node.configure(&format!("{config}{setting}"));
            node.start_again();
            let url = format!("http://{}/api/v1/namespaces", node.address());
            assert_eq!([PUBLIC, PRIVATE, PROXY].map(|from| curl(from, &url, &["-u", &key]).0), [status, 200, 200]);
            assert_eq!(curl(PUBLIC, "http://127.0.0.1:3280/dashboard/", &[]).0, status, "{setting}");
        }
    });
}

#[test]
fn functions_reach_the_api_and_state_of_a_node_with_tls_from_any_network() {
    on_own_machine(|| {
        let config = format!("containers.network = '198.51.100.0/24'\n{LISTENER}");
        let node = TestNode::start(program(), Options { config, ..Options::default() });
        let annotations = ["provide-api-key", "provide-state"].map(|key| json!({ "key": key, "value": true }));
        let options = ActionOptions { annotations: Some(json!(annotations)), ..ActionOptions::default() };
        node.api().put_action("caller", "nodejs:default", CALLER, options);
        let result = node.api().invoke("caller", &json!({})).expect(200)["response"]["result"].take();
        assert_eq!(result, json!({ "host": "198.51.100.1", "api": 200, "state": 200 }));
    });
}

#[test]
fn no_listener_describes_the_cluster_to_a_public_address_unless_it_is_allowed() {
    on_own_machine(|| {
        let node = start(&format!(
            "http.trusted_proxies = ['{PROXY}']\n\
             metrics = {{ addr = '127.0.0.1:9233', on_api = true, allowed_networks = ['{MONITOR}'] }}\n{LISTENER}"
        ));
        let (plain, secure) = (format!("http://{}", node.address()), format!("https://{}", https::address(&node)));
        for (url, version) in [
            (format!("{plain}/metrics"), "--http1.1"),
            (format!("{secure}/metrics"), "--http1.1"),
            (format!("{secure}/metrics"), "--http2"),
            (format!("{secure}/invokers"), "--http2"),
            (format!("{plain}/invokers/ready"), "--http1.1"),
            (format!("{plain}/invokers/healthy/count"), "--http1.1"),
            ("http://127.0.0.1:9233/metrics".to_owned(), "--http1.1"),
        ] {
            let (status, reason) = curl(PUBLIC, &url, &[version]);
            assert!(status == 403 && reason.contains("metrics.allowed_networks"), "{url}: {status} {reason}");
            assert_eq!([PRIVATE, MONITOR].map(|from| curl(from, &url, &[version]).0), [200, 200], "{url}");
            for proxy in [PROXY, PRIVATE] {
                let status = |client| curl(proxy, &url, &[version, "-H", &format!("x-forwarded-for: {client}")]).0;
                assert_eq!([PUBLIC, PRIVATE, MONITOR].map(status), [403, 200, 200], "{url} through {proxy}");
            }
        }
    });
}
