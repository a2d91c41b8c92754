//! Nodes that pull OCI images. `node/tests/backends/images.rs` tests the cache and the containers.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener},
    process::Command,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, logs},
    machine,
    node::{Options, TestNode, program},
    servers::TestCa,
};
use serde_json::{Value, json};
use whisp_testkit::{
    isolation,
    oci::{Image, Layer},
    registry::Registry,
};

use crate::{clients::examples, tutorial::reader};

const HELLO: &str = "def main(args):\n    print('a log line')\n    return {'root': __import__('os').listdir('/')}";

fn start(config: String) -> TestNode {
    let environment = vec![("WHISP_DASHBOARD_ADDR", "127.0.0.1:0".to_owned())];
    TestNode::start(program(), Options { config, environment, ..Options::default() })
}

fn put_blackbox(node: &TestNode, name: &str, image: &str) -> Value {
    let exec = json!({ "kind": "blackbox", "image": image, "code": HELLO });
    node.api().put(&format!("/actions/{name}"), &json!({ "exec": exec })).expect(200)
}

/// What `whisp image ARGUMENTS` reports as it fails.
fn failure(node: &TestNode, arguments: &[&str]) -> String {
    let output = node.try_command(&[&["image"][..], arguments].concat());
    assert!(!output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn assert_unvisited(listener: &TcpListener) {
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().map(drop).map_err(|error| error.kind()), Err(io::ErrorKind::WouldBlock));
}

#[test]
fn a_node_contacts_no_registry_unless_images_are_enabled() {
    let registry = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = registry.local_addr().unwrap();
    let node = start(format!(
        "dev = true\n[images]\ninsecure_registries = ['{address}']\n[containers.docker]\nruntimes_registry = '{address}'"
    ));
    put_blackbox(&node, "own", &format!("{address}/app:1"));
    let record = node.api().invoke("own", &json!({})).expect(502);
    assert!(record["response"]["result"]["error"].as_str().unwrap().contains("[images]"), "{record}");
    node.api().put("/actions/net", &json!({ "exec": { "kind": "dotnet:6.0", "code": "", "main": "m" } })).expect(400);
    assert!(failure(&node, &["pull", &format!("{address}/app:1")]).contains("this node does not pull images"));
    assert_eq!(node.data_dir().join("images/references").read_dir().unwrap().count(), 0);
    assert_unvisited(&registry);
}

#[test]
fn kinds_run_in_images_from_a_private_registry_and_survive_its_loss() {
    let Some(mut registry) = Registry::start() else { return };
    let image = Image::python(&[]);
    for name in ["action-php-v8.1", "action-python-v3.11", "action-golang-v1.20"] {
        registry.push(&format!("openwhisk/{name}:nightly"), &image);
    }
    let (directory, authority) = (tempfile::tempdir().unwrap(), TestCa::generate());
    let identity = authority.issue(&["127.0.0.1"]);
    let (ca_file, credentials) = (directory.path().join("ca.pem"), directory.path().join("config.json"));
    fs::write(&ca_file, authority.pem()).unwrap();
    registry.write_credentials(&credentials);
    registry.require_login();
    registry.require_tls(&identity.certificate, &identity.key);
    let untrusting = format!(
        "dev = true\n[containers]\nprewarm = []\n\
         [containers.docker]\nruntimes_registry = '{0}'\nuser_images_registry = '{0}'\ncredentials = {credentials:?}\n\
         shared_private_images = ['{0}/openwhisk']\n\
         [images]\nenabled = true\nkinds = ['php', 'python:3.11', 'go']\n",
        registry.address
    );
    let config = format!("{untrusting}ca_file = {ca_file:?}");
    let mut node = start(untrusting);
    assert!(failure(&node, &["pull", "--kind", "php:8.1"]).contains("certificate"));
    assert!(failure(&node, &["pull", "--kind", "java:8"]).contains("does not run in an image"));
    assert!(failure(&node, &["remove", "Upper"]).contains("lower case"));
    node.stop();

    let config_file = directory.path().join("whisp.toml");
    fs::write(&config_file, &config).unwrap();
    let mut doctor = Command::new(node.program());
    doctor.envs([cluster_tests::node::NO_DOWNLOADS]);
    doctor.args(["doctor", "--api-addr", &node.address().to_string(), "--data-dir"]).arg(node.data_dir());
    let report = String::from_utf8(doctor.arg("--config").arg(config_file).output().unwrap().stdout).unwrap();
    assert!(report.contains("the registry has 127.0.0.1:"), "{report}");

    node.configure(&config);
    node.start_again();
    assert!(node.command(&["image", "list"]).contains("(not pulled)"));
    let digest = image.manifest().digest;
    assert!(node.command(&["image", "pull", "--kind", "php:8.1"]).ends_with(&digest));
    // Go source is accepted, since the image would compile it.
    for (name, kind) in [("php", "php:default"), ("python", "python:3.11"), ("go", "go:1.20")] {
        node.api().put_action(name, kind, HELLO, ActionOptions::default());
    }
    let pinned = format!("openwhisk/action-php-v8.1@{digest}");
    assert_eq!(put_blackbox(&node, "pinned", &pinned)["exec"]["image"], pinned);
    let invoke_all = |node: &TestNode| {
        for name in ["php", "python", "go", "pinned"] {
            let record = node.api().invoke_to_record(name, &json!({}));
            let root = record["response"]["result"]["root"].as_array().unwrap_or_else(|| panic!("{record}"));
            assert!(root.contains(&json!("server.py")) && logs(&record)[0].ends_with("stdout: a log line"), "{record}");
        }
    };
    invoke_all(&node);
    assert_eq!(node.metric("node_image_download_seconds_count"), 3.0);
    let listed: Value = serde_json::from_str(&node.command(&["image", "list", "--json"])).unwrap();
    assert_eq!(listed["used_bytes"].as_f64(), Some(node.metric("node_image_cache_bytes")));

    registry.stop();
    node.kill();
    node.start_again();
    invoke_all(&node);
    assert_eq!(node.metric("node_image_pulls_total"), 0.0);
    node.stop();
}

#[test]
fn users_run_only_the_private_images_that_the_operator_shares() {
    let Some(mut registry) = Registry::start() else { return };
    let image = Image::python(&[]);
    for name in ["team/app:1", "secret/app:1"] {
        registry.push(name, &image);
    }
    let credentials = tempfile::NamedTempFile::new().unwrap();
    registry.write_credentials(credentials.path());
    registry.require_login();
    let address = registry.address;
    let config = format!(
        "dev = true\ncontainers.prewarm = []\nimages = {{ enabled = true, insecure_registries = ['{address}'] }}\n\
         containers.docker.credentials = {:?}\n",
        credentials.path()
    );
    let mut undecided = TestNode::new(program(), Options { config: config.clone(), ..Options::default() });
    undecided.launch();
    assert!(!undecided.ended(Duration::from_secs(60)).success());
    assert!(undecided.log().contains("containers.docker.shared_private_images: is required"), "{}", undecided.log());

    let mut node = start(format!("{config}containers.docker.shared_private_images = ['{address}/team']"));
    // The operator may pull it, and the cached copy is no way around the rule.
    node.command(&["image", "pull", &format!("{address}/secret/app:1")]);
    let result = |image: &str, action: &str| {
        put_blackbox(&node, action, &format!("{address}/{image}"));
        node.api().invoke_to_record(action, &json!({}))["response"]["result"].take()
    };
    let pinned = format!("secret/app@{}", image.manifest().digest);
    for refused in [result("secret/app:1", "tagged"), result(&pinned, "pinned")] {
        assert!(refused["error"].to_string().contains("containers.docker.shared_private_images"), "{refused}");
    }
    let shared = result("team/app:1", "shared");
    assert!(shared["root"].is_array(), "{shared}");
    node.stop();
}

/// Answers each request on `listener` with the head and body that `respond` makes of its lower-case head.
fn serve(listener: TcpListener, respond: impl Fn(&str) -> (String, &'static str) + Send + 'static) {
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let (head, body) = respond(&lines.collect::<Vec<_>>().join("\n").to_lowercase());
            let _ =
                write!(stream, "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
}

/// A registry that works like Docker Hub: clients get a token from `realm`, and are then redirected to `storage`.
fn front(realm: Option<SocketAddr>, storage: SocketAddr, visits: &Arc<Mutex<Vec<SocketAddr>>>) -> SocketAddr {
    let listener = TcpListener::bind((machine::HERE, 0)).unwrap();
    let (address, visits) = (listener.local_addr().unwrap(), Arc::clone(visits));
    let realm = realm.unwrap_or(address);
    serve(listener, move |request| {
        visits.lock().unwrap().push(address);
        match request.split(' ').nth(1).unwrap_or_default() {
            path if path.starts_with("/token?") => ("200 OK".to_owned(), r#"{"token": "granted"}"#),
            path if request.contains("authorization: bearer granted") => {
                (format!("307 Temporary Redirect\r\nLocation: http://{storage}{path}"), "")
            }
            _ => (format!("401 Unauthorized\r\nWWW-Authenticate: Bearer realm=\"http://{realm}/token\""), ""),
        }
    });
    address
}

#[test]
fn pulls_follow_tokens_and_redirects_only_to_allowed_addresses() {
    isolation::run(|| {
        machine::own(|| {
            let _outside = machine::outside();
            let Some(registry) = Registry::start_on(machine::HERE.into()) else { return };
            registry.push("app:1", &Image::new(&["/missing"]).with_layer(Layer::default().file("a", "")));
            let service = TcpListener::bind((machine::HERE, 0)).unwrap();
            let (blocked, visits) = (service.local_addr().unwrap(), Arc::default());
            let honest = front(None, registry.address, &visits);
            let [redirecting, delegating] =
                [front(None, blocked, &visits), front(Some(blocked), registry.address, &visits)];
            let allowed = format!("'{}', '{honest}', '{redirecting}', '{delegating}'", registry.address);
            let node = start(format!(
                "[containers]\nprewarm = []\n[egress]\nallowed_networks = [{allowed}]\n\
                 [images]\nenabled = true\nkinds = []\ninsecure_registries = [{allowed}, '{blocked}']"
            ));

            node.command(&["image", "pull", &format!("{honest}/app:1")]);
            thread::scope(|scope| {
                for address in [blocked, redirecting, delegating] {
                    let node = &node;
                    scope.spawn(move || {
                        let error = failure(node, &["pull", &format!("{address}/app:1")]);
                        assert!(error.contains("the request to the registry failed"), "{error}");
                    });
                }
            });
            assert!([redirecting, delegating].iter().all(|front| visits.lock().unwrap().contains(front)));
            assert_unvisited(&service);
        });
    });
}

mod slow {
    use super::*;

    #[test]
    fn the_example_prints_what_its_readme_shows() {
        let (Some(mut reader), Some(registry)) = (reader(), Registry::start()) else { return };
        let directory = examples().join("oci-image");
        let read = |name| fs::read_to_string(directory.join(name)).expect("a file of the example");
        // The Dockerfile's image, with this machine's Python as its base.
        let image = Image::python(&["http.server"])
            .with_layer(Layer::default().file("app/server.py", read("server.py")))
            .with("Env", json!(["GREETING=Hello"]))
            .with("Cmd", json!(["/python3", "-I", "-S", "/app/server.py"]));
        registry.push("greeter:1", &image);
        let node = start(format!(
            "dev = true\n{}",
            read("whisp.toml").replace("127.0.0.1:5000", &registry.address.to_string())
        ));
        reader.set_variable("PWD", directory.display());
        reader.set_variable("WHISK_APIHOST", format!("http://{}", node.address()));
        reader.set_variable("WHISK_AUTH", node.key());
        reader.set_variable("WHISP_DATA_DIR", node.data_dir().display());
        reader.replace("127.0.0.1:3233", node.address());
        reader.replace("127.0.0.1:5000", registry.address);
        reader.replace("guest", "tester");
        assert_eq!(reader.follow(&read("README.md")), 6);
    }
}
