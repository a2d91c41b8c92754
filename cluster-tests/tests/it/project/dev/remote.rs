//! `whisp dev --remote`, in the client-only program.

use std::fs;

use cluster_tests::{
    background::Background,
    client::Api,
    client_command::ClientCommand,
    node::{Options, TestNode, client_only_program, program},
};
use rustix::process::Signal;
use serde_json::json;

const DEPLOYED: &str = "ok: deployed demo in ";
const APP: &str = "apps:\n  site:\n    source: site\n";
const ACTIONS: &str = "packages:
  default:
    actions:
      existing: {function: action.js}
      added: {function: action.js}
";

fn action(mark: &str) -> String {
    format!("function main() {{ console.log('action {mark}'); return {{}}; }}")
}

fn server(mark: &str) -> String {
    format!(
        "require('http').createServer((request, response) => {{
            console.log('served ' + request.url);
            response.end(['{mark}', process.env.TOKEN, require('fs').existsSync('.env')].join());
        }}).listen(process.env.PORT);"
    )
}

#[test]
fn saves_reach_the_named_namespace_across_an_outage() {
    let mut node = TestNode::start(program(), Options::default());
    let mut user = ClientCommand::unconfigured(client_only_program());
    user.set_variable("WHISP_DEV_PORT", "0");
    user.write(".wskprops", format!("APIHOST=http://{}\nAUTH={}\n", node.address(), node.key()));
    user.write("demo/manifest.yaml", format!("{APP}{ACTIONS}"));
    user.write("demo/action.js", action("one"));
    user.write("demo/site/server.js", server("one"));
    user.write("demo/.env", "TOKEN=local\n");
    user.write("demo/site/.env", "TOKEN=local\n");
    let save = |file: &str, text: &str| {
        fs::rename(user.write("saved", text), user.home().join("demo").join(file)).unwrap();
    };
    let address = node.address();
    let visit = || Api::new(address, "").with_header("host", "site.localhost").get("//page").text;

    println!("nothing is deployed unless the command names the key's namespace");
    for (flags, expected) in [
        (&[][..], "run `whisp dev --remote NAMESPACE`"),
        (&["--remote"], "run `whisp dev --remote tester`"),
        (&["--remote", "staging"], "not for `staging`"),
        (&["--remote", "tester", "--port", "1"], "--port is for a local node"),
        (&["--insecure"], "--insecure is for a remote host"),
    ] {
        let refusal = user.fails(2, &[&["dev", "-p", "demo"][..], flags].concat());
        assert!(refusal.contains(expected), "{refusal}");
    }
    assert_eq!(node.api().get("/actions").expect(200), json!([]));

    println!("an app is deployed without .env, and again on save");
    user.ok(&["action", "create", "existing", "demo/action.js"]);
    let mut dev = Background::start(&mut user.command(&["dev", "-p", "demo", "--remote", "tester"]));
    assert!(dev.wait_for(DEPLOYED).contains(".env is not read"));
    assert_eq!(visit(), "one,,false");
    dev.wait_for("served /page");
    save("site/server.js", &server("two"));
    dev.wait_for(DEPLOYED);

    println!("a save while the host is down");
    node.stop();
    save("action.js", &action("two"));
    dev.wait_for("repeated when the host answers");
    node.start_again();
    dev.wait_for(DEPLOYED);
    node.api().invoke("added", &json!({})).expect(200);
    dev.wait_for("action two");

    println!("a manifest for another namespace, and one that needs a secret from .env");
    save("manifest.yaml", &format!("{APP}{ACTIONS}    namespace: production\n"));
    assert!(dev.wait_for("Waiting for a fix").contains("the namespace `production`"));
    save("manifest.yaml", &format!("{APP}    secrets: [TOKEN]\n{ACTIONS}"));
    assert!(dev.wait_for("Waiting for a fix").contains("no secret TOKEN"));

    println!("only what this run created is deleted");
    save("manifest.yaml", APP);
    assert!(dev.wait_for(DEPLOYED).contains("existing left the project"));
    node.api().get("/actions/added").expect(404);
    node.api().get("/actions/existing").expect(200);

    assert!(dev.end_with(Signal::INT).success());
    assert!(dev.output().contains("keeps running in namespace tester"));
    assert_eq!(visit(), "two,,false");
}
